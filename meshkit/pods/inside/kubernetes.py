"""Send requests to the API server with the pod's service account, without a client library.

The token is read for each request, because the kubelet renews it.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from contextlib import closing
from http import HTTPStatus
from pathlib import Path
from typing import Any
from urllib.parse import urlencode, urlsplit

from meshkit.pods.inside import client
from meshkit.pods.inside.errors import ProgramError, StatusError

ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"
TIMEOUT_S = 5.0
WATCH_S = 60
ONLY_METADATA = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"

Object = dict[str, Any]


class ApiClient:
    """A client for the API server at a URL. ``account`` is the folder with the token and the CA."""

    def __init__(self, server: str, account: str = ACCOUNT) -> None:
        self._server = server
        self._account = Path(account)

    def request(self, method: str, path: str, item: Object | None = None, *, accept: str = "") -> Object:
        """Return the response's object. Raise StatusError if the API server refuses, or ProgramError."""
        headers, trust = self._read_credentials()
        if accept:
            headers["Accept"] = accept
        if method == "PATCH":
            headers["Content-Type"] = "application/merge-patch+json"
        body = json.dumps(item).encode() if item else None
        url = self._server + path
        response = client.request(url, method, body=body, headers=headers, trust=trust, timeout_s=TIMEOUT_S)
        if response.status in range(200, 300):
            return response.parse_object("the API server")
        try:
            message = str(json.loads(response.body)["message"])
        except (ValueError, KeyError, TypeError, RecursionError):
            message = ""
        name = path.partition("?")[0].rpartition("/")[2]
        raise StatusError(f"{method} {name}: HTTP {response.status} {message}", response.status)

    def get_object(self, api: str, resource: str, name: str) -> Object:
        """Return an object of the pod's namespace. Raise like ``request``."""
        return self.request("GET", self._create_path(api, f"{resource}/{name}"))

    def has_object(self, api: str, resource: str, name: str) -> bool:
        """Return whether the pod's namespace has an object, without reading its data. Raise like ``request``."""
        try:
            self.request("GET", self._create_path(api, f"{resource}/{name}"), accept=ONLY_METADATA)
        except StatusError as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise
            return False
        return True

    def patch_object(self, api: str, resource: str, name: str, change: Object) -> Object:
        """Send a merge patch for an object of the pod's namespace. Raise like ``request``."""
        return self.request("PATCH", self._create_path(api, f"{resource}/{name}"), change)

    def list_objects(self, api: str, resource: str, **selectors: str) -> list[Object]:
        """Return the matching objects of the pod's namespace from the API server's cache. Raise like ``request``."""
        return list(self.request("GET", self._create_path(api, resource, resourceVersion="0", **selectors))["items"])

    def watch(self, api: str, resource: str, **selectors: str) -> Iterator[list[Object]]:
        """Yield the matching objects of the pod's namespace at once and after each change, for a minute.

        Raise ProgramError, or the errors of ``http.client`` and ``json``.
        """
        headers, trust = self._read_credentials()
        path = self._create_path(api, resource, **selectors)
        where = urlsplit(self._server)
        with closing(client.Connection(where.hostname or "", where.port or 443, TIMEOUT_S, trust)) as connection:
            listed = json.load(connection.get(path, headers))
            objects = {each["metadata"]["name"]: each for each in listed["items"]}
            yield list(objects.values())
            connection.sock.settimeout(WATCH_S + TIMEOUT_S)
            path += f"&watch=1&timeoutSeconds={WATCH_S}&resourceVersion={listed['metadata']['resourceVersion']}"
            for event in map(json.loads, connection.get(path, headers)):
                if event["type"] == "ERROR":  # the version is too old
                    return
                name = event["object"]["metadata"]["name"]
                objects[name] = event["object"]
                if event["type"] == "DELETED":
                    del objects[name]
                yield list(objects.values())

    def _create_path(self, api: str, resource: str, **query: str) -> str:
        return f"/{api}/namespaces/{(self._account / 'namespace').read_text()}/{resource}?{urlencode(query)}"

    def _read_credentials(self) -> tuple[dict[str, str], client.ServerVerification]:
        """Return the headers of a request, and the verification of the API server."""
        try:
            token = (self._account / "token").read_text().strip()
            trust = client.trust_ca(str(self._account / "ca.crt"))
        except (OSError, ValueError) as error:
            raise ProgramError(f"can't read the service account: {error}") from error
        headers = {"Accept": "application/json", "Content-Type": "application/json", "Authorization": f"Bearer {token}"}
        return headers, trust


def find_server() -> str:
    """Return the URL of the pod's API server, or an empty string outside Kubernetes."""
    host = os.environ.get("KUBERNETES_SERVICE_HOST", "")
    port = os.environ.get("KUBERNETES_SERVICE_PORT", "443")
    if not host:
        return ""
    return f"https://[{host}]:{port}" if ":" in host else f"https://{host}:{port}"
