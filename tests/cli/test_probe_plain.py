"""Test how ``meshkit probe`` selects plain clusters, and refuses invalid input before it changes them."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from fakes.federation import FakeFederation
from fakes.kubeconfig import write_kubeconfig
from meshkit import Fleet
from meshkit.api import node_probes, plain_probes
from meshkit.api.plain_clusters import ClusterChoice
from meshkit.base.errors import UsageError
from meshkit.base.platforms.platform_catalog import get_platform
from meshkit.cli.shared_options import AnyClusters
from meshkit.mesh.federation import runner
from meshkit.probes.control.agent_names import PROBE_SELECTOR
from meshkit.probes.plain import plain_routes

Meshkit = Callable[..., Any]
BOTH = "--context aks --context eks"
FILES = {
    "service.yaml": "probes: [{name: shop, service: backend}]",
    "identity.yaml": "probes: [{name: shop, tls: {host: shop.example, port: 443, verify: mesh}}]",
    "values.yaml": "monitoring: {}\nmesh: true",
    "empty.yaml": "",
    "list.yaml": "[1]",
}
WRONG = {
    "probe matrix": "select any clusters with --context or --tag",
    "probe matrix --no-mesh": "no clusters selected",
    "probe matrix --context aks": "need at least two clusters",
    "probe matrix --context aks --context gke": "the kubeconfig has no context 'gke'",
    "probe matrix --tag env=prod": "no cluster has the tags env=prod",
    "probe matrix --tag cloud --federation mesh": "--federation can't be combined with --tag",
    "probe matrix --context local=aks --context eks": "the name local means this machine",
    f"probe matrix {BOTH} -n Shop": "--namespace: invalid name",
    f"probe matrix {BOTH} --image ;": "--image: invalid image name",
    f"probe matrix {BOTH} --source-range 10.0.0.1": "--source-range: invalid CIDR",
    f"probe run aks gke {BOTH}": "gke: not one of the selected clusters",
    f"probe run aks eks/backend {BOTH}": "probe the Service's address instead",
    f"probe run local eks {BOTH}": "this machine can probe only addresses",
    "probe watch aks eks --layer mesh": "layer mesh exists only in a federation",
    f"probe schedule {BOTH} --via public": "confirmation required",
    f"probe schedule {BOTH} -y": "allow public load balancers with --via public",
    f"probe schedule {BOTH} -y -f service.yaml": "probe the Service's address instead",
    f"probe schedule {BOTH} -y -f identity.yaml": "certificates exist only in a federation",
    f"probe schedule {BOTH} -y --values values.yaml": "values.yaml:2: mesh: expected one of",
    f"probe schedule {BOTH} -y --values list.yaml": "expected a mapping of values",
    f"probe schedule {BOTH} -y --values empty.yaml": "the file is empty",
    f"probe results {BOTH} --slo 100": "--slo: 100 is out of range",
    f"ui {BOTH} --allow-changes": "--allow-changes needs a federation",
}


@pytest.fixture(autouse=True)
def files(world: FakeFederation, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    write_kubeconfig(world, tmp_path)
    for name, text in FILES.items():
        Path(name).write_text(text, encoding="utf-8")


@pytest.mark.parametrize(("call", "error"), WRONG.items(), ids=WRONG)
def test_invalid_input_creates_nothing(meshkit: Meshkit, world: FakeFederation, call: str, error: str) -> None:
    result = meshkit(*call.split())
    assert (result.code, result.out) == (2, ""), result.err
    assert error in result.err
    assert "meshkit federate" not in result.err
    assert not any(kube.list(kind) for kube in world.clusters.values() for kind in ("Job", "Lease"))


@pytest.mark.parametrize(("options", "kind"), [("", "an internal"), ("--via public", "a public")])
def test_schedule_gets_public_load_balancers_only_by_choice(
    meshkit: Meshkit, monkeypatch: pytest.MonkeyPatch, options: str, kind: str
) -> None:
    monkeypatch.setattr(plain_routes, "get_platform", lambda _: get_platform("aks"))
    result = meshkit(*f"probe schedule {BOTH} --dry-run {options}".split())
    assert f"aks, eks: the agent gets {kind} load balancer" in result.out + result.err


def test_contexts_of_a_federation_use_the_mesh(world: FakeFederation) -> None:
    both = ["aks", "eks"]
    assert AnyClusters(contexts=both).find_plain()
    runner.run(world.context())
    world.add_cluster("gke")
    assert not AnyClusters(contexts=both).find_plain()
    assert not AnyClusters(contexts=[*both, "gke"]).find_plain(partial=True)
    assert AnyClusters(contexts=[*both, "gke"]).find_plain()
    assert AnyClusters(contexts=both, no_mesh=True).find_plain()


@pytest.mark.parametrize("command", ["schedule", "schedule delete --purge"])
def test_agent_of_a_federation_is_not_changed(meshkit: Meshkit, world: FakeFederation, command: str) -> None:
    runner.run(world.context())
    for kube in world.clusters.values():
        metadata = {"name": "mesh-probe", "namespace": "consul"}
        kube.put({"kind": "ConfigMap", "metadata": metadata, "data": {"sidecar.json": "{}"}})
    assert "belongs to a federation" in meshkit(*f"probe {command} {BOTH} --no-mesh -n consul --yes".split()).err


def test_fleet_selects_clusters_as_no_mesh_does(world: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    runner.run(world.context())
    chosen = []

    def refuse(_caller: object, choice: ClusterChoice, *_: object) -> None:
        chosen.append(list(choice.contexts))
        raise UsageError("refused")

    monkeypatch.setattr(plain_probes, "start_agents", refuse)
    monkeypatch.setattr(node_probes, "probe_plain", refuse)
    with pytest.raises(UsageError, match="refused"):
        Fleet().probe("aks", "eks")
    with pytest.raises(UsageError, match="refused"):
        Fleet().probe_nodes("aks/zone-1", "eks")
    assert chosen == [["aks", "eks"], ["aks", "eks"]]


@pytest.mark.parametrize("command", ["probe run aks eks --count 1", "probe schedule --yes", "probe results"])
def test_old_agents_need_federate(meshkit: Meshkit, world: FakeFederation, command: str) -> None:
    runner.run(world.context())
    for kube in world.clusters.values():
        for pod in kube.list("Pod", "consul", selector=PROBE_SELECTOR):
            pod["metadata"]["labels"]["chart"] = "mesh-probe-0.3.0"
            kube.put(pod | {"kind": "Pod"})
    result = meshkit(*command.split())
    assert result.code == 3
    assert "needs an update with meshkit federate" in result.out + result.err
