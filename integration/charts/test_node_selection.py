"""Test that the pods of meshkit's charts run only on Linux nodes, and accept tolerations."""

from __future__ import annotations

import pytest

from charts.rendering import meshkit_values, render, workloads

LINUX = {"kubernetes.io/os": "linux"}
TOLERATIONS = [{"key": "pool", "operator": "Equal", "value": "infra", "effect": "NoSchedule"}]


@pytest.mark.parametrize("chart", ["mesh-probe", "mesh-probe-schedule", "digits"])
def test_pods_get_selector_and_tolerations(chart: str) -> None:
    values = {} if chart == "digits" else meshkit_values(chart)
    theirs = {"nodeSelector": {"pool": "infra"}, "tolerations": TOLERATIONS}
    for given, expected in (({}, (LINUX, [])), (theirs, (LINUX | {"pool": "infra"}, TOLERATIONS))):
        found = [
            (spec["nodeSelector"], [each for each in spec.get("tolerations", ()) if "tolerationSeconds" not in each])
            for *_, spec in workloads(render(chart, values | given))
        ]
        assert found
        assert found == [expected] * len(found)


def test_servers_and_gateways_run_on_linux() -> None:
    pods = workloads(render("consul", meshkit_values("consul")))
    assert [spec["nodeSelector"] for name, _, spec in pods if not name.startswith("Pod ")] == [LINUX, LINUX]
