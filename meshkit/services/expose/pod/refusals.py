"""Notice when Envoy refuses connections or requests at a limit."""

from __future__ import annotations

import re
import time
from collections.abc import Mapping

from meshkit.services.expose.pod.names import MEMORY

PATTERN = (
    r"^cluster\.to\..*\.upstream_(cx|rq_pending|rq_active)_overflow$"
    r"|\.downstream_(cx_overload_reject|rq_overload_close)$|^overload\..*\.reset_high_memory_stream\.count$"
)
RECENT_S = 60.0


class Refusals:
    """The limits that were reached: ``to.NAME.PORT.DATACENTER`` or ``MEMORY``."""

    def __init__(self) -> None:
        self._counts: dict[str, int] = {}
        self._reached_at: dict[str, float] = {}

    def add(self, counters: Mapping[str, int]) -> Mapping[str, float]:
        """Add a reading of Envoy's counters. Return the monotonic time at which each limit was last reached."""
        counts = {name: count for name, count in counters.items() if re.search(PATTERN, name)}
        for name, count in counts.items():
            if count > self._counts.get(name, 0):
                kind, _, rest = name.partition(".")
                limit = rest.rpartition(".")[0] if kind == "cluster" else MEMORY
                self._reached_at[limit] = time.monotonic()
        self._counts = counts
        self._reached_at = {limit: self._reached_at[limit] for limit in list_recent(self._reached_at)}
        return dict(self._reached_at)


def list_recent(reached_at: Mapping[str, float]) -> list[str]:
    """Return the limits that were reached in the last minute."""
    return sorted(name for name, at in reached_at.items() if time.monotonic() - at < RECENT_S)
