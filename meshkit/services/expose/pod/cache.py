"""Keep the last values from Consul in a Secret, so that new proxies can start while Consul fails."""

from __future__ import annotations

import time
from dataclasses import replace
from http import HTTPStatus

from meshkit.base.pod import kubernetes
from meshkit.base.pod.errors import ProgramError, StatusError
from meshkit.services.expose.pod import consul_values
from meshkit.services.expose.pod.consul_values import ConsulValues
from meshkit.services.expose.pod.names import CACHE
from meshkit.services.expose.pod.state import SharedState
from meshkit.services.expose.pod.task_errors import MISSING

INTERVAL_S = 10.0
MAX_SKEW_S = 5.0
"""A stored time that lies further in the future doesn't count against intentions that Consul has just returned."""

FRESH_S = 15.0
"""The age up to which the proxy's own intentions count as just returned."""


class CacheUpdater:
    """Reads the Secret, and writes it if this proxy has newer values. All replicas do that."""

    def __init__(self, state: SharedState) -> None:
        self._state = state
        self._compared: ConsulValues | None = None
        self._due = 0.0

    def __call__(self) -> None:
        """Update the Secret if the proxy's values have changed, or if a comparison is due."""
        view = self._state.get().view
        if not view.config:
            return
        own = consul_values.get_values(view)
        if own == self._compared and time.monotonic() < self._due:
            return
        try:
            self._update(view.config["identity"], own)
        except StatusError as error:
            if error.status == HTTPStatus.CONFLICT:  # another replica was faster, so the next call compares again
                return
            raise
        self._compared = own
        self._due = time.monotonic() + INTERVAL_S

    def _update(self, identity: str, own: ConsulValues | None) -> None:
        api = kubernetes.ApiClient(kubernetes.find_server())
        path = api.get_path("api/v1", f"secrets/{CACHE}")
        secret = api.find(path)
        if secret is None:
            raise ProgramError(f"Secret {CACHE} {MISSING}")
        data = secret.get("data") or {}
        stored = consul_values.decode(data, identity)
        is_fresh = own is not None and 0 <= time.time() - own.read_at < FRESH_S
        if stored and is_fresh and stored.read_at > time.time() + MAX_SKEW_S:
            stored = replace(stored, read_at=0.0)
        self._state.record(cached=stored or consul_values.EMPTY)
        if own is None:
            return
        wanted = consul_values.merge(stored, own) if stored else own
        if wanted != stored or not consul_values.has_equal_copies(data):
            metadata = {"resourceVersion": secret["metadata"]["resourceVersion"]}
            api.request("PATCH", path, {"metadata": metadata, "data": consul_values.encode(wanted)})
            self._state.record(cached=wanted)
