"""Test detecting the chart, platforms and API servers."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from base.platforms import features, nodes
from fakes.federation import FakeFederation, described
from fakes.kube import FakeCluster
from meshkit.base.events import Note
from meshkit.base.model.federation import Federation
from meshkit.mesh.federation.desired import default_settings


def resolve(world: FakeFederation) -> Federation:
    """Return the fake federation with resolved defaults."""
    return default_settings.resolve_defaults(world.context()).federation


def remove_platforms(federation: Federation) -> Federation:
    """Return the federation without platforms and load balancers."""
    bare = (replace(dc, platform="", load_balancer="") for dc in federation.datacenters)
    return replace(federation, datacenters=tuple(bare))


def add_aws_node(world: FakeFederation, name: str) -> None:
    node = {"kind": "Node", "metadata": {"name": f"{name}-node"}, "spec": {"providerID": "aws:///eu-west-1/i-1"}}
    world.clusters[name].put(node)


def test_clusters_of_any_platform_get_light_chart(world: FakeFederation) -> None:
    world.federation = replace(world.federation, chart="")
    add_aws_node(world, "eks")
    assert remove_platforms(resolve(world)) == replace(world.federation, chart="light", default_consul="2.1.1")


def test_official_chart_gets_version_and_api_servers(world: FakeFederation) -> None:
    world.federation = replace(world.federation, chart="hashicorp")
    found = resolve(world)
    assert found.chart_version == "2.1.0"
    assert [dc.api_server for dc in found.datacenters] == ["https://aks.example:6443", "https://eks.example:6443"]


def test_chosen_chart_and_version_are_kept(world: FakeFederation) -> None:
    chosen = replace(world.federation, chart="hashicorp", chart_version="1.9.9")
    world.federation = chosen
    assert (resolve(world).chart, resolve(world).chart_version) == ("hashicorp", "1.9.9")
    world.federation = replace(world.federation, chart="light", chart_version="", default_consul="1.22.7")
    add_aws_node(world, "aks")
    assert remove_platforms(resolve(world)) == world.federation


@pytest.mark.parametrize("url", ["https://127.0.0.1:38291", "https://localhost:6443", "https://[::1]:6443"])
def test_loopback_address_of_api_server_is_replaced(
    world: FakeFederation, monkeypatch: pytest.MonkeyPatch, url: str
) -> None:
    # Kubeconfigs of kind clusters contain loopback addresses, which the primary's servers can't reach.
    world.federation = replace(world.federation, chart="hashicorp", chart_version="2.1.0")
    monkeypatch.setattr(FakeCluster, "server", property(lambda _: url))
    subset = {"addresses": [{"ip": "172.18.0.2"}], "ports": [{"port": 6443}]}
    found = {"kind": "Endpoints", "metadata": {"name": "kubernetes", "namespace": "default"}, "subsets": [subset]}
    world.clusters["aks"].put(found)
    assert [dc.api_server for dc in resolve(world).datacenters] == ["https://172.18.0.2:6443", ""]
    own = tuple(replace(dc, api_server="https://k8s.example") for dc in world.federation.datacenters)
    world.federation = replace(world.federation, datacenters=own)
    assert remove_platforms(resolve(world)) == world.federation


def test_platform_and_load_balancer_are_detected(world: FakeFederation) -> None:
    world.clusters["eks"].put({"kind": "Node", **nodes.EKS, "metadata": {**nodes.EKS["metadata"], "name": "eks-node"}})
    features.add(world.clusters["eks"], "aws-controller")
    found = resolve(world).datacenters
    assert [(dc.platform, dc.load_balancer) for dc in found] == [("lab", "any"), ("eks", "aws-controller")]


def test_load_balancer_in_use_is_kept(world: FakeFederation) -> None:
    """A load balancer controller that is installed later doesn't replace the existing load balancer."""
    world.federation = resolve(world)
    world.clusters["eks"].put({"kind": "Node", **nodes.EKS, "metadata": {**nodes.EKS["metadata"], "name": "eks-node"}})
    assert resolve(world) == world.federation


def test_platform_is_unknown_without_permission(world: FakeFederation) -> None:
    """If meshkit may not list nodes, the platform stays unknown. Preflight reports the missing permission."""
    world.clusters["eks"].faults.forbid("list", "nodes")
    found = resolve(world).datacenters[1]
    assert (found.platform, found.load_balancer) == ("", "")


def add_nodes(world: FakeFederation, name: str, count: int, **node: Any) -> None:
    """Add this number of nodes to a cluster."""
    for number in range(count):
        world.clusters[name].put({"kind": "Node", "metadata": {"name": f"{name}-{number}"}, **node})


@pytest.mark.parametrize(
    ("nodes", "expected"), [(1, (1, 1)), (2, (1, 2)), (3, (3, 2)), (7, (3, 2))], ids=["1", "2", "3", "7"]
)
def test_numbers_depend_on_nodes(world: FakeFederation, nodes: int, expected: tuple[int, int]) -> None:
    world.federation = described(servers=0, gateways=0)
    add_nodes(world, "eks", nodes - 1)
    aks, eks = resolve(world).datacenters
    assert (aks.servers, aks.gateways, eks.servers, eks.gateways) == (1, 1, *expected)
    notes = [event for event in world.events if isinstance(event, Note)]
    assert [note.scope for note in notes] == (["eks"] if nodes > 1 else [])
    assert all(f"because the cluster has {nodes} nodes" in note.text for note in notes)


def test_numbers_ignore_nodes_without_ordinary_pods(world: FakeFederation) -> None:
    world.federation = described(servers=0, gateways=0)
    add_nodes(world, "aks", 4, spec={"taints": [{"key": "gpu", "effect": "NoSchedule"}]})
    assert {(dc.servers, dc.gateways) for dc in resolve(world).datacenters} == {(1, 1)}


def test_numbers_count_tolerated_nodes(world: FakeFederation) -> None:
    world.federation = described(servers=0, gateways=0, values={"server": {"tolerations": "- operator: Exists"}})
    add_nodes(world, "aks", 4, spec={"taints": [{"key": "pool", "effect": "NoSchedule"}]})
    assert [(dc.servers, dc.gateways) for dc in resolve(world).datacenters] == [(3, 1), (1, 1)]


def test_autoscaled_cluster_gets_several_servers(world: FakeFederation) -> None:
    world.federation = described(servers=0, gateways=0)
    world.clusters["eks"].groups.add("karpenter.sh")
    assert [(dc.servers, dc.gateways) for dc in resolve(world).datacenters] == [(1, 1), (3, 2)]


def test_chosen_numbers_stay(world: FakeFederation) -> None:
    """More nodes don't change the numbers of servers and gateways in an existing datacenter.

    Numbers that the user has chosen are never replaced with defaults.
    """
    add_nodes(world, "aks", 4)
    world.federation = described(servers=1, gateways=0)
    assert [(dc.servers, dc.gateways) for dc in resolve(world).datacenters] == [(1, 2), (1, 1)]
    world.events.clear()
    world.federation = described(servers=1, gateways=1)
    assert {(dc.servers, dc.gateways) for dc in resolve(world).datacenters} == {(1, 1)}
    assert world.events == []
