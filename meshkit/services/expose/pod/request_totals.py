"""Count the requests of callers to each exposure since the proxy's start, for error budgets.

The totals come from the record's entries, so a request fails here if ``meshkit traffic --requests`` lists it as failed
or abandoned. They leave out what says nothing about the Service: a caller's own mistakes, denied callers, and probes.

Envoy recognizes HTTP probes by a header. TCP has none, so the mesh probe sends its address when it reads the totals.
"""

from __future__ import annotations

import secrets
import threading
import time
from typing import TypedDict

from meshkit.services.expose.pod import peer_routing
from meshkit.services.expose.pod.agent_state import Snapshot
from meshkit.services.expose.pod.failure_reasons import OWN_FAILURES
from meshkit.services.expose.pod.proxy_names import CONTROLLER_EXPOSURES, ON_PURPOSE
from meshkit.services.expose.pod.proxy_view import Import
from meshkit.services.expose.pod.record_format import Entry


class Totals(TypedDict):
    """The numbers of all requests and of failed ones, by exposure. They only grow while ``id`` stays the same."""

    id: str
    uptime_s: float
    exposures: dict[str, tuple[int, int]]


class RequestTotals:
    """The totals of one proxy. Several threads may use them."""

    def __init__(self) -> None:
        self.probe_address = ""
        self._id = secrets.token_hex(8)
        self._started_at = time.monotonic()
        self._lock = threading.Lock()
        self._exposures: dict[str, tuple[int, int]] = {}

    def add(self, entry: Entry, snapshot: Snapshot) -> None:
        """Count the requests that an entry of the record stands for."""
        port = snapshot.applied.view.imports_by_key.get(entry.key)
        if entry.side != "calling" or not port or port["exposure"].startswith(CONTROLLER_EXPOSURES):
            return
        if entry.kind == "connection" and self.probe_address and entry.downstream == self.probe_address:
            return
        has_failed = entry.outcome in ("failed", "abandoned")
        if has_failed and (entry.stage == "caller" or _is_denied(entry, snapshot, port)):
            return
        number = round(entry.weight)
        with self._lock:
            requests, failed = self._exposures.get(port["exposure"], (0, 0))
            self._exposures[port["exposure"]] = requests + number, failed + (number if has_failed else 0)

    def describe(self) -> Totals:
        """Return the current totals."""
        with self._lock:
            exposures = dict(self._exposures)
        return Totals(id=self._id, uptime_s=round(time.monotonic() - self._started_at, 3), exposures=exposures)


def _is_denied(entry: Entry, snapshot: Snapshot, port: Import) -> bool:
    """Return whether a request has failed because a user has denied the caller. Either proxy can enforce that."""
    if entry.reason == OWN_FAILURES["rbac_access_denied"]:
        return True
    destinations = peer_routing.find_destinations(snapshot.applied.view, port, snapshot.get_reports(port))
    return bool(destinations) and all(each.detail == ON_PURPOSE for each in destinations.values())
