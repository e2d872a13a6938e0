"""Test how cases are drawn and scored."""

import pytest
from partial import grid
from partial.grid import Fault
from partial.scoring import Replicas, score

from meshkit.base.errors import UsageError

ONE_POD = Fault("destination", "application", "replica", "errors")
PODS = Replicas(faulty=["web-1"], healthy=["web-10", "web-2"])


def create_finding(code="application_errors", hop="service", **fields):
    return {"code": code, "hop": hop, "severity": "error", "evidence": "web-1 fails", "fix": ""} | fields


def judge(cause, *others, fault=ONE_POD, loss=0.3, problems=()):
    trace = {"verdict": "broken" if cause else "healthy", "cause": cause, "other_findings": others}
    listed = [{"code": code, "severity": "error", "text": "", "fix": ""} for code in problems]
    return score(fault, PODS, {"loss": loss, "slow": 0}, trace, {"healthy": not listed, "problems": listed})


def test_seed_repeats_its_cases():
    cases = grid.draw(1, 40, 20)
    assert cases == grid.draw(1, 40, 20) != grid.draw(2, 40, 20)
    assert (len(cases), cases.count(grid.QUIET), cases.count(grid.ROLLOUT)) == (60, 15, 5)


def test_all_meaningful_cells_and_shares_are_drawn():
    faults = grid.draw(1, 5000, 0)
    assert {each.cell for each in faults} == {each.cell for each in grid.list_cells()}
    assert {each.percent for each in faults} == set(range(5, 51))


def test_patterns_limit_the_cells():
    assert {each.where for each in grid.draw(1, 20, 0, ["*/link/*"])} == {"link"}
    with pytest.raises(UsageError, match="no cell matches"):
        grid.draw(1, 1, 0, ["*/link/path/*"])


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({}, (True, False)),
        ({"evidence": "web-1 fails, while web-2 works"}, (True, False)),
        ({"evidence": "a pod fails"}, (False, False)),
        ({"evidence": "web-10 fails"}, (False, True)),
        ({"evidence": "web-1 and web-2 fail"}, (False, True)),
        ({"fix": "delete pod/web-2"}, (False, True)),
        ({"hop": "network"}, (False, True)),
    ],
)
def test_cause_needs_the_hop_and_only_the_faulty_pod(fields, expected):
    found = judge(create_finding(**fields))
    assert (found.is_right, bool(found.blamed)) == expected


@pytest.mark.parametrize(
    ("where", "right", "wrong"),
    [
        ("caller", ("caller_resets", "lookup"), ("import_missing", "lookup")),
        ("proxy", ("any", "source sidecar"), ("any", "destination sidecar")),
    ],
)
def test_similar_places_differ(where, right, wrong):
    fault = Fault("source", where, "replica", "resets")
    assert judge(create_finding(*right), fault=fault).is_right
    assert not judge(create_finding(*wrong), fault=fault).is_right


def test_notes_and_symptoms_blame_nothing():
    others = [
        create_finding("requests_slow", "network"),
        create_finding("network_slow", "network", severity="note"),
        create_finding("packet_loss", "network", severity="warning"),
    ]
    found = judge(create_finding(), *others, problems=["requests_failing", "application_errors", "gateway_down"])
    assert found.blamed == ["trace: packet_loss", "status: gateway_down"]


def test_healthy_is_false_only_above_two_percent_of_loss():
    assert judge(None, loss=0.03).falsely_healthy == ["trace", "status"]
    assert judge(None, problems=["requests_failing"]).falsely_healthy == ["trace"]
    hidden = judge(None, loss=0.02)
    assert (hidden.falsely_healthy, hidden.is_hidden, hidden.is_right) == ([], True, False)


def test_clean_run_needs_two_answers_that_accuse_nothing():
    assert judge(None, fault=None, loss=0).passes
    assert not judge(None, create_finding("requests_slow", severity="warning"), fault=None, loss=0).passes
    assert not score(None, Replicas(), {"loss": 0, "slow": 0}, trace={}, status={}).is_right
