"""Send requests to the API server with the pod's service account, without a client library.

The token is read for each request, because the kubelet renews it.
"""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Iterator
from contextlib import closing
from http import HTTPStatus
from pathlib import Path
from typing import Any
from urllib.parse import urlencode, urlsplit

from meshkit.base.pod import client
from meshkit.base.pod.errors import ProgramError, StatusError

ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"
TIMEOUT_S = 5.0
WATCH_S = 60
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
        headers, trust = self._read_credentials()
        if accept:
            headers["Accept"] = accept
        if method == "PATCH":
            headers["Content-Type"] = patch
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
        with self._connect(trust) as connection:
            listed = json.load(connection.get(path, headers))
            objects = {each["metadata"]["name"]: each for each in listed["items"]}
            yield list(objects.values())
            for event in _read_events(connection, path, headers, listed["metadata"]["resourceVersion"]):
                if event["type"] == "ERROR":  # the version is too old
                    return
                name = event["object"]["metadata"]["name"]
                objects[name] = event["object"]
                if event["type"] == "DELETED":
                    del objects[name]
                yield list(objects.values())

    def follow(self, path: str, trim: Callable[[Object], Object], **selectors: str) -> Iterator[list[Object]]:
        """Yield the trimmed objects of a large collection at once, and whenever one of them changes.

        Unlike ``watch``, list in pages, and continue until the API server asks for a new list. Raise like ``watch``.
        """
        path = f"{path}?{urlencode(selectors)}"
        objects: dict[str, Object] = {}
        version = ""
        for page in self._list_pages(path):
            objects |= {each["metadata"]["uid"]: trim(each) for each in page["items"]}
            version = page["metadata"]["resourceVersion"]
        yield list(objects.values())
        while True:
            headers, trust = self._read_credentials()
            with self._connect(trust) as connection:
                for event in _read_events(connection, f"{path}&allowWatchBookmarks=true", headers, version):
                    if event["type"] == "ERROR":
                        return
                    version = event["object"]["metadata"]["resourceVersion"]
                    if _store_event(objects, event, trim):
                        yield list(objects.values())

    def _list_pages(self, path: str) -> Iterator[Object]:
        token = ""
        while True:
            page = self.request("GET", f"{path}&{urlencode({'limit': PAGE_SIZE, 'continue': token})}")
            yield page
            if not (token := page["metadata"].get("continue")):
                return

    def _connect(self, trust: client.ServerVerification) -> closing[client.Connection]:
        where = urlsplit(self._server)
        connection = client.Connection(where.hostname or "", where.port or 443, TIMEOUT_S, trust)
        connection.connect()
        return closing(connection)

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


def _read_events(connection: client.Connection, path: str, headers: dict[str, str], version: str) -> Iterator[Object]:
    connection.sock.settimeout(WATCH_S + TIMEOUT_S)
    path += f"&watch=1&timeoutSeconds={WATCH_S}&resourceVersion={version}"
    return map(json.loads, connection.get(path, headers))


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
