"""Test listing the clusters of all kubeconfigs."""

from __future__ import annotations

import threading
from dataclasses import replace
from typing import Any

import pytest

from base.platforms import nodes
from fakes.definitions import definition
from fakes.federation import FakeFederation
from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.model.federation_state import Candidate
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.clusters.backends.clock import SystemClock
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.desired import cluster_inventory
from meshkit.mesh.federation.desired.cluster_inventory import Inventory


def put(world: FakeFederation, cluster: str, node: Manifest, **labels: str) -> None:
    """Replace the only node of a cluster with a node that has additional labels."""
    meta = {"name": f"{cluster}-node", "labels": node["metadata"]["labels"] | labels}
    world.clusters[cluster].put({"kind": "Node", **node, "metadata": meta})


def label_system(world: FakeFederation, cluster: str, **labels: str) -> None:
    named = {"kubernetes.io/metadata.name": "kube-system"} | labels
    world.clusters[cluster].patch(Ref("Namespace", "kube-system"), {"metadata": {"labels": named}})


def take(world: FakeFederation, *contexts: str, chart: str = "") -> list[Candidate]:
    """Return the inventory of the clusters of these contexts (default: all)."""
    taken = Inventory(world.clusters.__getitem__, world.clock, "consul", timeout_s=10, chart=chart)
    return list(taken.take([Candidate(context) for context in contexts or world.clusters]))


def test_clusters_have_platform_region_and_version(world: FakeFederation) -> None:
    put(world, "aks", nodes.AKS)
    put(world, "eks", nodes.EKS)
    world.clusters["eks"].gitversion = "v1.34.1-eks-113cf36"
    aks, eks = take(world)
    assert (aks.platform, aks.region, aks.version, aks.nodes) == ("aks", "westeurope", "v1.34.4", 1)
    assert (eks.platform, eks.region, eks.version, eks.nodes) == ("eks", "eu-west-1", "v1.34.1-eks-113cf36", 1)
    assert aks.can_join
    assert eks.can_join


def test_members_show_their_federation(mesh: FakeFederation) -> None:
    mesh.add_cluster("gke")
    aks, eks, gke = take(mesh)
    assert (aks.federation, aks.datacenter, aks.primary, aks.can_join) == ("mesh", "aks", True, False)
    assert (eks.federation, eks.datacenter, eks.primary, eks.can_join) == ("mesh", "eks", False, False)
    assert (gke.federation, gke.can_join) == ("", True)


def test_federation_in_other_namespace_is_found() -> None:
    """The federation's namespace is found by searching for Consul servers."""
    mesh = FakeFederation(namespace="mesh")
    mesh.wan.namespace = "mesh"
    assert all(each.can_join for each in take(mesh))
    runner.run(mesh.context())
    assert [each.federation for each in take(mesh)] == ["mesh", "mesh"]


@pytest.mark.parametrize(
    ("spoil", "reason"),
    [
        pytest.param(
            lambda c: setattr(c, "gitversion", "v1.24.9"), "Kubernetes v1.24.9 is not supported", id="too old"
        ),
        pytest.param(
            lambda c: c.faults.forbid("create", "secrets"),
            "no permission to create secrets in namespace consul",
            id="a permission",
        ),
        pytest.param(
            lambda c: c.remove(Ref("StorageClass", "standard")),
            "the cluster has no default StorageClass for the servers' volumes",
            id="no StorageClass",
        ),
        pytest.param(
            lambda c: c.remove(Ref("Node", "eks-node")),
            "the cluster has no node that accepts ordinary pods",
            id="no node",
        ),
        pytest.param(
            lambda c: (c.remove(Ref("Node", "eks-node")), c.remove(Ref("StorageClass", "standard"))),
            "the cluster has no default StorageClass for the servers' volumes (and 1 more)",
            id="two reasons",
        ),
    ],
)
def test_first_reason_against_joining_is_shown(world: FakeFederation, spoil: Any, reason: str) -> None:
    spoil(world.clusters["eks"])
    aks, eks = take(world)
    assert aks.can_join
    assert (eks.reason, eks.can_join) == (reason, False)


OTHERS = {"meta.helm.sh/release-name": "theirs", "meta.helm.sh/release-namespace": "mesh"}
CLAIM = {
    "name": "data-consul-consul-server-0",
    "namespace": "consul",
    "labels": {"app": "consul", "component": "server"},
}


@pytest.mark.parametrize(
    ("spoil", "reason"),
    [
        pytest.param(
            lambda c: c.faults.forbid("create", "customresourcedefinitions"),
            "no permission to create customresourcedefinitions.apiextensions.k8s.io",
            id="a permission",
        ),
        pytest.param(
            lambda c: c.put(definition("ServiceIntentions", annotations=OTHERS)),
            "Consul CRDs already exist and belong to Helm release mesh/theirs",
            id="definitions of another",
        ),
        pytest.param(
            lambda c: c.put({"kind": "PersistentVolumeClaim", "metadata": CLAIM}),
            "found data from an earlier Consul installation: persistentvolumeclaim/data-consul-consul-server-0",
            id="data of an earlier Consul",
        ),
    ],
)
def test_requirements_depend_on_chart(world: FakeFederation, spoil: Any, reason: str) -> None:
    """Clusters must meet the requirements of the official chart only if the user selects that chart."""
    put(world, "eks", nodes.EKS)
    for cluster in world.clusters.values():
        spoil(cluster)
    assert [each.reason for each in take(world, chart="hashicorp")] == [reason, reason]
    assert [each.reason for each in take(world)] == ["", ""]
    assert [each.reason for each in take(world, chart="hashicorp")] == [reason, reason]


