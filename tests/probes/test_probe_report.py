"""Test how the status of targets and agents is determined."""

from __future__ import annotations

import pytest

from meshkit.probes import probe_report
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.probe_report import TargetStatus
from meshkit.probes.sample import Series


def seen(source: str, *, ok: int = 0, failed: int = 0, late: int = 0, skipped: int = 0) -> Summary:
    """Return an agent's summary for the target."""
    reasons = {reason: count for reason, count in (("ok", ok), ("timeout_connect", failed)) if count}
    return Summary(Series(source, "eks", "web", "mesh"), 0.0, 60.0, reasons, late=late, skipped=skipped)


def unable(source: str) -> Summary:
    """Return the summary of an agent that could not run its probes."""
    return Summary(Series(source, "eks", "web", "mesh"), 0.0, 60.0, {"no_identity": 9})


@pytest.mark.parametrize(
    ("views", "state", "sources"),
    [
        pytest.param([seen("aks", ok=9), seen("gke", ok=9)], "up", (), id="all reach it"),
        pytest.param([seen("aks", failed=9), seen("gke", ok=9)], "path down", ("aks",), id="one alone does not"),
        pytest.param(
            [seen("aks", failed=9), seen("gke", failed=9)], "target down", ("aks", "gke"), id="none reaches it"
        ),
        pytest.param([seen("aks", failed=9)], "unknown", ("aks",), id="a single agent can't tell path from target"),
        pytest.param([seen("aks", ok=9)], "up", (), id="a single agent can tell that it is up"),
        pytest.param([seen("aks", ok=1, failed=8), seen("gke", ok=9)], "up", (), id="a loss is not a cut"),
        pytest.param(
            [seen("aks", failed=4), seen("aks", ok=5), seen("gke", ok=9)], "up", (), id="windows of one agent add up"
        ),
        pytest.param(
            [seen("aks", failed=9), seen("gke", ok=9, late=9)], "unknown", ("aks",), id="a late agent has no say for it"
        ),
        pytest.param(
            [seen("aks", ok=9), seen("gke", failed=9, skipped=9)],
            "up",
            (),
            id="an agent that skips has no say against it",
        ),
        pytest.param([seen("aks", failed=9), seen("gke")], "unknown", ("aks",), id="without samples there is no say"),
        pytest.param([unable("aks"), seen("gke", ok=9)], "up", (), id="a prober's own fault is not the path's"),
        pytest.param([seen("aks", failed=9), unable("gke")], "unknown", ("aks",), id="nor does it bear out another's"),
    ],
)
def test_target_status_follows_healthy_agents(views: list[Summary], state: str, sources: tuple[str, ...]) -> None:
    assert probe_report.evaluate_targets(views, probe_report.find_unhealthy_agents(views)) == (
        TargetStatus("eks", "web", "mesh", state, sources),
    )  # type: ignore[arg-type]


def test_each_target_has_its_own_status() -> None:
    other = Summary(Series("aks", "eks", "db", "mesh"), 0.0, 60.0, {"refused": 3})
    found = probe_report.evaluate_targets([seen("aks", ok=3), seen("gke", ok=3), other], {})
    assert [(j.service, j.state) for j in found] == [("db", "unknown"), ("web", "up")]


@pytest.mark.parametrize(
    ("view", "unhealthy"),
    [
        pytest.param(seen("aks", ok=100, late=5), False, id="a twentieth late is within reason"),
        pytest.param(seen("aks", ok=100, late=6), True, id="more is not"),
        pytest.param(seen("aks", ok=94, skipped=6), True, id="nor are skipped starts"),
        pytest.param(seen("aks", skipped=3), True, id="all skipped"),
        pytest.param(seen("aks"), False, id="nothing to do"),
    ],
)
def test_agent_with_late_probes_is_unhealthy(view: Summary, unhealthy: bool) -> None:  # noqa: FBT001
    assert ("aks" in probe_report.find_unhealthy_agents([view])) is unhealthy


def test_unhealthy_agents_are_listed_with_numbers() -> None:
    assert probe_report.find_unhealthy_agents([seen("aks", ok=4, late=3, skipped=2)]) == {
        "aks": "3 of 6 probes started late, 2 skipped"
    }


def test_no_target_status_when_all_agents_are_unhealthy() -> None:
    views = [seen("aks", failed=9, late=9), seen("gke", ok=9, late=9)]
    assert probe_report.evaluate_targets(views, probe_report.find_unhealthy_agents(views)) == ()
