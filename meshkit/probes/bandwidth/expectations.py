"""Parse expectations for bandwidth, and compare them with measurements.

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
from meshkit.base.config.units import format_rate, parse_rate
from meshkit.base.errors import UsageError
from meshkit.probes.bandwidth.results import Measurement, Verdict
from meshkit.probes.evaluation.expect import OPERATORS

RATES = ("rate", "single")
QUANTILES = {"p50": 0.5, "p90": 0.9, "p95": 0.95, "p99": 0.99, "max": 1.0}
HINT = "use conditions such as --expect 'rate>100mbit, single>20mbit, p99<150ms'"
_COMPARISON = re.compile(r"(\w+)\s*(<=|>=|<|>)\s*(.+)", re.ASCII)


@dataclass(frozen=True)
class Condition:
    """An expectation. ``limit`` is in bits per second or in seconds."""

    text: str
    name: str
    operator: str
    limit: float


def parse(texts: Sequence[str]) -> tuple[Condition, ...]:
    """Return the conditions of ``--expect``, or raise UsageError."""
    return tuple(_parse_condition(part.strip()) for text in texts for part in text.split(","))


def evaluate(conditions: Sequence[Condition], measurements: Sequence[Measurement], most: int) -> tuple[Verdict, ...]:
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
        raise UsageError(f"--expect: {text!r} is not an expectation", hint=HINT)
    name, operator, limit = found.groups()
    if name not in (*RATES, *QUANTILES):
        known = ", ".join((*RATES, *QUANTILES))
        raise UsageError(f"--expect: unknown measurement {name}, expected one of {known}", hint=HINT)
    try:
        return Condition(text, name, operator, parse_rate(limit) if name in RATES else units.parse_duration(limit))
    except UsageError as error:
        raise UsageError(f"--expect: {error.text}", hint=error.hint) from None
    except ValueError as error:
        raise UsageError(f"--expect: {error}", hint=HINT) from None


def _compare(condition: Condition, measurement: Measurement) -> Verdict:
    is_rate = condition.name in RATES
    value = measurement.bits_per_second if is_rate else measurement.loaded.get_quantile(QUANTILES[condition.name])
    if value is None:
        return Verdict(measurement, condition.text, is_met=False, observed="not measured")
    observed = format_rate(value) if is_rate else f"{value * 1e3:.1f} ms"
    return Verdict(measurement, condition.text, OPERATORS[condition.operator](value, condition.limit), observed)
