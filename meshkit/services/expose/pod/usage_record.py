"""Remember when each caller has last used each import, for the page ``/usage``.

A caller is a namespace if the agent knows the pod, and otherwise an address. Ended connections come from Envoy's log
and from the relay, and open ones from the kernel. Empty connections don't count, and neither do the agents' tests.

The record is in memory. So it also has the time since which it is complete: the agent's start, or the last time that a
sibling has left with its own record.
"""

from __future__ import annotations

import threading
import time
from collections import defaultdict
from collections.abc import Mapping
from contextlib import suppress
from typing import TypedDict

from meshkit.services.expose.pod import client_pods, kernel_connections
from meshkit.services.expose.pod.agent_state import SharedState, Snapshot
from meshkit.services.expose.pod.own_connections import OwnConnections

PAGE = "/usage"
OTHERS = "others"
"""Stands for the addresses that didn't fit into the record."""

MAX_ADDRESSES = 50
"""The limit for each exposure."""

RECENT_S = 30.0
"""An address gets the namespace of its pod only within this time, because another pod may have it later."""

CONNECTIONS_S = 10.0
"""The time between two readings of the open connections, for which the kernel searches all sockets of the node."""


class Usage(TypedDict):
    """An exposure's last uses as Unix times, by namespace and by address. None since ``since`` is missing."""

    since: float
    namespaces: dict[str, float]
    addresses: dict[str, float]


class UsageRecord:
    """The record of one proxy. It changes too often for snapshots, so it has its own lock."""

    def __init__(self, state: SharedState, own_connections: OwnConnections) -> None:
        self._state = state
        self._own_connections = own_connections
        self._lock = threading.Lock()
        self._exposures = defaultdict[str, Usage](lambda: Usage(since=time.time(), namespaces={}, addresses={}))
        self._siblings: frozenset[str] = frozenset()
        self._connections_due = 0.0

    def add(self, key: str, address: str, began_at: float, used_at: float) -> None:
        """Count a connection to an import that has carried data."""
        view = self._state.get().applied.view
        port = view.imports_by_key.get(key)
        if not port or address in view.proxy_addresses:
            return
        if address not in self._state.get().pods and self._own_connections.was_expected(key, began_at):
            return
        with self._lock:
            _keep_latest(self._exposures[port["exposure"]]["addresses"], address, used_at)

    def __call__(self) -> None:
        """Update the record. Listing the open connections is expensive, so most calls skip it."""
        self._update(lists_connections=time.monotonic() >= self._connections_due)

    def create_page(self) -> dict[str, Usage]:
        """Return the current record by exposure."""
        self._update(lists_connections=True)
        with self._lock:
            return {
                name: Usage(since=each["since"], namespaces={**each["namespaces"]}, addresses={**each["addresses"]})
                for name, each in self._exposures.items()
            }

    def _update(self, *, lists_connections: bool) -> None:
        """Add the open connections, find the namespaces of addresses, and drop the exposures that have ended."""
        snapshot = self._state.get()
        view = snapshot.applied.view
        if view.imports and lists_connections:
            self._connections_due = time.monotonic() + CONNECTIONS_S
            self._add_open_connections({each["listen"]: each["key"] for each in view.imports})
        imported = {each["exposure"] for each in view.imports}
        has_lost_sibling = bool(self._siblings - view.proxy_addresses)
        self._siblings = view.proxy_addresses
        with self._lock:
            for name in self._exposures.keys() - imported:
                del self._exposures[name]
            for name in imported:
                usage = self._exposures[name]
                _identify(usage, snapshot)
                if has_lost_sibling:
                    usage["since"] = time.time()

    def _add_open_connections(self, keys: Mapping[int, str]) -> None:
        with suppress(OSError):  # sandboxes such as gVisor
            for each in kernel_connections.read(keys):
                if each.port in keys and each.has_carried_data:
                    used_at = time.time() - each.idle_s
                    self.add(keys[each.port], each.peer, used_at, used_at)


def _identify(usage: Usage, snapshot: Snapshot) -> None:
    """Replace the addresses of known pods with their namespaces, and the oldest other ones with ``OTHERS``."""
    addresses = usage["addresses"]
    for address, used_at in list(addresses.items()):
        if (pod := snapshot.pods.get(address)) and time.time() - used_at < RECENT_S:
            _keep_latest(usage["namespaces"], client_pods.get_namespace(pod), addresses.pop(address))
    for address in sorted(addresses.keys() - {OTHERS}, key=lambda each: addresses[each])[:-MAX_ADDRESSES]:
        _keep_latest(addresses, OTHERS, addresses.pop(address))


def _keep_latest(times: dict[str, float], name: str, at: float) -> None:
    times[name] = max(at, times.get(name, at))
