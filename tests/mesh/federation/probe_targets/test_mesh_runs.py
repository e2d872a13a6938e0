"""Test creating probes."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from fakes.consul import TRUST_DOMAIN
from fakes.federation import FakeFederation
from meshkit.base.errors import UsageError
from meshkit.mesh.federation.probe_targets import mesh_discovery, mesh_runs
from meshkit.mesh.federation.probe_targets.mesh_runs import MeshPlan
from meshkit.probes.evaluation.connection_layers import GATEWAY, LAYERS, MESH, NETWORK, RPC
from meshkit.probes.mechanisms.echo import EchoTarget
from meshkit.probes.mechanisms.tcp import TcpTarget
from meshkit.probes.probe_spec import LAYER_PROBES, LOCAL, SERVICE, ProbeSpec


def resolve(mesh: FakeFederation, *wanted: ProbeSpec) -> MeshPlan:
    return mesh_runs.resolve_probes(mesh.context(), wanted)


def targets_of(plan: MeshPlan, source: str) -> dict[str, Any]:
    return {probe.series.probe: probe.target for probe in plan.probes[source]}


def test_all_layers_are_probed_between_all_datacenters(mesh: FakeFederation) -> None:
    plan = resolve(mesh, ProbeSpec("clouds"))
    assert {source: [p.series.probe for p in probes] for source, probes in plan.probes.items()} == {
        "aks": list(LAYERS),
        "eks": list(LAYERS),
    }
    assert [(a.name, b.name) for a, b in plan.pairs] == [("aks", "eks"), ("eks", "aks")]


def test_each_layer_has_its_target(mesh: FakeFederation) -> None:
    found = targets_of(resolve(mesh, ProbeSpec("clouds", sources=("aks",))), "aks")
    assert found[NETWORK] == TcpTarget("203.0.113.2", 443)
    assert (found[GATEWAY].host, found[GATEWAY].port) == ("203.0.113.2", 443)
    assert found[GATEWAY].server_name == f"mesh-probe-eks.default.eks.internal.{TRUST_DOMAIN}"
    assert found[GATEWAY].spiffe == f"spiffe://{TRUST_DOMAIN}/ns/default/dc/eks/svc/mesh-probe-eks"
    assert (found[GATEWAY].verify, found[GATEWAY].identity) == ("mesh", "mesh")
    assert found[RPC].url == "https://server.aks.consul:8501/v1/status/leader?dc=eks"
    assert found[MESH] == EchoTarget("127.0.0.1", 9102)


def test_labels_contain_no_addresses(mesh: FakeFederation) -> None:
    plan = resolve(mesh, ProbeSpec("clouds"))
    labels = [str(probe.series) + probe.id for probes in plan.probes.values() for probe in probes]
    assert len(labels) == 2 * len(LAYERS)
    assert all("aks" in text and "eks" in text for text in labels)
    assert not any("203.0.113" in text or "127.0.0.1" in text for text in labels)


def test_local_probes_use_layers_outside_of_clusters(mesh: FakeFederation) -> None:
    plan = resolve(mesh, ProbeSpec("clouds", sources=(LOCAL,), destinations=("eks",)))
    assert list(targets_of(plan, LOCAL)) == [NETWORK, GATEWAY]
    assert targets_of(plan, LOCAL)[GATEWAY].identity == ""
    assert plan.pairs == ()
    assert any("layer rpc is not probed from this machine" in note for note in plan.notes)
    assert any("use no client certificate" in note for note in plan.notes)


def test_service_is_probed_with_other_identity(mesh: FakeFederation) -> None:
    wanted = ProbeSpec("s", SERVICE, ("aks",), ("eks",), target={"service": "mesh-probe-eks", "as": "frontend"})
    plan = resolve(mesh, wanted)
    (probe,) = plan.probes["aks"]
    assert probe.target.identity == "frontend"  # type: ignore[attr-defined]
    assert plan.identities == {"aks": frozenset({"frontend"})}


def test_unreachable_cluster_is_probed_at_known_address(mesh: FakeFederation) -> None:
    mesh.clusters["eks"].faults.unreachable = True
    plan = resolve(mesh, ProbeSpec("clouds", sources=("aks",)))
    assert targets_of(plan, "aks")[NETWORK] == TcpTarget("203.0.113.2", 443)
    assert any(note.startswith("eks: ") for note in plan.notes)


@pytest.mark.parametrize("away", ["aks", "eks"])
def test_unreachable_cluster_doesnt_reduce_probes(mesh: FakeFederation, away: str) -> None:
    mesh.clusters[away].faults.unreachable = True
    plan = resolve(mesh, ProbeSpec("clouds"))
    assert {source: len(probes) for source, probes in plan.probes.items()} == {"aks": 4, "eks": 4}
    assert plan.notes == (f"{away}: can't connect to the API server",)
    assert plan.unreachable == {away: f"{away}: can't connect to the API server"}


def test_probes_without_token_work_without_primary(
    mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    # Every cluster has the CA certificate, which is enough for these probes. Only the primary has the management token.
    mesh.clusters["aks"].faults.unreachable = True
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(tmp_path / "none"))
    plan = resolve(mesh, ProbeSpec("clouds"))
    assert list(targets_of(plan, "aks")) == [NETWORK, RPC, MESH]
    assert list(targets_of(plan, "eks")) == [RPC, MESH]
    assert "BEGIN CERTIFICATE" in targets_of(plan, "eks")[RPC].roots
    assert any("the Consul servers of all datacenters are unavailable" in note for note in plan.notes)
    assert "aks: not probed, because the address of its mesh gateway is unknown" in plan.notes


def test_probes_that_need_the_ca_certificate_are_skipped(
    mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    for cluster in mesh.clusters.values():
        cluster.faults.forbid("get", "secrets")
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(tmp_path / "none"))
    plan = resolve(mesh, ProbeSpec("clouds", layers=(NETWORK, RPC)))
    assert list(targets_of(plan, "aks")) == [NETWORK]
    assert "layer rpc is not probed, because the CA certificate is unavailable" in plan.notes
    assert any(
        note.startswith("the CA certificate is unavailable: aks: user cannot get resource secrets")
        for note in plan.notes
    )


def test_missing_permission_for_nodes_is_noted(mesh: FakeFederation) -> None:
    mesh.clusters["eks"].faults.forbid("list", "nodes")
    mesh.clusters["aks"].faults.unreachable = True
    plan = resolve(mesh, ProbeSpec("clouds", sources=("aks",)))
    assert targets_of(plan, "aks")[NETWORK] == TcpTarget("203.0.113.2", 443)
    assert "eks: user cannot list resource nodes" in plan.notes


def test_service_is_probed_if_catalog_is_unavailable(mesh: FakeFederation) -> None:
    mesh.wan.cut("aks", "eks")
    mesh.clusters["eks"].faults.unreachable = True
    plan = resolve(mesh, ProbeSpec("s", SERVICE, ("aks",), ("eks",), target={"service": "mesh-probe-eks"}))
    assert len(plan.probes["aks"]) == 1
    assert any("eks: the catalog is unavailable, so mesh-probe-eks" in note for note in plan.notes)


def test_recent_mesh_view_is_reused(mesh: FakeFederation) -> None:
    context = mesh.context()
    seen = mesh_discovery.discover_mesh(context)
    for cluster in mesh.clusters.values():
        cluster.faults.unreachable = True
    plan = mesh_runs.resolve_probes(context, (ProbeSpec("clouds"),), seen)
    assert (len(plan.probes["aks"]), plan.notes) == (4, ())


@pytest.mark.parametrize(
    ("wanted", "message", "hint"),
    [
        pytest.param(
            ProbeSpec("x", SERVICE, ("aks",), ("eks",), target={"service": "nope"}),
            "the catalog of eks has no service nope",
            "mesh-probe-eks",
            id="unknown service",
        ),
        pytest.param(
            ProbeSpec("x", SERVICE, ("aks",), ("eks",), target={"service": "mesh-probe-aks"}),
            "no service mesh-probe-aks",
            "use a datacenter that has the service: aks",
            id="service in another datacenter",
        ),
        pytest.param(
            ProbeSpec("x", SERVICE, (LOCAL,), ("eks",), target={"service": "mesh-probe-eks", "as": "web"}),
            "this machine has no certificate for service web",
            "--from",
            id="identity on this machine",
        ),
    ],
)
def test_impossible_probe_is_refused(mesh: FakeFederation, wanted: ProbeSpec, message: str, hint: str) -> None:
    with pytest.raises(UsageError) as caught:
        resolve(mesh, wanted)
    assert message in caught.value.message
    assert hint in caught.value.hint


def test_selected_layers_are_probed(mesh: FakeFederation) -> None:
    plan = resolve(mesh, ProbeSpec("x", LAYER_PROBES, layers=(NETWORK,)))
    assert [probe.series.probe for probe in plan.probes["aks"]] == [NETWORK]
    assert plan.pairs == ()
