"""Find the problem that explains each other problem, from the ``caused_by`` of checks and problems."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from itertools import product

from meshkit.base.model.problems import Problem
from meshkit.diagnosis.health import schedules
from meshkit.diagnosis.health.observation import Observation
from meshkit.mesh.checks.health_check import Check, get_verdict


@dataclass(frozen=True, eq=False)
class Detection:
    """A problem with the check that has found it."""

    check: Check[Observation]
    problem: Problem

    @property
    def place(self) -> tuple[str, ...]:
        """The problem's datacenter, or both ends of its link. A path can stand for all paths of its subject."""
        ends = {self.problem.datacenter, self.problem.destination} - {""}
        return (self.problem.subject,) if self.problem.subject in ends else tuple(sorted(ends))

    @property
    def can_explain(self) -> bool:
        """Whether the problem can have consequences. A probe of the user's own target shows nothing about a link."""
        if self.check is schedules.FAILING and not self.problem.destination:
            return False
        return get_verdict(self.check, self.problem) == "fail" and not self.problem.is_partial


def find_causes(found: Sequence[Detection]) -> dict[Detection, Detection]:
    """Return the cause of each consequence. A cause is on the same link or at one of its ends, and has no cause."""
    candidates = defaultdict(list)
    for each in found:
        if each.can_explain:
            candidates[each.check.code, each.place].append(each)

    @cache
    def find(effect: Detection) -> Detection | None:
        codes = (*effect.check.caused_by, *effect.problem.caused_by)
        places = (*((name,) for name in effect.place), effect.place)
        possible = (each for key in product(codes, places) for each in candidates.get(key, ()))
        return next((each for each in possible if not find(each)), None)

    return {each: cause for each in found if (cause := find(each))}
