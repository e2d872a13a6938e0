"""Check the options of a bandwidth measurement, and compare its results with the user's expectations.

    rate > 100mbit      the rate with the most connections
    single > 20mbit     the rate with one connection
    p99 < 150ms         the latency under the load of each test: p50, p90, p95, p99 or max

Commas join several expectations. Each applies to both directions, and fails if there is no data for it.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass

from meshkit.base.config import units
from meshkit.base.config.units import format_rate, parse_duration_option, parse_rate
from meshkit.base.errors import UsageError
from meshkit.probes.bandwidth.bandwidth_report import Measurement, Verdict
from meshkit.probes.evaluation.expect import OPERATORS

RATES = ("rate", "single")
QUANTILES = {"p50": 0.5, "p90": 0.9, "p95": 0.95, "p99": 0.99, "max": 1.0}
EXPECT_HINT = "use conditions such as --expect 'rate>100mbit, single>20mbit, p99<150ms'"
_COMPARISON = re.compile(r"(\w+)\s*(<=|>=|<|>)\s*(.+)", re.ASCII)


@dataclass(frozen=True)
class Condition:
    """An expectation. ``limit`` is in bits per second or in seconds."""

    text: str
    name: str
    operator: str
    limit: float


def parse_conditions(texts: Sequence[str]) -> tuple[Condition, ...]:
    """Return the conditions of ``--expect``, or raise UsageError."""
    return tuple(_parse_condition(part.strip()) for text in texts for part in text.split(","))


def evaluate_conditions(
    conditions: Sequence[Condition], measurements: Sequence[Measurement], most: int
) -> tuple[Verdict, ...]:
    """Return a verdict for each condition and each test to which it applies. ``most`` is the most connections."""
    wanted = {"rate": most, "single": 1}
    return tuple(
        _compare(condition, each)
        for each in measurements
        for condition in conditions
        if wanted.get(condition.name, each.connections) == each.connections
    )


def _parse_condition(text: str) -> Condition:
    found = _COMPARISON.fullmatch(text)
    if not found:
        raise UsageError(f"--expect: {text!r} is not an expectation", hint=EXPECT_HINT)
    name, operator, limit = found.groups()
    if name not in (*RATES, *QUANTILES):
        known = ", ".join((*RATES, *QUANTILES))
        raise UsageError(f"--expect: unknown measurement {name}, expected one of {known}", hint=EXPECT_HINT)
    try:
        return Condition(text, name, operator, parse_rate(limit) if name in RATES else units.parse_duration(limit))
    except UsageError as error:
        raise UsageError(f"--expect: {error.text}", hint=error.hint) from None
    except ValueError as error:
        raise UsageError(f"--expect: {error}", hint=EXPECT_HINT) from None


def _compare(condition: Condition, measurement: Measurement) -> Verdict:
    is_rate = condition.name in RATES
    value = measurement.bits_per_second if is_rate else measurement.loaded.get_quantile(QUANTILES[condition.name])
    if value is None:
        return Verdict(measurement, condition.text, is_met=False, observed="not measured")
    observed = format_rate(value) if is_rate else f"{value * 1e3:.1f} ms"
    return Verdict(measurement, condition.text, OPERATORS[condition.operator](value, condition.limit), observed)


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
        conditions=parse_conditions(expect),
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
