"""Calculate how likely chance explains the different outcomes of pods."""

from __future__ import annotations

import math
from collections.abc import Iterable

from meshkit.services.expose.pod.status_page import Outcomes


def add_up(outcomes: Iterable[Outcomes]) -> Outcomes:
    """Return the sum of several pods' outcomes."""
    total = Outcomes(requests=0, failed=0, unanswered=0)
    for each in outcomes:
        total["requests"] += each["requests"]
        total["failed"] += each["failed"]
        total["unanswered"] += each["unanswered"]
    return total


def get_log_chance(pod: Outcomes, siblings: Outcomes) -> float:
    """Return the logarithm of the probability that equal pods split the failures so (hypergeometric law)."""
    return _log_ways(pod) + _log_ways(siblings) - _log_ways(add_up((pod, siblings)))


def _log_ways(outcomes: Outcomes) -> float:
    """Return the logarithm of the number of ways to choose the failed requests."""
    requests = outcomes["requests"]
    failed = outcomes["failed"]
    return math.lgamma(requests + 1) - math.lgamma(failed + 1) - math.lgamma(requests - failed + 1)
