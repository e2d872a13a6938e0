"""Read and write the controller's objects. Nothing is written that is already up to date."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus

from meshkit.base.kubernetes import Manifest, find_difference
from meshkit.base.model.exposure import CONTROLLER, SHARED_NAMESPACE
from meshkit.base.pod.log import StatusError, log_event
from meshkit.base.pod.pod_kubernetes import APPLY, ApiClient, ignore_absence
from meshkit.clusters.backends.kube_paths import build_path
from meshkit.services.expose.planning.objects import is_current

OPTIONS = f"fieldManager={CONTROLLER}&timeout=4s"
"""With this timeout, the API server reports a hanging webhook before the client gives up."""

STALL_S = 15.0
"""The time without writes to a team's namespace after a server error, so that its timeouts don't delay other teams."""


class Writer:
    """The controller's requests. Each one may raise ProgramError."""

    def __init__(self, api: ApiClient) -> None:
        self.count = 0
        """The number of writes that were sent."""
        self._api = api
        self._stalled: dict[str, tuple[float, str]] = {}

    def read(self, kind: str, name: str) -> Manifest | None:
        """Return an object of the controller's namespace, if it exists."""
        return self._api.find(build_path(kind, SHARED_NAMESPACE, name))

    def apply(self, wanted: Manifest, found: Manifest | None) -> Manifest:
        """Return the up-to-date object. If ``found`` has a resourceVersion, fail if the object has changed since."""
        if found and is_current(wanted, found):
            return found
        if found and (version := found["metadata"].get("resourceVersion")):
            wanted = wanted | {"metadata": wanted["metadata"] | {"resourceVersion": version}}
        path = _get_path(wanted["kind"], wanted)
        with self._pause_after_errors(wanted):
            written = self._api.request("PATCH", f"{path}?{OPTIONS}&force=true", wanted, patch=APPLY)
        log_event("updated" if found else "created", path=path)
        return written

    def set_status(self, kind: str, found: Manifest, status: Manifest) -> None:
        """Replace the status of an object, unless it was deleted."""
        if find_difference(status, found.get("status")):
            with ignore_absence(), self._pause_after_errors(found):
                self._api.request("PATCH", f"{_get_path(kind, found)}/status?{OPTIONS}", {"status": status})

    def delete(self, kind: str, found: Manifest) -> None:
        """Delete an object, if it still exists."""
        path = _get_path(kind, found)
        with ignore_absence(), self._pause_after_errors(found):
            self._api.request("DELETE", f"{path}?{OPTIONS}")
            log_event("deleted", path=path)

    @contextmanager
    def _pause_after_errors(self, written: Manifest) -> Iterator[None]:
        namespace = written["metadata"]["namespace"]
        until, text = self._stalled.get(namespace, (0.0, ""))
        if time.monotonic() < until:
            raise StatusError(text, HTTPStatus.SERVICE_UNAVAILABLE)
        self.count += 1
        try:
            yield
        except StatusError as error:
            if error.status >= HTTPStatus.INTERNAL_SERVER_ERROR and namespace != SHARED_NAMESPACE:
                self._stalled[namespace] = (time.monotonic() + STALL_S, str(error))
            raise


def _get_path(kind: str, found: Manifest) -> str:
    return build_path(kind, found["metadata"]["namespace"], found["metadata"]["name"])