def test_volumes_of_installed_release_are_accepted(world: FakeFederation) -> None:
    """Volumes of an existing installation don't prevent a cluster from joining.

    Helm's Secret shows that Consul is installed.
    """
    put(world, "eks", nodes.EKS)
    world.clusters["eks"].put({"kind": "PersistentVolumeClaim", "metadata": CLAIM})
    labels = {"owner": "helm", "name": "consul"}
    record = {"name": "sh.helm.release.v1.consul.v1", "namespace": "consul", "labels": labels}
    world.clusters["eks"].put({"kind": "Secret", "metadata": record})
    assert [each.reason for each in take(world, "eks")] == [""]


def test_unreachable_cluster_has_error(world: FakeFederation) -> None:
    world.clusters["eks"].faults.unreachable = True
    aks, eks = take(world)
    assert (aks.error, eks.error) == ("", "can't connect to the API server")


def test_unusable_context_has_error(world: FakeFederation) -> None:

    def opened(context: str) -> Any:
        if context == "eks":
            raise UnreachableError("the kubeconfig uses aws to log in, which is not installed", scope="eks")
        return world.clusters[context]

    found = Inventory(opened, world.clock, "consul", timeout_s=10).take([Candidate("aks"), Candidate("eks")])
    assert [each.error for each in found] == ["", "the kubeconfig uses aws to log in, which is not installed"]


def test_cluster_that_hangs_does_not_delay_others(world: FakeFederation) -> None:
    gate = threading.Event()

    def opened(context: str) -> Any:
        if context == "eks":
            gate.wait(30)
        return world.clusters[context]

    clock = SystemClock()
    began = clock.monotonic()
    found = Inventory(opened, clock, "consul", timeout_s=0.5).take([Candidate("aks"), Candidate("eks")])
    assert clock.monotonic() - began < 10
    assert [each.error for each in found][1] == "no response within 0.5 s"
    assert found[0].version
    gate.set()


def test_tags_come_from_nodes_and_namespace(world: FakeFederation) -> None:
    """If a node and the namespace kube-system have the same label, the namespace's value applies."""
    put(world, "eks", nodes.EKS, env="test", pool="a")
    label_system(world, "eks", env="prod", team="payments")
    (eks,) = take(world, "eks")
    assert eks.tags["cloud"] == "eks"
    assert eks.tags["region"] == "eu-west-1"
    assert eks.tags["topology.kubernetes.io/zone"] == "eu-west-1a"
    assert (eks.tags["env"], eks.tags["pool"]) == ("prod", "a")
    assert eks.shown == {"env": "prod", "pool": "a", "team": "payments"}
    assert "kubernetes.io/metadata.name" not in eks.tags


def test_tags_need_label_on_all_nodes(world: FakeFederation) -> None:
    put(world, "eks", nodes.EKS, env="prod", pool="a")
    other = {"name": "second", "labels": nodes.EKS["metadata"]["labels"] | {"env": "prod", "pool": "b"}}
    world.clusters["eks"].put({"kind": "Node", **nodes.EKS, "metadata": other})
    (eks,) = take(world, "eks")
    assert eks.shown == {"env": "prod"}


@pytest.mark.parametrize("resource", ["nodes", "namespaces"])
def test_missing_permission_is_reason(world: FakeFederation, resource: str) -> None:
    for verb in ("get", "list"):
        world.clusters["eks"].faults.forbid(verb, resource)
    (eks,) = take(world, "eks")
    assert not eks.error
    assert f"no permission to {'list' if resource == 'nodes' else 'get'} {resource}" in eks.reason


def test_only_one_context_of_cluster_can_join(world: FakeFederation) -> None:
    # AKS creates a second context for administrators.
    taken = Inventory(lambda _: world.clusters["aks"], world.clock, "consul", timeout_s=10)
    first, second = cluster_inventory.exclude_duplicates(taken.take([Candidate("aks"), Candidate("aks-admin")]))
    assert first.can_join
    assert second.reason == "duplicate of context aks"


def test_known_or_joinable_context_is_preferred() -> None:
    aks = Candidate("aks", uid="1", reason="no permission to create secrets")
    admin, other = replace(aks, context="aks-admin", reason=""), replace(aks, context="aks-other", reason="")
    found = [aks, admin, other, Candidate("eks", uid="2"), Candidate("far"), Candidate("gone")]
    assert cluster_inventory.find_duplicates(found) == {"aks": "aks-admin", "aks-other": "aks-admin"}
    assert cluster_inventory.find_duplicates(found, ["aks", "eks"]) == {"aks-admin": "aks", "aks-other": "aks"}
    assert [each.reason for each in cluster_inventory.exclude_duplicates(found)[:3]] == [
        "no permission to create secrets",
        "",
        "duplicate of context aks-admin",
    ]


def test_all_clusters_that_cannot_join_are_listed() -> None:
    fine = Candidate("aks", version="v1.34.4")
    chosen = [
        fine,
        replace(fine, context="eks", federation="mesh", datacenter="eks"),
        replace(fine, context="gke", federation="shop", datacenter="gke"),
        replace(fine, context="old", reason="Kubernetes v1.24.9 is not supported"),
        replace(fine, context="far", error="no response within 20 s"),
    ]
    cluster_inventory.require_joinable(chosen[:2], "mesh")
    with pytest.raises(MeshkitError, match="3 of the 5 clusters with these tags can't join mesh") as caught:
        cluster_inventory.require_joinable(chosen, "mesh")
    assert caught.value.detail.splitlines() == [
        "gke: already in federation shop",
        "old: Kubernetes v1.24.9 is not supported",
        "far: no response within 20 s",
    ]
