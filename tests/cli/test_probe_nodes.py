"""Test how ``meshkit probe`` with --by refuses invalid input, and what a schedule for nodes installs."""

from __future__ import annotations

from pathlib import Path

import pytest

from charts.rendering import find, render, schedule_values
from fakes.kubeconfig import write_kubeconfig
from meshkit.probes.node_control import node_schedules
from meshkit.probes.probe_spec import ProbeSpec

BOTH = "--context aks --context eks"
FILES = {
    "path.yaml": "probes: [{name: hops, path: {host: 192.0.2.1}, every: 1m}]",
    "rare.yaml": "probes: [{name: rare, layers: all, by: node, every: 1h}]",
    "rack.yaml": "probes: [{name: racks, layers: all, by: rack}]",
}
WRONG = {
    f"matrix --by rack {BOTH}": "'rack' is not one of 'node', 'zone'",
    f"matrix --by node --from aks-nod {BOTH}": "aks-nod: not a node or a zone of aks or eks",
    f"matrix --by zone --from eks/aks-node {BOTH}": "aks-node: not a node or a zone of eks",
    "run aks/aks-nod --by node": "use a name such as aks-node",
    f"run aks eks-node --by node {BOTH}": "a node or a zone can't be the destination",
    f"run aks gke --by node {BOTH}": "gke: not one of the selected clusters",
    f"matrix --by node --count 4 {BOTH}": "--by needs at least 5 probes",
    f"matrix --by node --for 2s --interval 1s {BOTH}": "--by needs at least 5 probes",
    f"matrix --by node --expect fast {BOTH}": "is not an expectation",
    "run local 192.0.2.1:80 --by node": "this machine has no nodes",
    "run aks 192.0.2.1 --mechanism path --by node": "path probes need privileges",
    "run aks eks --layer mesh --by node": "probe only the layer network",
    f"results --by node --since 1h {BOTH}": "--by shows only the latest results",
    f"schedule --by node -y -f path.yaml {BOTH}": "no entry can run from nodes",
    f"schedule -y -f rare.yaml {BOTH}": "need an interval below 5m",
    f"schedule -y -f rack.yaml {BOTH}": "node or zone",
}


@pytest.fixture(autouse=True)
def files(world, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    write_kubeconfig(world, tmp_path)
    for name, text in FILES.items():
        Path(name).write_text(text, encoding="utf-8")


def add_nodes(kube, number):
    for place in range(number):
        status = {"conditions": [{"type": "Ready", "status": "True"}]}
        kube.put({"kind": "Node", "metadata": {"name": f"node-{place}"}, "status": status})


@pytest.mark.parametrize(("call", "error"), WRONG.items(), ids=WRONG)
def test_invalid_input_creates_nothing(meshkit, world, call, error):
    result = meshkit("probe", *call.split())
    assert (result.code, result.out) == (2, ""), result.err
    assert error in result.err
    assert not any(kube.list(kind) for kube in world.clusters.values() for kind in ("Job", "Lease"))


def test_many_pods_need_a_confirmation(meshkit, world):
    add_nodes(world.clusters["aks"], 101)
    assert "confirmation required" in meshkit("probe", "matrix", "--by", "node", "--context", "aks").err
    assert not world.clusters["aks"].list("Job")


def test_results_without_a_schedule_show_how_to_create_one(meshkit):
    assert "meshkit probe schedule --by node" in meshkit("probe", "results", "--by", "zone", *BOTH.split()).err


def test_one_cluster_is_enough_for_a_schedule(meshkit):
    result = meshkit("probe", "schedule", "--by", "node", "--context", "aks", "--dry-run")
    assert (result.code, "agent and nodes" in result.err) == (0, True), result.err


def test_chart_never_preempts_and_follows_the_monitoring_settings():
    given = {"monitoring": {"namespaces": ["metrics"], "serviceMonitor": {"enabled": True}, "dashboard": {}}}
    nodes = node_schedules.create_values([ProbeSpec("layers", by="zone")], "aks", {"eks": [("192.0.2.1", 443)]}, given)
    manifests = render("mesh-probe-schedule", schedule_values("aks") | nodes)
    (priority,) = (each for each in manifests if each["kind"] == "PriorityClass")
    assert priority["preemptionPolicy"] == "Never"
    for kind, name in (("DaemonSet", "mesh-probe-node"), ("Deployment", "mesh-probe-nodes")):
        assert (
            find(manifests, kind, name)["spec"]["template"]["spec"]["priorityClassName"] == priority["metadata"]["name"]
        )
    _, scrapers = find(manifests, "NetworkPolicy", "mesh-probe-nodes")["spec"]["ingress"]
    assert scrapers["from"][0]["namespaceSelector"]["matchExpressions"][0]["values"] == ["kube-system", "metrics"]
    assert find(manifests, "ServiceMonitor", "mesh-probe-nodes")["spec"]["endpoints"][0]["port"] == "metrics"
