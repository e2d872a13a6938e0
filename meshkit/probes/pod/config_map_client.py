"""Read and write the agent's ConfigMaps, and read the other objects that it needs.

The agent shares its stores with commands, which handle meshkit's errors. So ``convert_errors`` turns the failures of
all of the agent's HTTP requests into these.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus
from urllib.parse import quote

from meshkit.base.errors import ConflictError, ForbiddenError, MeshkitError, NotFoundError, UnreachableError
from meshkit.base.pod.log import ProgramError, StatusError
from meshkit.base.pod.pod_kubernetes import ApiClient, Object, find_server
from meshkit.probes.pod import agent_config
from meshkit.probes.reasons import format_one_line

ERRORS: dict[int, type[MeshkitError]] = {
    HTTPStatus.UNAUTHORIZED: ForbiddenError,
    HTTPStatus.FORBIDDEN: ForbiddenError,
    HTTPStatus.NOT_FOUND: NotFoundError,
    HTTPStatus.CONFLICT: ConflictError,
}


@contextmanager
def convert_errors() -> Iterator[None]:
    """Raise the error for a response's HTTP status, or else UnreachableError, instead of a ProgramError."""
    try:
        yield
    except ProgramError as error:
        status = error.status if isinstance(error, StatusError) else 0
        raise ERRORS.get(status, UnreachableError)(format_one_line(str(error))) from error


class ConfigMapClient:
    """Accesses the ConfigMaps of one namespace. Errors are subclasses of MeshkitError."""

    def __init__(self, settings: agent_config.ConfigMapSource) -> None:
        server = settings.server or find_server()
        if not server:
            raise MeshkitError(
                "can't find the API server: the agent does not run in Kubernetes",
                hint="run the agent in a pod, or set kubernetes.server",
            )
        self._client = ApiClient(server, settings.service_account)
        self._namespace = f"/api/v1/namespaces/{quote(settings.namespace, safe='')}"
        self._path = f"{self._namespace}/configmaps"

    def get(self, name: str) -> Object:
        """Return a ConfigMap."""
        return self._request("GET", f"{self._path}/{quote(name, safe='')}")

    def find(self, name: str) -> Object:
        """Return a ConfigMap, or an empty object. The agent may list all ConfigMaps, but get only its own."""
        items = self._list(f"fieldSelector={quote(f'metadata.name={name}')}")
        return next((item for item in items if item["metadata"]["name"] == name), {})

    def all(self, selector: str) -> list[Object]:
        """Return all ConfigMaps that match a label selector."""
        return self._list(f"labelSelector={quote(selector)}")

    def _list(self, query: str) -> list[Object]:
        items = self._request("GET", f"{self._path}?{query}").get("items")
        if not isinstance(items, list) or not all(isinstance(item, dict) for item in items):
            raise UnreachableError("the API server did not return a list of ConfigMaps")
        return items

    def put(self, item: Object) -> Object:
        """Create or replace a ConfigMap. Raise ConflictError if the ConfigMap has changed since it was read."""
        if "resourceVersion" not in item["metadata"]:
            return self._request("POST", self._path, item)
        return self._request("PUT", f"{self._path}/{quote(item['metadata']['name'], safe='')}", item)

    def read_secret(self, name: str) -> Object:
        """Return a Secret. The agent may read only those that the schedule's Role names."""
        return self.read_path(f"{self._namespace}/secrets/{quote(name, safe='')}")

    def read_path(self, path: str) -> Object:
        """Return the object or the list at any path of the API."""
        return self._request("GET", path)

    def _request(self, method: str, path: str, item: Object | None = None) -> Object:
        with convert_errors():
            found = self._client.request(method, path, item)
        if not isinstance(found.get("items") or [], list):
            raise UnreachableError("the API server returned an invalid list")
        if item and "resourceVersion" not in found.get("metadata", {}):
            raise UnreachableError("the API server did not return the stored ConfigMap")
        return found
