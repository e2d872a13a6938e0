"""Test how ``meshkit ui`` finds events, such as outages."""

from __future__ import annotations

from typing import Any

import pytest

from meshkit.ui.event_history import Event, list_events, parse_revision, parse_warning
from meshkit.ui.live_overview import as_json, create_overview
from meshkit.ui.views.overview_view import verdict
from meshkit.ui.world import DAY_S, Part
from probes.outages.simulation import Fault, Simulation, layers
from ui.worlds import NOW, create_world

WARNING = {
    "metadata": {},
    "type": "Warning",
    "reason": "Unhealthy",
    "message": "probe failed",
    "count": 3,
    "involvedObject": {"kind": "Pod", "name": "consul-server-0"},
    "lastTimestamp": "2026-09-21T14:13:20Z",
}


def test_events_and_json_show_one_outage_for_all_clusters() -> None:
    world = create_world(3)
    run = Simulation(layers("aks", "eks", "gke"), Fault(20, 60, ("to aks",))).run(80)
    for name, ledger in run.ledgers.items():
        world.update(name, outages=Part(ledger.ongoing.records, NOW))
    seen = create_overview(world)

    (event,) = (each for each in list_events(seen, ()) if each.sign == "✘")
    assert (event.subject, event.begin, event.end) == (
        "eks, gke → aks",
        run.outages[0].began,
        pytest.approx(run.outages[0].recovered, abs=0.01),
    )
    assert [each["text"] for each in as_json(seen)["outages"]] == [event.text]
    assert '<a href="/events">1 outage in the last day</a>' in str(verdict(seen))


def test_current_outage_has_no_end() -> None:
    found = list_events(create_overview(create_world(2, down=[("eks", "aks")])), ())
    assert [(each.subject, each.end) for each in found if each.sign == "✘"] == [("eks → aks", 0)]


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
