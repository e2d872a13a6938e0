"""Read how each pod of a port has answered, and tell a bad pod from chance."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from meshkit.services.expose.pod.status import Outcomes
from meshkit.services.expose.pod.view import Address

PATTERN = r"^cluster\.app\..*\.endpoint\..*\.rq_(total|success|error|active)$"

WORSE = 0.8
"""A pod is worse than its siblings if its share of successes is at most this multiple of theirs."""

CHANCE = 1e-5
"""The probability below which a difference is no chance. One broken pod of three reaches it after about 21 requests."""


class Counts(NamedTuple):
    """A pod's requests. An answer counts with its headers, and ``active`` includes the open streams."""

    started: int = 0
    succeeded: int = 0
    failed: int = 0
    active: int = 0

    def subtract(self, earlier: Counts) -> Counts:
        """Return the increases since an earlier reading."""
        return Counts(*(now - then for now, then in zip(self, earlier, strict=True)))

    def continues(self, earlier: Counts) -> bool:
        """Return whether Envoy has kept counting. It starts again whenever the port's cluster changes."""
        return self.started >= earlier.started and self.succeeded >= earlier.succeeded and self.failed >= earlier.failed

    def summarize(self, *, may_be_stuck: bool = False) -> Outcomes:
        """Return the outcomes of increases. Open requests may be long polls, so usually only abandoned ones count."""
        answered = self.succeeded + self.failed
        waiting = 0 if may_be_stuck and not answered else max(self.active, 0)
        unanswered = max(self.started - answered - waiting, 0)
        return Outcomes(requests=answered + unanswered, failed=self.failed + unanswered, unanswered=unanswered)


def find_counts(stats: Mapping[str, int], key: str, pod: Address) -> Counts:
    """Return a pod's counts among Envoy's statistics."""
    prefix = f"cluster.app.{key}.endpoint.{pod[0]}_{pod[1]}.rq_"
    return Counts(*(stats.get(prefix + name, 0) for name in ("total", "success", "error", "active")))


def add_up(outcomes: Iterable[Outcomes]) -> Outcomes:
    """Return the sum of several pods' outcomes."""
    total = Outcomes(requests=0, failed=0, unanswered=0)
    for each in outcomes:
        total["requests"] += each["requests"]
        total["failed"] += each["failed"]
        total["unanswered"] += each["unanswered"]
    return total


def is_worse(pod: Outcomes, siblings: Outcomes) -> bool:
    """Return whether a pod's requests succeed less often than those of its siblings."""
    if not pod["failed"] or siblings["failed"] == siblings["requests"]:
        return False
    return 1 - pod["failed"] / pod["requests"] <= WORSE * (1 - siblings["failed"] / siblings["requests"])


def is_clearly_worse(pod: Outcomes, siblings: Outcomes) -> bool:
    """Return whether a pod is worse, and equal pods would hardly split the failures so (hypergeometric law)."""
    if not is_worse(pod, siblings):
        return False
    log_chance = _log_ways(pod) + _log_ways(siblings) - _log_ways(add_up((pod, siblings)))
    return log_chance < math.log(CHANCE)


def _log_ways(outcomes: Outcomes) -> float:
    """Return the logarithm of the number of ways to choose the failed requests."""
    requests = outcomes["requests"]
    failed = outcomes["failed"]
    return math.lgamma(requests + 1) - math.lgamma(failed + 1) - math.lgamma(requests - failed + 1)
