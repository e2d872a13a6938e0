"""Measure how many successful probes each prober can run per second of CPU time.

All probers send requests to the same responder on loopback, which runs on another CPU core. Each prober runs at several
rates, up to a rate that no prober can reach. The result is the best rate with at most 1% failed probes, because
overloaded probers mostly report timeouts. With --quick, each prober runs at one moderate rate, which is not its best.
"""

from __future__ import annotations

import statistics
from collections.abc import Sequence
from typing import Any

from bench import probers
from bench.command import say
from bench.ground import Ground
from bench.probers import Load, Score

TARGETS = {"tcp": 500, "http": 500, "https": 100}
RATES = {
    "tcp": (2_000, 4_000, 6_000, 8_000, 10_000, 40_000),
    "http": (1_000, 2_500, 4_000, 20_000),
    "https": (150, 300, 600),
}
QUICK = {"tcp": (4_000,), "http": (2_500,), "https": (150,)}
"""Requested probes per second for each mechanism."""

MAX_FAILED = 0.01
"""Maximum share of failed probes. Rates with more failures don't count."""


def measure(ground: Ground, names: Sequence[str], seconds: float, repeats: int, *, quick: bool) -> dict[str, Any]:
    """Return the median of the best rates for each mechanism and prober. Probers take turns."""
    rates: dict[str, dict[str, float]] = {}
    details: dict[str, dict[str, Any]] = {}
    for mechanism, asked in (QUICK if quick else RATES).items():
        runs: dict[str, list[list[dict[str, float]]]] = {name: [] for name in names}
        for _ in range(repeats):
            for name in names:
                runs[name].append(_ladder(ground, name, mechanism, asked, seconds))
        rates[mechanism] = {name: round(statistics.median(map(_best, found))) for name, found in runs.items()}
        details[mechanism] = runs
    return {"rate_per_core": rates, "rate_runs": details}


def _ladder(
    ground: Ground, name: str, mechanism: str, asked: Sequence[float], seconds: float
) -> list[dict[str, float]]:
    """Run a prober at each rate."""
    rungs = []
    for rate in asked:
        score = probers.ALL[name](ground, Load(mechanism, probers.loopback(TARGETS[mechanism]), rate, seconds))
        rungs.append(_rung(rate, score))
        say("{mechanism} {name}: asked {asked:,.0f}/s, made {made:,.0f}/s, {per_cpu_s:,.0f} per CPU second,"
            " {failed_share:.1%} failed".format(mechanism=mechanism, name=name, **rungs[-1]))  # fmt: skip
    return rungs


def _rung(rate: float, score: Score) -> dict[str, float]:
    return {
        "asked": rate,
        "made": round(score.ok / score.wall_s),
        "per_cpu_s": round(score.per_cpu_s),
        "failed_share": round(score.failed / max(1, score.ok + score.failed), 4),
    }


def _best(rungs: Sequence[dict[str, float]]) -> float:
    """Return the best result among the rates with few failures.

    If all rates have too many failures, return the result of the lowest rate.
    """
    good = [rung["per_cpu_s"] for rung in rungs if rung["failed_share"] <= MAX_FAILED]
    return max(good, default=rungs[0]["per_cpu_s"])
