"""Test the output of the plan and the result of ``meshkit federate``."""

from __future__ import annotations

import json
from collections.abc import Callable

import pytest

from meshkit.base.model.changes import Change, StepResult
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.report import plan_output

FEDERATION = Federation("mesh", (Datacenter("aks", "a", primary=True), Datacenter("eks", "e", gateway_port=8443)))
VERIFY = ("verify", (Change("verify", "2 requests"),))
STEPS = (
    ("preflight", ()),
    ("trust", (Change("create", "CA"), Change("replace", "server certificate", "eks", "it ended on 2026-01-01"))),
    ("gateways", (Change("await", "address of the mesh gateway", "eks"),)),
    ("datacenters", (Change("update", "Helm release consul", "aks", "its status is failed"),)),
    VERIFY,
)
RESULTS = (StepResult("preflight", 0.4211, ()), StepResult("trust", 1.2, (Change("create", "CA"),)))


def test_text_matches_golden_file(golden: Callable[[str, str], None]) -> None:
    golden("plan.txt", plan_output.as_text(FEDERATION, STEPS) + "\n")


@pytest.mark.parametrize(
    ("steps", "said"),
    [
        pytest.param((("trust", ()), VERIFY), True, id="verification changes nothing"),
        pytest.param((("gateways", (Change("await", "address"),)),), True, id="waiting changes nothing"),
        pytest.param(STEPS, False, id="a change is a change"),
    ],
)
def test_nothing_to_change(steps: plan_output.Steps, *, said: bool) -> None:
    assert ("nothing to change" in plan_output.as_text(FEDERATION, steps)) is said


def test_json_contains_all_steps() -> None:
    found = json.loads(json.dumps(plan_output.as_json(FEDERATION, STEPS)))
    assert (found["federation"], found["primary"], found["datacenters"]) == ("mesh", "aks", ["aks", "eks"])
    assert [step["name"] for step in found["steps"]] == [name for name, _ in STEPS]
    assert found["steps"][1]["changes"][1] == {
        "action": "replace",
        "what": "server certificate",
        "datacenter": "eks",
        "why": "it ended on 2026-01-01",
    }


def test_result_matches_golden_file(golden: Callable[[str, str], None]) -> None:
    golden("result.txt", plan_output.result_as_text(FEDERATION, RESULTS, {"aks": "203.0.113.1"}) + "\n")


def test_result_as_json_contains_seconds() -> None:
    found = json.loads(json.dumps(plan_output.result_as_json(FEDERATION, RESULTS, {"aks": "203.0.113.1"})))
    assert [dc["gateway"]["address"] for dc in found["datacenters"]] == ["203.0.113.1", ""]
    assert [step["seconds"] for step in found["steps"]] == [0.421, 1.2]
    assert found["seconds"] == 1.621
