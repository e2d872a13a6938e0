"""Test how ``meshkit ui`` finds events, such as outages."""

from __future__ import annotations

from typing import Any

import pytest

from meshkit.ui.events import Event, list_events, parse_revision, parse_warning
from meshkit.ui.history import DAY_S, History
from meshkit.ui.overview import create_overview
from meshkit.ui.world import Part, World
from ui.worlds import NOW, create_windows, create_world

WARNING = {
    "metadata": {},
    "type": "Warning",
    "reason": "Unhealthy",
    "message": "probe failed",
    "count": 3,
    "involvedObject": {"kind": "Pod", "name": "consul-server-0"},
    "lastTimestamp": "2026-09-21T14:13:20Z",
}


def find_outages(world: World) -> list[tuple[str, float, float]]:
    """Return the name, the start and the end of each outage. The times are in seconds before now."""
    found = list_events(create_overview(world), ())
    return [(e.subject, NOW - e.begin, e.end and NOW - e.end) for e in found if e.sign == "✘"]


def fail(world: World, source: str, destination: str, counts: dict[int, int]) -> None:
    """Let some of the 12 probes fail in these 15-minute windows of the last day."""
    windows = create_windows(source, destination, NOW, "mesh")
    for place, failed in counts.items():
        windows[place].reasons = {"ok": 12 - failed, "timeout_connect": failed}
    history: dict[str, Any] = dict(world.clusters[source].history.value or {})
    world.update(source, history=Part(history | {destination: History.create(windows)}, NOW))


def test_past_outage_has_begin_and_end() -> None:
    world = create_world(3)
    fail(world, "eks", "aks", {40: 6, 41: 12, 60: 1})
    assert find_outages(world) == [("eks → aks", 56 * 900, 54 * 900)]


def test_outage_of_several_sources_is_one_event() -> None:
    world = create_world(3)
    for source in ("eks", "gke"):
        fail(world, source, "aks", {40: 12})
    assert find_outages(world) == [("2 clusters → aks", 56 * 900, 55 * 900)]


def test_current_outage_has_no_end() -> None:
    world = create_world(2, down=[("eks", "aks")])
    fail(world, "eks", "aks", {95: 4})
    ((subject, begin, end),) = find_outages(world)
    assert (subject, end) == ("eks → aks", 0)
    assert 305 <= begin < 365


def test_silent_cluster_is_event() -> None:
    found = list_events(create_overview(create_world(3, silent=["gke"])), ())
    assert [(event.subject, event.end) for event in found if event.sign == "?"] == [("gke", 0)]


def test_old_events_are_omitted() -> None:
    old = Event("!", NOW - DAY_S - 1, NOW - DAY_S - 1, "aks", "old", ("aks",))
    assert old not in list_events(create_overview(create_world(2)), (old,))


@pytest.mark.parametrize(
    "change",
    [
        {},
        {"lastTimestamp": None, "eventTime": "2026-09-21T14:13:20.000000Z"},
        {"lastTimestamp": None, "metadata": {"creationTimestamp": "2026-09-21T14:13:20Z"}},
    ],
)
def test_warning_has_time_and_text(change: dict[str, Any]) -> None:
    found = parse_warning("aks", WARNING | change)
    assert (found.begin, found.text) == (NOW, "consul-server-0: Unhealthy, 3 times: probe failed")


@pytest.mark.parametrize(("status", "sign"), [("deployed", "+"), ("failed", "✘")])
def test_revision_has_number(status: str, sign: str) -> None:
    labels = {"name": "consul", "owner": "helm", "status": status, "version": "3"}
    found = parse_revision("aks", {"creationTimestamp": "2026-09-21T14:13:20Z", "labels": labels})
    assert (found.begin, found.sign) == (NOW, sign)
    assert "consul to revision 3" in found.text
