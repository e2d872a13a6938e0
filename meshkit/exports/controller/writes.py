"""Read and write the controller's objects. Nothing is written that is already up to date."""

from __future__ import annotations

from http import HTTPStatus

from meshkit.backends.kube_paths import build_path
from meshkit.expose.planning.objects import is_current
from meshkit.kubernetes import Manifest, find_difference
from meshkit.model.shared_exposure import CONTROLLER, SHARED_NAMESPACE
from meshkit.pods.inside.errors import StatusError
from meshkit.pods.inside.kubernetes import ApiClient
from meshkit.pods.inside.log import log_event


class Writer:
    """The controller's requests. Each one may raise ProgramError."""

    def __init__(self, api: ApiClient) -> None:
        self._api = api

    def read(self, kind: str, name: str) -> Manifest | None:
        """Return an object of the controller's namespace, if it exists."""
        return self._request("GET", build_path(kind, SHARED_NAMESPACE, name))

    def apply(self, wanted: Manifest, found: Manifest | None) -> Manifest:
        """Return the up-to-date object. If ``found`` has a resourceVersion, fail if the object has changed since."""
        if found and is_current(wanted, found):
            return found
        if found and (version := found["metadata"].get("resourceVersion")):
            wanted = wanted | {"metadata": wanted["metadata"] | {"resourceVersion": version}}
        path = _get_path(wanted["kind"], wanted)
        written = self._api.apply(path, wanted, CONTROLLER)
        log_event("updated" if found else "created", path=path)
        return written

    def set_status(self, kind: str, found: Manifest, status: Manifest) -> None:
        """Replace the status of an object, unless it was deleted."""
        if find_difference(status, found.get("status")):
            self._request("PATCH", f"{_get_path(kind, found)}/status?fieldManager={CONTROLLER}", {"status": status})

    def delete(self, kind: str, found: Manifest) -> None:
        """Delete an object, if it still exists."""
        path = _get_path(kind, found)
        if self._request("DELETE", path):
            log_event("deleted", path=path)

    def _request(self, method: str, path: str, body: Manifest | None = None) -> Manifest | None:
        try:
            return self._api.request(method, path, body)
        except StatusError as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise
            return None


def _get_path(kind: str, found: Manifest) -> str:
    return build_path(kind, found["metadata"]["namespace"], found["metadata"]["name"])
