"""Test how the overview of ``meshkit ui`` finds problems."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest

from meshkit.base.model.federation_state import GatewayState
from meshkit.ui.live_overview import as_json, create_overview
from meshkit.ui.views import path_views
from meshkit.ui.views.overview_view import overview
from meshkit.ui.views.path_views import create_matrix
from ui.worlds import NOW, Clock, FakeWatcher, create_world


def test_healthy_world_has_no_problems() -> None:
    seen = create_overview(create_world(6))
    assert (seen.healthy, seen.is_complete, seen.problems) == (True, True, ())


@pytest.mark.parametrize(
    ("count", "down", "subjects"),
    [
        pytest.param(3, [("eks", "aks")], ["eks → aks"], id="one direction"),
        pytest.param(3, [("eks", "aks"), ("aks", "eks")], ["aks ↔ eks"], id="both directions"),
        pytest.param(3, [("eks", "aks"), ("gke", "aks")], ["aks"], id="a target that nobody reaches"),
        pytest.param(3, [("aks", "eks"), ("aks", "gke")], ["aks"], id="a source that reaches nobody"),
        pytest.param(2, [("aks", "eks"), ("eks", "aks")], ["aks ↔ eks"], id="the only path"),
    ],
)
def test_broken_paths_are_one_problem(count: int, down: list[tuple[str, str]], subjects: list[str]) -> None:
    seen = create_overview(create_world(count, down=down))
    assert [problem.subject for problem in seen.problems] == subjects
    assert seen.problems[0].since == NOW - 305
    assert not seen.healthy


def test_silent_cluster_is_no_broken_path() -> None:
    seen = create_overview(create_world(3, silent=["gke"]))
    (problem,) = seen.problems
    assert (problem.severity, problem.subject) == ("unknown", "gke")
    assert "aks still reaches the gateway of gke" in problem.text
    assert {pair: path.state for pair, path in seen.paths.items()}["gke", "aks"] == "unknown"
    assert seen.paths["gke", "aks"].median_s


def test_results_become_outdated() -> None:
    clock = Clock()
    world = create_world(2, clock=clock)
    clock.now += 60
    assert {path.state for path in create_overview(world).paths.values()} == {"unknown"}


@pytest.mark.parametrize("idle_s", [60, 3600])
def test_outdated_world_is_not_healthy(idle_s: float) -> None:
    # If no page was open for some time, the data is outdated until meshkit has read the clusters again.
    clock = Clock()
    world = create_world(2, clock=clock)
    assert as_json(create_overview(world))["healthy"]
    assert "Examined 2 datacenters, no exposures and 8 scheduled probes." in overview(create_overview(world))
    clock.now += idle_s
    seen = create_overview(world)
    assert not as_json(seen)["healthy"]
    assert "Reading the clusters" in overview(seen)
    assert "work" not in str(overview(seen)).partition("<dl")[0]


def test_failed_checks_have_a_fix() -> None:
    gateway = GatewayState("203.0.113.1", 443, 1, 2, resolved=("203.0.113.1",))
    (problem,) = create_overview(create_world(2, changes={"aks": {"gateway": gateway}})).problems
    assert (problem.severity, problem.text) == ("error", "aks: 1 of 2 gateway pods are ready")
    assert problem.fix.endswith("kubectl --context aks -n consul describe deployments,pods -l component=mesh-gateway")


def test_many_datacenters_are_grouped_by_region() -> None:
    groups = create_overview(create_world(60)).groups
    assert len(groups) == 12
    assert {len(names) for names in groups.values()} == {5}


def test_each_pair_of_groups_shows_history() -> None:
    seen = create_overview(create_world(60))
    assert create_matrix(seen, seen.groups, seen.groups).count("<svg") == len(seen.groups) ** 2
    assert sum(len(cluster.history.value or ()) for cluster in seen.clusters.values()) == len(seen.groups) ** 2


def test_json_has_the_promised_keys() -> None:
    found = json.loads(json.dumps(as_json(create_overview(create_world(2, down=[("eks", "aks")])))))
    assert found["healthy"] is False
    assert found["problems"][0]["subject"] == "eks → aks"
    assert [cluster["name"] for cluster in found["clusters"]] == ["aks", "eks"]
    paths = {(path["from"], path["to"]): path for path in found["paths"]}
    assert paths["eks", "aks"] | {"at": ""} == {
        "from": "eks",
        "to": "aks",
        "state": "down",
        "p50_ms": None,
        "loss": 1.0,
        "at": "",
    }
    assert paths["aks", "eks"]["p50_ms"] > 0


def test_lossy_link_is_a_warning_whose_first_chart_shows_the_loss() -> None:
    world = create_world(2, lossy=[("aks", "eks")])
    seen = create_overview(world)
    assert [(each.severity, each.subject) for each in seen.problems] == [("warning", "aks → eks")]
    assert "5.0% lost" in path_views.create_matrix(seen, seen.groups, seen.groups)

    period = path_views.choose_period(seen, ("aks", "eks"))
    history = replace(FakeWatcher(world).read_path("aks", "eks", path_views.PERIODS[period]), outages=seen.outages)
    first_chart = path_views.path_view(seen, ("aks", "eks"), period, history, {}).partition("other layers")[0]
    assert (period, path_views.choose_period(seen, ("eks", "aks"))) == ("15m", "24h")
    assert "<h4>network " in first_chart
    assert "5.0% of the packets were lost (45 of 900)</span></figcaption>" in first_chart
