"""Check the options of a bandwidth measurement."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass

from meshkit.base.config.units import parse_duration_option
from meshkit.base.errors import UsageError
from meshkit.probes.bandwidth import expectations
from meshkit.probes.bandwidth.expectations import Condition

MAX_CONNECTIONS = 64
MIN_TEST_S = 1.0
MAX_TEST_S = 300.0
MIN_TEST_BYTES = 10**6
MAX_BYTES = 10**12
SIZES = {"kb": 10**3, "mb": 10**6, "gb": 10**9, "tb": 10**12, "kib": 1 << 10, "mib": 1 << 20, "gib": 1 << 30}


@dataclass(frozen=True)
class Settings:
    """What to measure. Each direction has a test for each number in ``connections``. All tests share ``max_bytes``."""

    directions: tuple[tuple[str, str], ...]
    connections: tuple[int, ...]
    test_s: float
    max_bytes: int
    conditions: tuple[Condition, ...] = ()

    @property
    def tests(self) -> int:
        """Return the number of tests in all directions."""
        return len(self.directions) * len(self.connections)

    @property
    def test_bytes(self) -> int:
        """Return the most bytes that one test sends."""
        return self.max_bytes // self.tests


def parse_settings(  # noqa: PLR0913 - one for each option
    source: str,
    destination: str,
    *,
    connections: int = 8,
    duration: str | float = "5s",
    max_bytes: str | int = "2GB",
    one_way: bool = False,
    expect: Sequence[str] = (),
) -> Settings:
    """Return the settings, or raise UsageError."""
    if not source or not destination or source == destination:
        raise UsageError("the measurement needs two different clusters", hint="name a source and another destination")
    if not isinstance(connections, int) or not 1 <= connections <= MAX_CONNECTIONS:
        hint = f"use a whole number from 1 to {MAX_CONNECTIONS}"
        raise UsageError(f"--connections: {connections} is out of range", hint=hint)
    there = (source, destination)
    settings = Settings(
        directions=(there,) if one_way else (there, (destination, source)),
        connections=tuple(sorted({1, connections})),
        test_s=parse_duration_option("--for", duration, MIN_TEST_S, MAX_TEST_S),
        max_bytes=_parse_size(max_bytes),
        conditions=expectations.parse(expect),
    )
    least = settings.tests * MIN_TEST_BYTES
    if not least <= settings.max_bytes <= MAX_BYTES:
        hint = f"use a size from {least // SIZES['mb']}MB to 1TB"
        raise UsageError(f"--max-bytes: {max_bytes} is out of range", hint=hint)
    return settings


def _parse_size(text: str | int) -> int:
    if isinstance(text, int):
        return text
    found = re.fullmatch(r"([0-9]{1,15}(?:\.[0-9]{1,9})?) ?([kKmMgGtT]i?B)", str(text).strip())
    if not found or found[2].lower() not in SIZES:
        raise UsageError(f"--max-bytes: invalid size {text!r}", hint="use bytes with a unit: 500MB, 2GB or 1GiB")
    return round(float(found[1]) * SIZES[found[2].lower()])
