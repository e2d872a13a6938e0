"""Test the nodes and the named probes in the view of a cluster."""

from __future__ import annotations

import json
from dataclasses import replace

from bench.simulated_nodes import Network, break_node, create_nodes

from fakes.federation import FakeFederation
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.base.model.federation_state import DatacenterState, ListedProblem
from meshkit.diagnosis.health.path_results import AgentResults, Measurement
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.outages.episode_detection import estimate_episodes
from meshkit.probes.outages.outage_records import Records
from meshkit.probes.sample import Series
from meshkit.ui.cluster_readers import NodeReader
from meshkit.ui.event_history import list_events
from meshkit.ui.live_overview import create_overview
from meshkit.ui.views.cluster_views import cluster_view
from meshkit.ui.views.overview_view import overview
from meshkit.ui.views.view_parts import get_link
from meshkit.ui.world import History, Part, World
from ui.worlds import NOW, Clock, create_world

LABELS = {"app": "mesh-probe", "component": "node-collector"}


def read(mesh, world=None):
    """Read the nodes of aks, and return the overview."""
    world = world or World(mesh.federation)
    context = mesh.context()
    world.read("aks", "nodes", 10.0, NodeReader(context, context.get_cluster("aks"), world.now, 60.0).read)
    return create_overview(world)


def add_collector(mesh, body):
    kube = mesh.clusters["aks"]
    metadata = {"name": "collector", "namespace": "consul", "labels": LABELS}
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
    kube.put({"kind": "Pod", "metadata": metadata, "status": status})
    kube.answer = lambda *_: (200, body)


def test_nodes_are_shown_without_a_schedule():
    page = cluster_view(read(FakeFederation()), "aks")
    assert "aks-node" in page
    assert "meshkit probe schedule --by node" in page


def test_fault_is_a_problem_until_the_collector_is_unreadable():
    mesh = FakeFederation()
    world = World(mesh.federation)
    add_collector(mesh, json.dumps(Network(create_nodes(9), break_node("aks-2", 1.0)).measure(10.0).as_json()))
    seen = read(mesh, world)
    assert [(each.severity, get_link(each, seen.clusters)) for each in seen.problems if "aks-2" in each.text] == [
        ("error", "/cluster/aks")
    ]
    assert "1 failing" in cluster_view(seen, "aks")

    add_collector(mesh, "[]")
    seen = read(mesh, world)
    assert not any("aks-2" in each.text for each in seen.problems)
    assert "can't parse the response of the node collector" in [each.text for each in seen.problems]
    assert "This is the state as of" in cluster_view(seen, "aks")


WEB = Series("prod", "web.shop.svc", "web.shop.svc", "web")


def create_overview_with(failing):
    """Return the overview of a probe that had an outage 14 minutes ago."""
    world = World(Federation("", (Datacenter("prod", "prod"),)), Clock(), selection="--context prod --no-mesh")
    last = Measurement(NOW, 60, failing, failing, since=NOW - 60, reason="refused", median_s=0.002)
    outcomes = {15: "ok", 14: "refused", 13: "ok", 1: "refused" if failing else "ok"}
    windows = [Summary(WEB, NOW - 60 * minutes, 60.0, {reason: 12}) for minutes, reason in outcomes.items()]
    records = Records(estimate_episodes(windows, {}, {}, NOW))
    world.update(
        "prod",
        state=Part(DatacenterState("prod", "prod", primary=False), NOW),
        results=Part(AgentResults({}, records, others={WEB: last}), NOW),
        outages=Part(records, NOW),
        targets=Part({WEB: History.create(windows)}, NOW),
    )
    return create_overview(world)


def test_failing_probe_is_a_problem_with_a_row_and_both_outages():
    seen = create_overview_with(failing=12)
    (problem,) = seen.problems
    assert (problem.subject, problem.since) == ("prod → web.shop.svc", NOW - 60)
    assert problem.fix.endswith("meshkit probe results --context prod --no-mesh")
    page = overview(seen)
    assert "1 problem" in page
    assert "<svg" in page.partition("Scheduled probes")[2].partition("</table>")[0]
    assert [(each.begin, each.end) for each in list_events(seen, ())] == [(NOW - 60, 0.0), (NOW - 840, NOW - 780)]


def test_page_never_advises_to_replace_a_schedule():
    page = overview(create_overview_with(failing=0))
    assert "Examined 1 cluster and 1 scheduled probe." in page
    assert "meshkit probe schedule" not in page


def test_outdated_cluster_has_no_healthy_servers():
    clock = Clock()
    world = create_world(2, clock=clock)
    assert "✔" in cluster_view(create_overview(world), "aks").partition('id="servers"')[2]
    clock.now += 600
    assert "✔" not in cluster_view(create_overview(world), "aks")


def test_consequence_follows_its_cause_from_another_cluster():
    cause = ListedProblem("error", "eks → aks", "the probes fail", code="scheduled_probes_failing", datacenter="eks")
    effect = ListedProblem("error", "links", "the queries fail", datacenter="aks", caused_by=cause.code)
    seen = create_overview(create_world(2))
    page = cluster_view(replace(seen, state=replace(seen.state, problems=(cause, effect))), "aks")
    assert page.index(cause.text) < page.index(effect.text) < page.index("a consequence of the problem above")
