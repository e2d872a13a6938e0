"""Test how a run starts and reads the agents of many nodes, of which some fail."""

from __future__ import annotations

import json
import threading
from dataclasses import replace
from types import SimpleNamespace

import pytest
from bench.simulated_nodes import create_nodes

from charts.rendering import find, render, schedule_values
from fakes.clock import FakeClock
from fakes.kube import FakeCluster
from meshkit.base.errors import ForbiddenError, UnreachableError
from meshkit.base.events import ignore
from meshkit.base.kubernetes import get_value
from meshkit.clusters.backends.client_protocols import Ref, Reply
from meshkit.clusters.cluster import PlainCluster
from meshkit.clusters.concurrent_calls import MAX_CALLS
from meshkit.clusters.session import Session
from meshkit.probes.node_control import node_schedules, node_selection
from meshkit.probes.node_control.node_agents import Measurement, NodeAgents
from meshkit.probes.pod.node_collector import NodeCollector
from meshkit.probes.probe_spec import ProbeSpec
from meshkit.probes.specs.probe_request import parse_pace

AKS = PlainCluster("aks", "aks")
READY = [{"type": "Ready", "status": "True"}]


def create_session(kube, clock):
    return Session(clusters=(AKS,), kube={"aks": kube}, helm=None, clock=clock, observe=ignore, timeout_s=300)


@pytest.fixture
def clock():
    return FakeClock()


@pytest.fixture
def kube(clock):
    """Return a cluster whose pods start at once, except on the node slow. A quota refuses the pod of the node late."""
    kube = FakeCluster("aks", clock)
    kube.remove(Ref("Node", "aks-node"))
    for name in ("first", "late", "leaving", "slow"):
        kube.put({"kind": "Node", "metadata": {"name": name}, "status": {"conditions": READY}})

    def admit(new, _old):
        if new["kind"] == "Pod" and new["spec"]["nodeName"] == "late":
            raise ForbiddenError("exceeded quota")

    def start_pods():
        for pod in kube.every("Pod"):
            if (node := pod["spec"]["nodeName"]) != "slow":
                kube.put(pod | {"status": {"conditions": READY, "podIP": f"10.0.0.{len(node)}"}})

    kube.admission = admit
    kube.controllers.append(start_pods)
    return kube


@pytest.fixture
def session(kube, clock):
    return create_session(kube, clock)


def test_failing_nodes_do_not_stop_the_others(session, kube):
    with NodeAgents(session, "", {}) as agents:
        started, errors = agents.start_all({"aks": node_selection.read_nodes(session, AKS)})
        assert not errors
        kube.remove(Ref("Pod", started["aks"][2].pod, "default"))
        ended = agents.mark_stopped(AKS, started["aks"])
    assert [node.untested for node in started["aks"]] == ["", "refused", "", "starting"]
    assert [node.untested for node in ended] == ["", "refused", "stopped", "starting"]
    assert not kube.every("Job")


def test_cluster_that_refuses_all_pods_is_an_error(session):
    with NodeAgents(session, "", {}) as agents:
        started, errors = agents.start_all({"aks": node_selection.read_nodes(session, AKS)[1:2]})
    assert (started, errors["aks"].text) == ({}, "exceeded quota")


def test_selected_node_gets_references_from_all_zones():
    nodes = create_nodes(100)
    chosen = node_selection.add_references(node_selection.require_named("aks-50", {"aks": nodes})["aks"], nodes)
    assert (len(chosen), nodes[50] in chosen, {node.zone for node in chosen}) == (7, True, set("abc"))


def test_each_node_needs_two_requests_of_which_few_are_open():
    nodes = [replace(node, pod=node.name) for node in create_nodes(300)]
    series = {}
    reads = []
    threads = []
    before = threading.active_count()

    def send(pod, _namespace, _port, payload, _timeout_s, **_):
        threads.append(threading.active_count() - before)
        if pod == "aks-7":
            raise UnreachableError("the kubelet is unreachable")
        assert pod not in series
        series[pod] = [probe["series"] for probe in json.loads(payload.partition(b"\r\n\r\n")[2])["probes"]]
        return Reply(b"HTTP/1.0 200 OK\r\n\r\n", ended=False, took_s=0.0)

    def get(pod, *_):
        reads.append(pod)
        summaries = [{"series": each, "reasons": {"ok": 5}} for each in series[pod] if pod != "aks-8"]
        return 200, json.dumps({"done": True, "summaries": summaries})

    session = create_session(SimpleNamespace(loopback_send=send, pod_get=get), FakeClock())
    templates = {"aks": node_selection.create_templates(ProbeSpec("layers"), "aks", {})}
    (results,) = Measurement(session, {"aks": nodes}, templates, parse_pace(from_nodes=True)).run()
    assert {node.name: node.why_untested for node in results.nodes if node.untested} == {
        "aks-7": "the agent returned no results: the kubelet is unreachable",
        "aks-8": "the agent returned no results: the agent has restarted",
    }
    assert sorted(reads) == sorted(series)
    assert max(threads) <= 2 * MAX_CALLS  # a call's thread ends shortly after the call


GPU = [{"key": "gpu", "operator": "Exists"}]


@pytest.fixture
def policy(kube):
    """Taint two nodes, and refuse tolerations for all taints and for that of the node slow."""
    for name, key in (("first", "gpu"), ("slow", "system")):
        kube.put(kube.find(Ref("Node", name)) | {"spec": {"taints": [{"key": key, "effect": "NoSchedule"}]}})

    def admit(new, _old=None):
        spec = get_value(new, "spec.template.spec") or new.get("spec", {})
        if any(each.get("key") in (None, "system") for each in spec.get("tolerations", ())):
            raise ForbiddenError("denied request")

    kube.admission = admit
    kube.validators.append(admit)


@pytest.mark.usefixtures("policy")
def test_agents_name_the_allowed_taints_if_wildcard_is_refused(session, kube):
    with NodeAgents(session, "", {}) as agents:
        started, _ = agents.start_all({"aks": node_selection.read_nodes(session, AKS)})
        assert [pod["spec"]["tolerations"] for pod in kube.every("Pod")] == [GPU] * 3
    assert [node.untested for node in started["aks"]] == ["", "", "", "reserved"]


def render_schedule(session):
    """Return the tolerations of a schedule's agents, and the settings of its collector."""
    values = schedule_values("aks") | node_schedules.create_values([ProbeSpec("layers", by="node")], "aks", {}, {})
    manifests = render("mesh-probe-schedule", node_schedules.add_tolerations(session, AKS, values))
    (settings,) = (each["data"]["nodes.json"] for each in manifests if "nodes.json" in each.get("data", {}))
    agents = find(manifests, "DaemonSet", "mesh-probe-node")
    return get_value(agents, "spec.template.spec.tolerations"), json.loads(settings)


@pytest.mark.usefixtures("policy")
def test_schedule_expects_no_agent_on_reserved_node(session, kube):
    tolerations, settings = render_schedule(session)
    collector = NodeCollector(settings, lambda path, _: kube.list("Node") if path.endswith("nodes") else [])
    collector.refresh()
    assert tolerations == GPU
    assert [node.name for node in collector.get_results().nodes if node.untested == "reserved"] == ["slow"]


def test_wildcard_stays_if_refusal_has_another_reason(session, kube):
    def refuse(_):
        raise ForbiddenError("exceeded quota")

    kube.validators.append(refuse)
    assert render_schedule(session)[0] == [{"operator": "Exists"}]
