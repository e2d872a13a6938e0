"""Test probes that check intentions."""

from __future__ import annotations

from typing import Any

import pytest

from fakes.consul import FakeConsul
from fakes.federation import FakeFederation
from meshkit.mesh.consul import config_entries
from meshkit.mesh.consul.config_entries import Intention
from meshkit.mesh.federation import temporary_intentions, user_intentions
from meshkit.mesh.federation.probe_targets import intention_probes, mesh_discovery
from meshkit.mesh.federation.probe_targets.intention_probes import IntentionProbes

REFUSED_BOTH_WAYS = {("aks", "mesh-probe-eks"): ("refused",), ("eks", "mesh-probe-aks"): ("refused",)}


def find(mesh: FakeFederation) -> IntentionProbes:
    context = mesh.context()
    return intention_probes.create_intention_probes(context, mesh_discovery.discover_mesh(context))


def expectations(mesh: FakeFederation) -> dict[tuple[str, str], tuple[str, ...]]:
    return {(e.sources[0], str(e.target["service"])): e.expect for e in find(mesh).wanted}


def serve(monkeypatch: pytest.MonkeyPatch, *services: str) -> None:
    """Add services with sidecars to each datacenter."""
    plain = FakeConsul.services

    def more(self: FakeConsul, datacenter: str) -> dict[str, Any]:
        names = [name for service in services for name in (service, f"{service}-sidecar-proxy")]
        return {**plain(self, datacenter), **{name: [] for name in names}}

    monkeypatch.setattr(FakeConsul, "services", more)


def permit(mesh: FakeFederation, source: str, destination: str) -> None:
    sources = [{"Name": source, "Permissions": [{"Action": "allow", "HTTP": {"PathExact": "/"}}]}]
    entry = {"Kind": config_entries.INTENTIONS, "Name": destination, "Sources": sources}
    mesh.context().consul("aks").write_config_entry(entry)


def test_requests_are_denied_by_default(mesh: FakeFederation) -> None:
    assert expectations(mesh) == REFUSED_BOTH_WAYS
    assert find(mesh).notes == ()


def test_allowed_request_must_succeed(mesh: FakeFederation) -> None:
    user_intentions.write(mesh.context(), Intention("mesh-probe-aks", "mesh-probe-eks", "allow"))
    assert expectations(mesh)["aks", "mesh-probe-eks"] == ("reachable",)
    assert expectations(mesh)["eks", "mesh-probe-aks"] == ("refused",)


def test_wildcard_intention_applies(mesh: FakeFederation) -> None:
    user_intentions.write(mesh.context(), Intention("*", "mesh-probe-eks", "allow"))
    assert expectations(mesh)["aks", "mesh-probe-eks"] == ("reachable",)


@pytest.mark.parametrize(("action", "seen"), [("allow", "reachable"), ("deny", "refused")])
def test_intentions_are_checked_where_both_services_exist(
    mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch, action: Any, seen: str
) -> None:
    serve(monkeypatch, "web", "api")
    user_intentions.write(mesh.context(), Intention("web", "api", action))
    user_intentions.write(mesh.context(), Intention("web", "elsewhere", action))
    found = [(e.sources, e.destinations, e.target, e.expect) for e in find(mesh).wanted if "as" in e.target]
    target = {"service": "api", "as": "web"}
    assert found == [(("aks",), ("eks",), target, (seen,)), (("eks",), ("aks",), target, (seen,))]


def test_http_permissions_are_noted(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    serve(monkeypatch, "web", "api")
    permit(mesh, "mesh-probe-aks", "mesh-probe-eks")
    permit(mesh, "web", "api")
    permit(mesh, "web", "not-in-the-mesh")
    found = find(mesh)
    assert [entry.sources for entry in found.wanted] == [("eks",)]
    assert found.notes == (
        "mesh-probe-aks to mesh-probe-eks: not checked, because the intention has HTTP permissions",
        "web to api: not checked, because the intention has HTTP permissions",
    )


def test_temporary_intentions_are_ignored(mesh: FakeFederation) -> None:
    context = mesh.context()
    (pair, _) = context.federation.pairs
    with temporary_intentions.allow_temporarily(context, [pair], temporary_intentions.create_run_owner(context, 60.0)):
        found = find(mesh)
    assert [entry.sources for entry in found.wanted] == [("eks",)]
    (note,) = found.notes
    assert note.startswith("mesh-probe-aks to mesh-probe-eks: not checked, because another run")


@pytest.mark.parametrize("away", ["aks", "eks"])
def test_unreachable_cluster_doesnt_prevent_checks(
    mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch, away: str
) -> None:
    """If a cluster is unreachable, meshkit reads the intentions and the cluster's catalog from another datacenter."""
    serve(monkeypatch, "web", "api")
    user_intentions.write(mesh.context(), Intention("web", "api", "allow"))
    before = find(mesh).wanted
    mesh.clusters[away].faults.unreachable = True
    found = find(mesh)
    assert found.wanted == before
    assert len(before) == 4
    note = "can't read the intentions from the primary aks; using those stored in eks"
    assert found.notes == ((note,) if away == "aks" else ())


def test_unavailable_catalog_is_noted(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    serve(monkeypatch, "web", "api")
    user_intentions.write(mesh.context(), Intention("web", "api", "allow"))
    mesh.wan.cut("aks", "eks")
    mesh.clusters["eks"].faults.unreachable = True
    found = find(mesh)
    assert {entry.target["service"] for entry in found.wanted} == {"mesh-probe-aks", "mesh-probe-eks"}
    assert found.notes == ("eks: the catalog is unavailable, so intentions of its services are not checked",)


def test_unavailable_intentions_are_noted(mesh: FakeFederation) -> None:
    for cluster in mesh.clusters.values():
        cluster.faults.unreachable = True
    assert find(mesh) == IntentionProbes(notes=("intentions are not checked: aks: can't connect to the API server",))
