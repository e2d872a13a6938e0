"""Test how ``meshkit ui`` reads clusters repeatedly."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator

import pytest

from fakes.federation import FakeFederation
from fakes.outages import create_outages_page
from meshkit.mesh.federation import runner
from meshkit.probes.pod.recent_results import COLUMNS
from meshkit.ui import live_overview, watchers
from meshkit.ui.live_overview import as_json, create_overview
from meshkit.ui.live_pages import LivePages
from meshkit.ui.watchers import IDLE_S, MAX_RETRY_S, Intervals, Watcher, get_wait_s
from meshkit.ui.world import World
from ui.worlds import NOW, Clock, FakeActions, create_windows

DEADLINE_S = 20
VIEWS = ("", "services", "service/mesh-probe-aks", "clusters", "cluster/aks", "events", "path/aks/eks")


CANARY = "canary-4a5f"


LABELS = {"owner": "helm", "name": "consul", "status": "deployed", "version": "7"}
REVISION = {
    "kind": "Secret",
    "metadata": {"name": "revision", "namespace": "consul", "labels": LABELS},
    "data": {"release": CANARY},
}
"""The Secret of a Helm revision. Its data contains all Helm values, which can be secret."""


@pytest.fixture
def mesh() -> FakeFederation:
    """Return a healthy federation whose agents have results."""
    made = FakeFederation()
    runner.run(made.context())
    for name, other in (("aks", "eks"), ("eks", "aks")):
        row = [other, f"mesh-probe-{other}", "mesh", NOW, 60, 0, 0, 0.0, "", 0.07]
        recent = json.dumps({"now": NOW, "unhealthy": "", "columns": COLUMNS, "rows": [row]})
        results = json.dumps({"windows": [window.as_json() for window in create_windows(name, other, NOW, "mesh", 3)]})
        answers = {"/recent": recent, "/results": results, "/outages": json.dumps(create_outages_page())}
        made.clusters[name].answer = lambda _pod, _port, path, found=answers: (200, found[path.partition("?")[0]])  # type: ignore[misc]
    return made


@pytest.fixture
def world(mesh: FakeFederation) -> Iterator[World]:
    """Yield the data of a federation, which a watcher keeps up to date."""
    made = World(mesh.federation, Clock())
    watcher = Watcher(made, mesh.context(), Intervals(1.0, 1.0, 1.0))
    watcher.start()
    yield made
    watcher.stop()


def wait_for(world: World, clock: Clock, *, is_read: bool) -> None:
    """Advance the clock until eks was read successfully, or until reading it has failed."""
    for _ in range(DEADLINE_S * 20):
        eks = world.clusters["eks"]
        if all(bool(part.at and not part.error) is is_read for part in (eks.state, eks.results)):
            return
        clock.now += 1
        threading.Event().wait(0.05)
    raise AssertionError(world.clusters["eks"])


def test_cluster_dies_and_comes_back(mesh: FakeFederation, world: World) -> None:
    clock = world.now
    assert isinstance(clock, Clock)
    wait_for(world, clock, is_read=True)
    mesh.clusters["eks"].faults.unreachable = True
    wait_for(world, clock, is_read=False)
    eks = world.clusters["eks"]
    assert eks.state.value
    assert eks.state.failed_since
    assert "can't connect to the API server" in eks.state.error
    assert "eks" in [problem.subject for problem in create_overview(world).problems]
    mesh.clusters["eks"].faults.unreachable = False
    wait_for(world, clock, is_read=True)


@pytest.mark.parametrize(
    ("interval_s", "failures", "wait_s"), [(5.0, 0, 5.0), (5.0, 1, 10.0), (5.0, 2000, MAX_RETRY_S), (60.0, 2000, 60.0)]
)
def test_failures_delay_next_read(interval_s: float, failures: int, wait_s: float) -> None:
    assert get_wait_s(interval_s, failures) == wait_s


def test_pages_contain_no_secrets(mesh: FakeFederation, world: World) -> None:
    clock = world.now
    assert isinstance(clock, Clock)
    wait_for(world, clock, is_read=True)
    mesh.clock.sleep(NOW - mesh.clock.now().timestamp())
    mesh.clusters["aks"].put(REVISION)
    while not create_overview(world).is_complete:  # the clock stands still, so the pages keep their first overview
        world.wait(world.version, 0.1)
    pages = LivePages(world, Watcher(world, mesh.context()), FakeActions())
    text = json.dumps(as_json(create_overview(world)))
    for path in VIEWS:
        while "Reading the clusters" in (body := pages.get(f"/view/{path}", {}).body):
            world.wait(world.version, 0.1)
        text += body + pages.get(f"/file/{path}", {}).body
    held = mesh.state.secrets()
    assert held
    assert "Helm changed consul to revision 7" in text
    assert CANARY not in text
    assert "mesh-probe-eks" in text
    for secret in (held.gossip, *held.tokens.values()):
        assert secret.reveal() not in text
    assert "PRIVATE KEY" not in text


def test_nothing_is_read_if_no_page_asks(mesh: FakeFederation) -> None:
    clock = Clock()
    world = World(mesh.federation, clock)
    world.asked_at = clock.now - IDLE_S - 1
    watcher = Watcher(world, mesh.context(), Intervals(1.0, 1.0, 1.0))
    watcher.start()
    threading.Event().wait(0.3)
    assert {cluster.results.at for cluster in world.clusters.values()} == {0.0}
    world.asked_at = clock.now
    wait_for(world, clock, is_read=True)
    watcher.stop()


def test_groups_have_the_history_of_one_path(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (live_overview, watchers):
        monkeypatch.setattr(module, "MAX_DATACENTERS", 1)
    world = World(mesh.federation, Clock())
    watcher = Watcher(world, mesh.context(), Intervals(1.0, 1.0, 1.0))
    watcher.start()
    for _ in range(DEADLINE_S * 20):
        if world.clusters["aks"].history.value:
            break
        threading.Event().wait(0.05)
    watcher.stop()
    (history,) = (world.clusters["aks"].history.value or {}).items()
    assert (history[0], history[1].chart is None) == ("eks", False)
