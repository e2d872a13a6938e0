"""Test the selector that all kinds of paths use."""

from itertools import permutations

import pytest

from meshkit.base.model.problems import Problem
from meshkit.diagnosis.trace.engine.cause import Cause, Rank
from meshkit.diagnosis.trace.engine.hops import PATH
from meshkit.diagnosis.trace.engine.path_kind import Location, PathKind, count_only
from meshkit.diagnosis.trace.engine.trace_result import HopResult


def create(code, hop="service", **options):
    return Cause(code, hop, "", "", "", "", lambda _: [Problem(code)], **options)


def select(*causes):
    kind = PathKind(PATH, causes, lambda *_: Location("aks", {}))
    cause, others = kind.select(None, kind.find(None), count_only({"error", "suspected", "warning"}))
    return [each and each.code for each in (cause, *others)]


def test_severity_counts_before_rank_and_rank_before_hop():
    causes = [
        create("root", rank=Rank.ROOT),
        create("early", "lookup"),
        create("late"),
        create("aside", "control plane"),
        create("past", "lookup", rank=Rank.PAST),
        create("weak", "lookup", rank=Rank.ROOT, severity="warning"),
    ]
    for shuffled in permutations(causes):
        assert select(*shuffled) == [each.code for each in causes]


@pytest.mark.parametrize(("severity", "codes"), [("warning", ["other"]), ("note", ["symptom", "other"])])
def test_symptom_is_reported_only_without_other_cause(severity, codes):
    assert select(create("symptom", "lookup", rank=Rank.SYMPTOM), create("other", severity=severity)) == codes


def test_only_another_finding_explains_a_finding():
    effect = create("effect", explained_by=lambda *_: True)
    assert select(effect) == ["effect"]
    assert select(effect, create("reason")) == ["reason"]


def test_reason_replaces_only_the_finding_that_it_leads_to():
    reason = create("reason", severity="suspected", leads_to=lambda _, _own, other: other.code == "effect")
    assert select(create("effect"), reason) == ["reason", "effect"]
    assert select(create("other"), reason) == ["other", "reason"]


@pytest.mark.parametrize(("verdict", "last"), [("broken", "not reached"), ("degraded", "passes")])
def test_requests_pass_degraded_hop_but_no_broken_one(verdict, last):
    measured = [HopResult(hop, "passes", 0.1, "") for hop in ("service", "lookup")]
    marked = PathKind(PATH, (), None).mark_hops(measured, HopResult("network", verdict, None, ""))
    assert [(each.hop, each.verdict) for each in marked] == [
        ("lookup", "passes"),
        ("network", verdict),
        ("service", last),
    ]
