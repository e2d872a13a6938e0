"""Read from the expectations of a series which results are no outage."""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass

from meshkit.base.model.thresholds import MAX_LOSS
from meshkit.probes.evaluation import expect
from meshkit.probes.reasons import INCONCLUSIVE, OK, REFUSALS

CHANCE = 1e-4


@dataclass(frozen=True)
class Tolerance:
    """Whether probes should be refused, and the share of probes that may fail."""

    expects_refusal: bool = False
    loss: float = 0.0

    @classmethod
    def parse(cls, texts: Iterable[str]) -> Tolerance:
        """Return the tolerance for these expectations."""
        conditions = [condition for text in texts for condition in expect.parse(text)]
        limits = [1.0 if each.accepts(1.0) else each.limit for each in conditions if each.subject == expect.LOSS]
        limits += [0.0 for each in conditions if each.subject == expect.REACHABLE]
        return cls(any(each.subject == expect.REFUSED for each in conditions), min(limits, default=0.0))

    @property
    def allows_loss(self) -> bool:
        """Whether the expectation decides how much loss is too much."""
        return self.loss > MAX_LOSS

    @property
    def unlikely_streak(self) -> float:
        """The number of consecutive failures that the allowed loss doesn't explain."""
        if self.loss >= 1:
            return math.inf
        return math.log(CHANCE) / math.log(self.loss) if self.allows_loss else 0

    def is_failure(self, reason: str) -> bool:
        """Return whether a result is unexpected. The agent's own faults say nothing about the target."""
        is_expected = reason in REFUSALS if self.expects_refusal else reason == OK
        return not is_expected and reason not in INCONCLUSIVE
