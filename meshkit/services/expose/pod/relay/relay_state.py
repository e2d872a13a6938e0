"""Hold what all connections of the relay share: its TLS settings, its memory, and what it has counted."""

from __future__ import annotations

import resource
from collections import Counter, defaultdict, deque
from collections.abc import Collection, Iterable, Sized

from meshkit.services.expose.pod.relay.ciphers import Credentials
from meshkit.services.expose.pod.relay.event_loop import Loop
from meshkit.services.expose.pod.relay.frames import Reason
from meshkit.services.expose.pod.relay.relay_contract import Ending, Tally

SOCKET_BYTES = 16 << 10
"""The least memory that a socket counts for, with the kernel's part."""

FAIR_SHARE = 0.1
BUSY_SHARE = 0.45
FULL_SHARE = 0.6
"""Above the busy share of the limit, an owner with more than the fair one gets no new streams. At the last, none."""

EXHAUSTED_SHARE = 0.8
"""Above this share, the relay accepts no connection at all. Python and the allocator need the rest."""

WINDOWS_SHARE = 1 / 16
"""The share of the limit that an owner's transfers divide among their windows. Any of them may pause at any time."""

FULL_FILES_SHARE = 0.9
EXHAUSTED_FILES_SHARE = 0.98
"""The same for the limit on open files."""


class Memory:
    """An estimate of the memory in use, by owner. That is a calling identity, an imported port, or nobody."""

    def __init__(self, limit_bytes: int, sockets: Sized = ()) -> None:
        """Each of the ``sockets`` also takes its share of the limit for open files."""
        self.limit_bytes = limit_bytes
        self._sockets = sockets
        self._most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
        self.used_bytes = 0
        self._owned: dict[str, int] = {}
        self._transfers = Counter[str]()
        self.full_bytes = FULL_SHARE * self.limit_bytes
        self._busy_bytes = BUSY_SHARE * self.limit_bytes

    @property
    def is_busy(self) -> bool:
        """Return whether memory can be tight for some owner."""
        return self.used_bytes > self._busy_bytes or self._lacks_files(FULL_FILES_SHARE)

    @property
    def is_full(self) -> bool:
        """Return whether no owner gets a new stream."""
        return self.used_bytes > self.full_bytes or self._lacks_files(FULL_FILES_SHARE)

    @property
    def is_exhausted(self) -> bool:
        """Return whether not even polls and moving streams get a connection."""
        return self.used_bytes > EXHAUSTED_SHARE * self.limit_bytes or self._lacks_files(EXHAUSTED_FILES_SHARE)

    def add(self, owner: str, size: int) -> None:
        """Count memory that an owner has taken, or has returned if the size is negative."""
        self.used_bytes += size
        if total := self._owned.pop(owner, 0) + size:
            self._owned[owner] = total

    def add_transfers(self, owner: str, count: int) -> None:
        """Count streams that have begun to receive much, or have stopped if the count is negative."""
        if total := self._transfers.pop(owner, 0) + count:
            self._transfers[owner] = total

    def get_window(self, owner: str) -> int:
        """Return the most credit that one of an owner's streams should give."""
        return int(WINDOWS_SHARE * self.limit_bytes) // max(self._transfers[owner], 1)

    def is_tight(self, owner: str) -> bool:
        """Return whether an owner gets no new streams, and its open ones must hold as little as possible."""
        return self.is_greedy(owner) or self.is_full

    def is_greedy(self, owner: str) -> bool:
        """Return whether an owner has more than its share while memory is short."""
        return self.is_busy and self._owned.get(owner, 0) > FAIR_SHARE * self.limit_bytes

    def _lacks_files(self, share: float) -> bool:
        return len(self._sockets) > share * self._most_files


MAX_ENDINGS = 20_000
"""The endings that wait for the agent. The counters also have the older ones."""

NOT_ACCEPTED = (Reason.NO_PODS, Reason.REFUSED, Reason.TIMEOUT)
"""The errors of a served port. Gates read them, so they must not include the faults of callers."""

MEMORY_REFUSAL = "relay.downstream_cx_overload_reject"


def create_tally() -> Tally:
    """Return the totals of a port without connections."""
    return Tally(requests=0, errors=0, resets=0, sent_bytes=0, received_bytes=0, open=0)


class Ledger:
    """The totals of the TCP connections that have ended, and the endings that the agent has not read yet."""

    def __init__(self) -> None:
        self.events = Counter[str]()
        self.endings = deque[Ending](maxlen=MAX_ENDINGS)
        self._tallies = defaultdict[str, Tally](create_tally)

    def add(self, ending: Ending) -> None:
        """Count a connection that has ended."""
        self.endings.append(ending)
        tally = self._tallies[get_tally_name(ending)]
        _add_traffic(tally, ending, requests=1)
        if ending.reason:
            is_error = ending.reason != Reason.RESET if ending.side == "calling" else ending.reason in NOT_ACCEPTED
            tally["errors"] += is_error
            tally["resets"] += ending.was_open

    def read(self, open_connections: Iterable[Ending]) -> dict[str, Tally]:
        """Return the totals, including the connections that are still open."""
        tallies = defaultdict(create_tally, {name: each.copy() for name, each in self._tallies.items()})
        for each in open_connections:
            tally = tallies[get_tally_name(each)]
            tally["open"] += 1
            _add_traffic(tally, each, requests=each.was_open)
        return tallies

    def keep(self, names: Collection[str]) -> None:
        """Drop the counts of all other clusters."""
        for name in self._tallies.keys() - names:
            del self._tallies[name]
        for event in [each for each in self.events if each.startswith("cluster.")]:
            if event.removeprefix("cluster.").rpartition(".")[0] not in names:
                del self.events[event]


def get_tally_name(ending: Ending) -> str:
    """Return the name under which a connection is counted."""
    return f"to.{ending.key}.{ending.datacenter}" if ending.side == "calling" else f"app.{ending.key}"


def _add_traffic(tally: Tally, ending: Ending, requests: int) -> None:
    tally["requests"] += requests
    tally["sent_bytes"] += ending.request_bytes
    tally["received_bytes"] += ending.response_bytes


class RelayState:
    """The shared objects."""

    def __init__(self, memory_bytes: int) -> None:
        self.loop = Loop()
        self.memory = Memory(memory_bytes, self.loop.handlers)
        self.ledger = Ledger()
        self.credentials = Credentials()
