"""Send requests to the API server of a lab cluster, and follow its objects.

The lab is below the package ``clusters``, and must work without the user's kubeconfig. So this client uses the
administrator's certificate in the cluster's folder. Its connections avoid the faults that users add to their own path.
"""

from __future__ import annotations

import http.client
import json
import logging
import socket
import ssl
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import Manifest
from meshkit.base.redaction import shorten
from meshkit.lab import lab_pki
from meshkit.lab.topology import Cluster

TIMEOUT_S = 10.0
PORT = 6443
OWN_DSCP = 8
"""The traffic class of the lab's own connections, which avoid the unreliable path of ``traffic.api_path``."""


class _OwnConnection(http.client.HTTPSConnection):
    """A connection whose packets have OWN_DSCP."""

    def __init__(self, host: str, tls: ssl.SSLContext, timeout_s: float) -> None:
        super().__init__(host, PORT, context=tls, timeout=timeout_s)
        self._tls = tls

    def connect(self) -> None:
        with socket.socket() as connection:
            connection.settimeout(self.timeout)
            connection.setsockopt(socket.IPPROTO_IP, socket.IP_TOS, OWN_DSCP << 2)
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connection.connect((self.host, self.port))
            self.sock = self._tls.wrap_socket(connection, server_hostname=self.host)


def connect(cluster: Cluster, timeout_s: float = TIMEOUT_S) -> http.client.HTTPSConnection:
    """Return a connection to a cluster's API server that authenticates as administrator."""
    folder = cluster.folder / "pki"
    tls = ssl.create_default_context(cafile=str(folder / "ca.crt"))
    tls.load_cert_chain(folder / f"{lab_pki.ADMIN}.crt", folder / f"{lab_pki.ADMIN}.key")
    return _OwnConnection(cluster.address, tls, timeout_s)


def request(cluster: Cluster, method: str, path: str, body: object = None, *, patch: str = "merge-patch+json") -> Any:
    """Send a request to a cluster's API server. Return a JSON object as a dict, and any other response as text.

    Raise MeshkitError for an error status, and OSError or HTTPException if there is no response.
    """
    connection = connect(cluster)
    try:
        text = None if body is None else json.dumps(body)
        connection.request(method, path, text, {} if body is None else {"Content-Type": f"application/{patch}"})
        response = connection.getresponse()
        content = response.read()
    finally:
        connection.close()
    if response.status >= http.client.BAD_REQUEST:
        detail = shorten(content.decode(errors="replace"), 500)
        raise MeshkitError(
            f"{cluster.name}: API request failed with status {response.status}: {method} {path}", detail=detail
        )
    return json.loads(content) if content.startswith(b"{") else content.decode()


def apply(cluster: Cluster, manifest: dict[str, Any]) -> None:
    """Create or update a Kubernetes object with server-side apply."""
    path = f"{_get_collection(manifest)}/{manifest['metadata']['name']}"
    request(cluster, "PATCH", f"{path}?fieldManager=meshkit-lab&force=true", manifest, patch="apply-patch+yaml")


def delete(cluster: Cluster, manifest: dict[str, Any]) -> None:
    """Delete a Kubernetes object if it exists."""
    selector = f"metadata.name%3D{manifest['metadata']['name']}"
    request(cluster, "DELETE", f"{_get_collection(manifest)}?fieldSelector={selector}")


def _get_collection(manifest: dict[str, Any]) -> str:
    """Return the path of all objects with the kind and the namespace of a manifest."""
    version = manifest["apiVersion"]
    kind = manifest["kind"].lower()
    metadata = manifest["metadata"]
    root = f"/apis/{version}" if "/" in version else f"/api/{version}"
    namespace = f"/namespaces/{metadata['namespace']}" if "namespace" in metadata else ""
    if kind.endswith("policy"):
        return f"{root}{namespace}/{kind.removesuffix('y')}ies"
    return f"{root}{namespace}/{kind}{'es' if kind.endswith('s') else 's'}"


def is_ready(cluster: Cluster) -> bool:
    """Return whether the API server is ready."""
    try:
        request(cluster, "GET", "/readyz")
    except (OSError, http.client.HTTPException, MeshkitError):
        return False
    return True


WATCH_S = 300
RETRY_S = 1.0
log = logging.getLogger("watch")


def follow(cluster: Cluster, path: str, work: Callable[[Sequence[Manifest]], None]) -> None:
    """Call ``work`` with all objects of a resource type, at the start and after each change. Retry after errors."""
    while True:
        try:
            listed = request(cluster, "GET", path)
            items = {item["metadata"]["uid"]: item for item in listed["items"]}
            work(list(items.values()))
            for kind, item in _watch(cluster, path, listed["metadata"]["resourceVersion"]):
                if kind == "DELETED":
                    items.pop(item["metadata"]["uid"], None)
                else:
                    items[item["metadata"]["uid"]] = item
                work(list(items.values()))
        except (OSError, http.client.HTTPException, MeshkitError, ValueError) as error:
            log.info("%s: %s", path, error)
            time.sleep(RETRY_S)


def _watch(cluster: Cluster, path: str, version: str) -> Iterator[tuple[str, Manifest]]:
    """Yield the type and the object of each change since a resource version, until the API server ends the watch."""
    connection = connect(cluster, timeout_s=WATCH_S + 30)
    try:
        connection.request("GET", f"{path}?watch=1&resourceVersion={version}&timeoutSeconds={WATCH_S}")
        response = connection.getresponse()
        if response.status != http.client.OK:
            raise MeshkitError(f"the watch failed with status {response.status}")
        while line := response.readline():
            event = json.loads(line)
            if event["type"] == "ERROR":
                return
            yield event["type"], event["object"]
    finally:
        connection.close()
