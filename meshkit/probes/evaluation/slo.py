"""Compare the results of a series with an objective for its availability."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from fractions import Fraction

from meshkit.base.errors import UsageError
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.reasons import INCONCLUSIVE
from meshkit.probes.sample import Series

MERGED_S = 900.0
"""Minimum length of merged windows. Such a window has its full length even if the agent ran for only a part of it."""

MIN_PERCENT = 1.0
MAX_PERCENT = 100.0


@dataclass(frozen=True)
class Budget:
    """The error budget of a probe, or of the real requests to an exposure.

    ``counted`` excludes probes that failed because of the agent itself. ``resent`` counts probes that succeeded after a
    lost packet. They are part of the loss, but use no budget.
    """

    series: Series
    percent: float
    counted: int
    failed: int
    unmeasured_s: float
    resent: int = 0

    @property
    def availability(self) -> float | None:
        """Share of probes or requests with the expected result, or None without any."""
        return 1 - self.failed / self.counted if self.counted else None

    @property
    def remaining(self) -> float | None:
        """Share of the allowed failures that is left. It is negative if the objective is missed."""
        allowed = self.counted * (1 - Fraction(str(self.percent)) / 100)  # with floats, 999 of 1,000 would miss 99.9
        return float(1 - self.failed / allowed) if allowed else None

    @property
    def is_met(self) -> bool:
        """Whether there are results, and they meet the objective."""
        return self.remaining is not None and self.remaining >= 0


def parse_objective(given: str | float | None) -> float | None:
    """Return the percentage of ``--slo``, or raise UsageError."""
    if given is None:
        return None
    hint = f"use a percentage above {MIN_PERCENT:g} and below {MAX_PERCENT:g}: --slo 99.9"
    try:
        percent = float(str(given).removesuffix("%"))
    except ValueError:
        raise UsageError(f"--slo: {given!r} is not a number", hint=hint) from None
    if not MIN_PERCENT < percent < MAX_PERCENT:
        raise UsageError(f"--slo: {given} is out of range", hint=hint)
    return percent


def count_probes(summary: Summary, expected: Collection[str] = ()) -> int:
    """Return the number of probes that tested the target, without those that had an ``expected`` reason."""
    return sum(n for reason, n in summary.reasons.items() if reason not in INCONCLUSIVE and reason not in expected)


def find_unmeasured_s(windows: Sequence[Summary], interval_s: float, begin: float, end: float) -> float:
    """Return the seconds from ``begin`` to ``end`` without results. ``windows`` are sorted by time.

    A result stands for the time until the next probe is due. ``interval_s`` is 0 if it is unknown.
    """
    measured_s = 0.0
    reached = begin
    for window in windows:
        counted = count_probes(window)
        share = counted / max(1, window.sent + window.skipped)
        if window.width_s >= MERGED_S and interval_s:
            share = min(share, counted * interval_s / window.width_s)
        until = min(end, window.begin + max(window.width_s, interval_s))
        measured_s += share * max(0.0, until - max(reached, window.begin))
        reached = max(reached, until)
    return max(0.0, end - begin - measured_s)
