"""Notice callers' connections that open, but carry no data, as with a wrong MTU. Envoy records no failure for them."""

from __future__ import annotations

import time
from collections import Counter, defaultdict
from contextlib import suppress

from meshkit.services.expose.pod import socket_list
from meshkit.services.expose.pod.outcomes import MIN_PERIOD_S
from meshkit.services.expose.pod.socket_list import Connection
from meshkit.services.expose.pod.state import SharedState

SILENT_S = 0.5
MIN_ROUNDS = 4
"""A caller needs new stalls in this many rounds. A pool that fills, or a pod that ends, causes one burst."""


class StallWatcher:
    """Counts the stalled connections of each caller to each HTTP port. On other ports, the server may speak first."""

    def __init__(self, state: SharedState) -> None:
        self._state = state
        self._known: set[int] = set()
        self._rounds: list[tuple[float, Counter[tuple[str, str]]]] = []

    def __call__(self) -> None:
        """Read the connections once."""
        now = time.monotonic()
        self._rounds = [*((at, each) for at, each in self._rounds if now - at < MIN_PERIOD_S), (now, self._count_new())]
        rounds = Counter(name for _, each in self._rounds for name in each)
        stalls = defaultdict[str, dict[str, int]](dict)
        for (key, caller), number in rounds.items():
            if number >= MIN_ROUNDS:
                stalls[key][caller] = sum(each[key, caller] for _, each in self._rounds)
        self._state.record(stalls=dict(stalls))

    def _count_new(self) -> Counter[tuple[str, str]]:
        view = self._state.get().view
        keys = {each["listen"]: each["key"] for each in view.imports if each["protocol"] != "tcp"}
        stalled = []
        with suppress(OSError):  # sandboxes such as gVisor
            stalled = list(filter(_is_stalled, socket_list.read(keys))) if keys else []
        new = [each for each in stalled if each.cookie not in self._known and each.peer not in view.proxy_addresses]
        self._known = {each.cookie for each in stalled}
        return Counter((keys[each.port], each.peer) for each in new)


def _is_stalled(connection: Connection) -> bool:
    # The kernel doesn't resend a packet that still waits in one of the node's queues.
    is_response_stuck = connection.timeouts > 0 or connection.unconfirmed_s > SILENT_S
    return is_response_stuck or (not connection.received_bytes and connection.silent_s >= SILENT_S)
