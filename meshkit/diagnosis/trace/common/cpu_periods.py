"""Parse the counters of a container's CPU limit."""

from __future__ import annotations

import re
from typing import NamedTuple

READ_COUNTERS = "cat /sys/fs/cgroup/cpu.stat /sys/fs/cgroup/cpu/cpu.stat"
"""A command that prints the counters of cgroups v2 or v1, and fails for the other version's file."""


class Periods(NamedTuple):
    """The scheduler's periods in which a container has run since its start, and those in which it reached its limit."""

    total: int
    throttled: int


def parse_periods(output: bytes) -> Periods | None:
    """Return the counters in the output of ``READ_COUNTERS``, or None."""
    counters = {name: int(value) for name, value in re.findall(rb"nr_(periods|throttled) (\d{1,20})", output)}
    return Periods(counters.get(b"periods", 0), counters[b"throttled"]) if b"throttled" in counters else None
