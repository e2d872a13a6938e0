"""Send requests to the API server with the pod's service account, without a client library.

The token is read for each request, because the kubelet renews it.
"""

from __future__ import annotations

import json
import os
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from meshkit.base.pod import pod_http
from meshkit.base.pod.log import ProgramError, StatusError

ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"
WATCH_S = 60
MIN_WATCH_S = 1.0
"""A shorter watch without events is an error, as in client-go. Repeating it without a pause would flood the server."""

PAGE_SIZE = 100
MERGE = "application/merge-patch+json"
APPLY = "application/apply-patch+yaml"
ONLY_METADATA = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"

Object = dict[str, Any]


class ApiClient:
    """A client for the API server at a URL. ``account`` is the folder with the token and the CA."""

    def __init__(self, server: str, account: str = ACCOUNT) -> None:
        self._server = server
        self._account = Path(account)

    def request(
        self, method: str, path: str, item: Object | None = None, *, accept: str = "", patch: str = MERGE
    ) -> Object:
        """Return the response's object. Raise StatusError if the API server refuses, or ProgramError."""
        headers, ca = self._read_credentials()
        if accept:
            headers["Accept"] = accept
        if method == "PATCH":
            headers["Content-Type"] = patch
        body = json.dumps(item).encode() if item else None
        kept = pod_http.take_connection((self._server, ca), partial(self._connect, ca))
        try:
            response = kept.connection.request(path, method, body=body, headers=headers)
        finally:
            kept.give_back()
        if response.status in range(200, 300):
            return response.parse_object("the API server")
        try:
            message = str(json.loads(response.body)["message"])
        except (ValueError, KeyError, TypeError, RecursionError):
            message = ""
        name = path.partition("?")[0].rpartition("/")[2]
        raise StatusError(f"{method} {name}: HTTP {response.status} {message}", response.status)

    def find(self, path: str, *, accept: str = "") -> Object | None:
        """Return an object, or None if it doesn't exist. Raise like ``request``."""
        with ignore_absence():
            return self.request("GET", path, accept=accept)
        return None

    def start_upgrade(self, path: str, headers: dict[str, str]) -> socket.socket:
        """Ask for a WebSocket, and return the socket before the response. Raise ProgramError."""
        own, ca = self._read_credentials()
        return self._connect(ca).start_upgrade(path, own | headers)

    def get_path(self, api: str, resource: str) -> str:
        """Return the path of ``RESOURCE`` or ``RESOURCE/NAME`` in the pod's namespace."""
        return f"/{api}/namespaces/{(self._account / 'namespace').read_text()}/{resource}"

    def list_objects(self, path: str, **query: str) -> Iterator[Object]:
        """Yield the matching objects of a collection, which is read in pages. Raise like ``request``."""
        for page in self._list_pages(f"{path}?{urlencode(query)}"):
            yield from page["items"]

    def follow(self, path: str, trim: Callable[[Object], Object] = dict, /, **selectors: str) -> Iterator[list[Object]]:
        """Yield the trimmed objects of a collection at once, and whenever one of them changes.

        Return when a new list is needed. Raise like ``request``.
        """
        path = f"{path}?{urlencode(selectors)}"
        objects: dict[str, Object] = {}
        version = ""
        for page in self._list_pages(path):
            objects |= {each["metadata"]["uid"]: trim(each) for each in page["items"]}
            version = page["metadata"]["resourceVersion"]
        yield list(objects.values())
        while True:
            began = time.monotonic()
            first_version = version
            for event in self._read_events(path, version):
                if event["type"] == "ERROR":  # the version is too old
                    return
                version = event["object"]["metadata"]["resourceVersion"]
                if _store_event(objects, event, trim):
                    yield list(objects.values())
            if version == first_version and time.monotonic() - began < MIN_WATCH_S:
                raise ProgramError("the API server ended a watch at once")

    def _list_pages(self, path: str) -> Iterator[Object]:
        token = ""
        while True:
            page = self.request("GET", f"{path}&{urlencode({'limit': PAGE_SIZE, 'continue': token})}")
            yield page
            if not (token := page["metadata"].get("continue")):
                return

    def _read_events(self, path: str, version: str) -> Iterator[Object]:
        headers, ca = self._read_credentials()
        path += f"&allowWatchBookmarks=true&watch=1&timeoutSeconds={WATCH_S}&resourceVersion={version}"
        with closing(self._connect(ca)) as connection:
            for line in connection.read_lines(path, headers, WATCH_S):
                try:
                    yield json.loads(line)
                except ValueError as error:
                    raise ProgramError("the API server sent an incomplete event") from error

    def _connect(self, ca: str) -> pod_http.Connection:
        try:
            return pod_http.Connection(self._server, pod_http.trust_ca_text(ca))
        except (OSError, ValueError) as error:
            raise ProgramError(f"can't read the service account: {error}") from error

    def _read_credentials(self) -> tuple[dict[str, str], str]:
        """Return the headers of a request, and the API server's CA."""
        try:
            token = (self._account / "token").read_text().strip()
            ca = (self._account / "ca.crt").read_text(encoding="ascii", errors="ignore")
        except (OSError, ValueError) as error:
            raise ProgramError(f"can't read the service account: {error}") from error
        headers = {"Accept": "application/json", "Content-Type": "application/json", "Authorization": f"Bearer {token}"}
        return headers, ca


@contextmanager
def ignore_absence() -> Iterator[None]:
    """End the block without an error if the object of a request doesn't exist."""
    try:
        yield
    except StatusError as error:
        if error.status != HTTPStatus.NOT_FOUND:
            raise


def _store_event(objects: dict[str, Object], event: Object, trim: Callable[[Object], Object]) -> bool:
    """Update the objects by UID, and return whether they have changed."""
    if event["type"] == "BOOKMARK":
        return False
    uid = event["object"]["metadata"]["uid"]
    if event["type"] == "DELETED":
        return objects.pop(uid, None) is not None
    before = objects.get(uid)
    objects[uid] = trim(event["object"])
    return objects[uid] != before


def find_server() -> str:
    """Return the URL of the pod's API server, or an empty string outside Kubernetes."""
    host = os.environ.get("KUBERNETES_SERVICE_HOST", "")
    port = os.environ.get("KUBERNETES_SERVICE_PORT", "443")
    if not host:
        return ""
    return f"https://[{host}]:{port}" if ":" in host else f"https://{host}:{port}"
