"""Choose the address for each connection to the application of a TCP port.

Pods take turns, and each further attempt takes another one. A pod that has failed twice in a row is skipped for a
while, unless all are. With session affinity, each client has its own order of the pods, on which all relays agree. So a
pod that comes or goes moves only its own clients.

A host's name is resolved in a thread. Its last addresses stay in use while that fails or takes long.
"""

from __future__ import annotations

import hashlib
import socket
from collections import Counter
from collections.abc import Collection
from concurrent.futures import Future, ThreadPoolExecutor

from meshkit.services.expose.pod.relay.event_loop import Address
from meshkit.services.expose.pod.relay.relay_contract import ExportSettings

POD_ATTEMPTS = 8
HOST_ATTEMPTS = 2
HOST_TIMEOUT_S = 5.0
PATIENT_S = 1.25
HURRIED_S = 0.75
"""The time for one attempt. A patient one outlasts Linux's first repetition of a SYN. A hurried one has other pods."""

MAX_FAILURES = 2
SKIP_S = 10.0

FRESH_S = 5.0
LOOKUP_S = 1.0
"""How long a host's addresses count as current, and how long connections wait for new ones."""

_LOOKUPS = ThreadPoolExecutor(8, "resolver")


def _resolve(host: str, port: int) -> list[Address]:
    """Return a host's IPv4 addresses, or else its others, or none."""
    try:
        found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError):
        return []
    preferred = [each for each in found if each[0] == socket.AF_INET] or found
    return sorted({(str(each[4][0]), port) for each in preferred})


class Targets:
    """The addresses of one served port, and their recent failures."""

    def __init__(self, export: ExportSettings) -> None:
        self.export = export
        self._addresses: list[Address] = []
        self._turn = 0
        self._failures = Counter[Address]()
        self._skipped_until: dict[Address, float] = {}
        self._lookup: Future[list[Address]] | None = None
        self._looked_up_at = -FRESH_S
        self._apply()

    @property
    def attempts(self) -> int:
        """Return how often a stream tries to connect."""
        return HOST_ATTEMPTS if self.export["is_host"] else POD_ATTEMPTS

    @property
    def timeout_s(self) -> float:
        """Return the time for one attempt."""
        if self.export["is_host"]:
            return HOST_TIMEOUT_S
        return HURRIED_S if self.export["skips_pods"] else PATIENT_S

    def update(self, export: ExportSettings) -> None:
        """Apply new settings, and keep what is known about the remaining pods."""
        has_changed = export["targets"] != self.export["targets"]
        self.export = export
        if has_changed:
            self._apply()

    def is_resolving(self, now: float) -> bool:
        """Return whether a connection should wait for a host's addresses. Start a lookup if one is due."""
        if not self.export["is_host"]:
            return False
        if self._lookup and self._lookup.done():
            self._addresses = self._lookup.result() or self._addresses
            self._lookup = None
            if now - self._looked_up_at < FRESH_S or not self._addresses:
                return False
        if not self._lookup and now - self._looked_up_at >= FRESH_S:
            self._lookup = _LOOKUPS.submit(_resolve, *self.export["targets"][0])
            self._looked_up_at = now
        return bool(self._lookup) and now - self._looked_up_at < (LOOKUP_S if self._addresses else HOST_TIMEOUT_S)

    def choose(self, client: str, tried: Collection[Address], now: float) -> Address | None:
        """Return the address for the next attempt, or None if there is none at all."""
        untried = [each for each in self._addresses if each not in tried] if tried else self._addresses
        candidates = untried or self._addresses
        if self._skipped_until:
            candidates = [each for each in candidates if self._skipped_until.get(each, 0) <= now] or candidates
        if not candidates:
            return None
        if self.export["has_affinity"]:
            return max(candidates, key=lambda each: hashlib.sha256(f"{client} {each}".encode()).digest())
        self._turn += not tried
        return candidates[self._turn % len(candidates)]

    def count_failure(self, address: Address, now: float) -> None:
        """Note that an address has not accepted a connection."""
        self._failures[address] += 1
        if self._failures[address] >= MAX_FAILURES and self.export["skips_pods"]:
            self._skipped_until[address] = now + SKIP_S

    def count_success(self, address: Address) -> None:
        """Note that an address has accepted a connection."""
        self._failures.pop(address, None)
        self._skipped_until.pop(address, None)

    def _apply(self) -> None:
        self._addresses = [] if self.export["is_host"] else [(host, port) for host, port in self.export["targets"]]
        self._lookup = None
        self._looked_up_at = -FRESH_S
        for address in self._failures.keys() - set(self._addresses):
            self.count_success(address)
