"""Test the search for a federation in clusters, and the differences between desired states."""

from __future__ import annotations

import json
import threading
from dataclasses import replace

import pytest

from fakes.federation import FakeFederation, described
from meshkit.base.errors import MeshkitError, UnreachableError, UsageError
from meshkit.base.model.federation import Federation
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation import consul_connections, runner
from meshkit.mesh.federation.desired import federation_lookup
from meshkit.mesh.federation.state_directory import State
from meshkit.mesh.federation.steps import preflight_step


def test_discover_finds_federation_by_contexts(mesh: FakeFederation) -> None:
    """The contexts can have any names and any order."""
    kube = {"my-eks": mesh.clusters["eks"], "my-aks": mesh.clusters["aks"]}
    found = federation_lookup.discover(kube, "consul").federation
    assert [(dc.name, dc.context, dc.primary) for dc in found.datacenters] == [
        ("aks", "my-aks", True),
        ("eks", "my-eks", False),
    ]
    assert found.name == "mesh"


def test_discover_finds_configured_gateway_address(world: FakeFederation) -> None:
    # Without the configured address, other machines would use the load balancer's address.
    aks, eks = world.federation.datacenters
    own = replace(eks, gateway_address="192.0.2.10")
    world.federation = replace(world.federation, datacenters=(aks, own))
    runner.run(world.context())
    found = federation_lookup.discover(world.clusters, "consul").federation
    assert [dc.gateway_address for dc in found.datacenters] == ["", "192.0.2.10"]


def test_clusters_without_federation_are_refused(world: FakeFederation) -> None:
    with pytest.raises(MeshkitError, match=r"^aks, eks: found no federation in namespace consul$") as raised:
        federation_lookup.discover(world.clusters, "consul")
    assert "--consul-namespace" in raised.value.hint


def test_missing_datacenter_is_refused(mesh: FakeFederation) -> None:
    with pytest.raises(UsageError, match=r"^no contexts given for these datacenters of federation mesh: eks$"):
        federation_lookup.discover({"aks": mesh.clusters["aks"]}, "consul")


def test_one_cluster_can_be_unreachable(mesh: FakeFederation) -> None:
    # If one cluster is unreachable, its context belongs to the only datacenter that was not found.
    mesh.clusters["eks"].faults.unreachable = True
    found = federation_lookup.discover({"my-aks": mesh.clusters["aks"], "my-eks": mesh.clusters["eks"]}, "consul")
    assert [(dc.name, dc.context) for dc in found.federation.datacenters] == [("aks", "my-aks"), ("eks", "my-eks")]


def test_partial_discovery_accepts_removed_datacenters(mesh: FakeFederation) -> None:
    # `meshkit destroy` can continue after an interruption, when some clusters no longer have the marker.
    mesh.clusters["aks"].remove(Ref("ConfigMap", "meshkit-federation", "consul"))
    for named in (("aks", "eks"), ("eks",)):
        kube = {name: mesh.clusters[name] for name in named}
        found = federation_lookup.discover(kube, "consul", partial=True)
        assert [dc.name for dc in found.federation.datacenters] == ["eks"]


def test_clusters_of_two_federations_are_refused(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    # The federations can have the same name, but not the same ID.
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(mesh.state.path.parent / "other"))
    other = FakeFederation(("gcp", "azure"))
    runner.run(other.context())
    with pytest.raises(UsageError, match="these clusters are in different federations: aks in mesh, gcp in mesh"):
        federation_lookup.discover({"aks": mesh.clusters["aks"], "gcp": other.clusters["gcp"]}, "consul")


def test_credentials_are_read_from_primary(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    # Machines without a state directory need permission to read the primary's Secrets.
    here = consul_connections.read_credentials(mesh.state, mesh.federation, mesh.clusters)
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(mesh.state.path.parent / "none"))
    there = consul_connections.read_credentials(State("mesh"), mesh.federation, mesh.clusters)
    assert there == here
    assert here.token.reveal() not in repr(here)


def test_missing_credentials_are_reported(world: FakeFederation) -> None:
    with pytest.raises(MeshkitError, match=r"^aks: Secret meshkit-bootstrap-token does not exist or has no key token$"):
        consul_connections.read_credentials(
            world.state, Federation("mesh", world.federation.datacenters), world.clusters
        )


def test_ca_certificate_is_read_from_any_cluster(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    """The CA certificate can be read while the primary is unreachable."""
    here = mesh.state.ca_certificate()
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(mesh.state.path.parent / "none"))
    mesh.clusters["aks"].faults.unreachable = True
    eks = mesh.federation.secondaries[0]
    assert consul_connections.read_ca_certificate(State("mesh"), eks, mesh.clusters) == here


def test_token_needs_reachable_primary(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(mesh.state.path.parent / "none"))
    mesh.clusters["aks"].faults.unreachable = True
    with pytest.raises(UnreachableError, match=r"^aks: can't connect to the API server$") as raised:
        consul_connections.read_credentials(State("mesh"), mesh.federation, mesh.clusters)
    assert "the connection to the primary's cluster" in raised.value.hint


def test_secondary_cannot_become_primary(mesh: FakeFederation) -> None:
    """If a cluster's marker names another primary, meshkit reports an error."""
    ref = Ref("ConfigMap", "meshkit-federation", "consul")
    found = mesh.clusters["eks"].find(ref)
    assert found
    layout = json.loads(found["data"]["federation.json"])
    for dc in layout["datacenters"]:
        dc["primary"] = dc["name"] == "eks"
    mesh.clusters["eks"].patch(ref, {"data": {"federation.json": json.dumps(layout)}})
    with pytest.raises(MeshkitError, match="the clusters of federation mesh have different primaries: aks, eks"):
        federation_lookup.search(mesh.clusters.__getitem__, ["eks", "aks"], "consul", "")
    with pytest.raises(MeshkitError, match="eks: the cluster's primary datacenter is eks, not aks"):
        preflight_step.plan(mesh.context())


def test_timeout_names_context_and_has_hint(monkeypatch):
    monkeypatch.setattr(federation_lookup, "TIMEOUT_S", 0.01)
    over = threading.Event()
    try:
        _, errors = federation_lookup.read_markers(lambda _: over.wait(), ["aks"], "consul")
    finally:
        over.set()
    assert errors["aks"].message.startswith("aks: no response within")
    assert errors["aks"].hint.endswith("kubectl --context aks get nodes")


def test_describe_lists_each_difference_without_helm_values() -> None:
    before = described(("aks", "eks"))
    aks, eks, gke = described(("aks", "eks", "gke"), gateways=2).datacenters
    aks = replace(aks, gateways=1, context="other", gateway_source_ranges=("203.0.113.0/24",))
    eks = replace(eks, values={"password": "canary"})
    after = replace(before, datacenters=(aks, eks, gke), chart_version="1.9.11")
    assert list(federation_lookup.describe_differences(before, after)) == [
        "chart version: 1.9.11 instead of none",
        "aks: gateway source ranges: 203.0.113.0/24 instead of none",
        "eks: gateways: 2 instead of 1",
        "eks: Helm values changed",
        "gke: new datacenter",
    ]
    assert list(federation_lookup.describe_differences(after, before))[-1] == "eks: Helm values changed"
    assert "gke: left the federation" in federation_lookup.describe_differences(after, before)


def test_describe_shows_switches_as_on_and_off() -> None:
    before = described(("aks", "eks"))
    assert list(federation_lookup.describe_differences(before, replace(before, gitops=True))) == [
        "gitops: on instead of off"
    ]
