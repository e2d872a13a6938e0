"""Test the requirements for a cluster's nodes, platform and load balancer."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import yaml

from base.platforms import features, nodes
from fakes.federation import FakeFederation
from meshkit.base.errors import MeshkitError
from meshkit.base.events import Note
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.mesh.consul.pod_placement import Placement
from meshkit.mesh.federation.charts.light_chart import LIGHT
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.desired import default_settings
from meshkit.mesh.federation.preflight import cluster_facts, cluster_requirements, node_capacity
from meshkit.mesh.federation.preflight.cluster_facts import ClusterFacts
from meshkit.mesh.federation.steps import preflight_step

CHARTS = Path(__file__).parents[4] / "charts"
OPENSHIFT = ("security.openshift.io", "config.openshift.io")


def set_nodes(world: FakeFederation, cluster: str, *manifests: Manifest, groups: tuple[str, ...] = ()) -> None:
    """Replace the nodes of a cluster."""
    world.clusters[cluster].remove(cluster_facts.Ref("Node", f"{cluster}-node"))
    for place, manifest in enumerate(manifests):
        meta = manifest["metadata"] | {"name": f"node-{place}"}
        world.clusters[cluster].put({"kind": "Node", **manifest, "metadata": meta})
    world.clusters[cluster].groups.update(groups)


def create_context(world: FakeFederation, **options: Any) -> Context:
    """Return a context with resolved defaults.

    The option ``chart`` applies to the federation, and all other options apply to each datacenter.
    """
    chart = options.pop("chart", "hashicorp")
    datacenters = tuple(replace(dc, **options) for dc in world.federation.datacenters)
    world.federation = replace(world.federation, chart=chart, datacenters=datacenters)
    return default_settings.resolve_defaults(world.context())


def observe(context: Context) -> dict[str, ClusterFacts]:
    return {
        dc.name: cluster_facts.observe(context.kube[dc.name], dc, context.clock)
        for dc in context.federation.datacenters
    }


def find_problems(context: Context) -> list[str]:
    """Return the messages of all problems, and check that each has a hint."""
    found = list(cluster_requirements.find_problems(context.federation, observe(context)))
    assert all(problem.hint for problem in found)
    return [problem.message for problem in found]


def create_notes(context: Context) -> list[str]:
    return [
        f"{note.scope}: {note.text}" for note in cluster_requirements.create_notes(context.federation, observe(context))
    ]


def test_preflight_reports_problems_and_notes(world: FakeFederation) -> None:
    set_nodes(world, "aks", nodes.node("", cpu="2", memory="1Gi"))
    context = create_context(world, chart="light", servers=3)
    assert preflight_step.check_clusters(context, has_consul=False) == ()
    assert any(isinstance(event, Note) and "of all nodes" in event.text for event in world.events)
    set_nodes(world, "eks")
    with pytest.raises(MeshkitError, match="eks: the cluster has no node that accepts ordinary pods"):
        preflight_step.plan(context)


@pytest.mark.parametrize("chart", ["light", "hashicorp"])
@pytest.mark.parametrize("node", [nodes.AKS, nodes.EKS, nodes.GKE, nodes.LAB], ids=["AKS", "EKS", "GKE", "lab"])
def test_usual_nodes_are_large_enough(world: FakeFederation, node: Manifest, chart: str) -> None:
    set_nodes(world, "eks", node, node, node)
    set_nodes(world, "aks", nodes.AKS, nodes.AKS, nodes.AKS)
    context = create_context(world, servers=3, gateways=2, chart=chart)
    assert find_problems(context) == []
    assert create_notes(context) == []


def test_small_node_is_a_problem(world: FakeFederation) -> None:
    set_nodes(
        world, "eks", nodes.node("aws:///eu-west-1a/i-1", cpu="900m", memory="150Mi", **nodes.EKS["metadata"]["labels"])
    )
    found = find_problems(create_context(world))
    assert found[0] == "eks: no node is large enough for a server pod, which requests 0.1 CPU and 0.2 GiB"
    assert {line.partition("enough for a ")[2].partition(" pod,")[0] for line in found} == {
        "server",
        "connectInject",
        "probe",
    }


def test_hint_names_only_requests_that_can_be_reduced(world: FakeFederation) -> None:
    set_nodes(world, "eks", nodes.node("", cpu="50m", memory="8Gi"))
    context = create_context(world, chart="light")
    hints = [error.hint for error in cluster_requirements.find_problems(context.federation, observe(context))]
    assert [hint.partition("or request less in ")[2] for hint in hints] == [
        "values.server.resources",
        "values.meshGateway.resources",
        "",
    ]


def test_requests_from_values_are_used(world: FakeFederation) -> None:
    values = {"server": {"resources": {"requests": {"memory": "8Gi", "cpu": "4"}}}}
    set_nodes(world, "eks", nodes.EKS)
    found = find_problems(create_context(world, values=values))
    assert "eks: no node is large enough for a server pod, which requests 4 CPU and 8 GiB" in found


@pytest.mark.parametrize(
    ("spoiled", "count"),
    [
        pytest.param({"spec": {"unschedulable": True}}, 2, id="cordoned"),
        pytest.param({"spec": {"taints": [{"key": "a", "effect": "NoSchedule"}]}}, 2, id="tainted"),
        pytest.param({"spec": {"taints": [{"key": "a", "effect": "PreferNoSchedule"}]}}, 3, id="tainted, but allowed"),
        pytest.param({"metadata": {"labels": {"kubernetes.io/os": "windows"}}}, 2, id="Windows"),
    ],
)
def test_only_nodes_for_ordinary_pods_count(spoiled: Manifest, count: int) -> None:
    odd = {**nodes.EKS, **spoiled}
    odd["metadata"] = {"name": "odd", **spoiled.get("metadata", {})}
    assert len(node_capacity.read_capacity([nodes.EKS, nodes.EKS, odd], ()).find_nodes(Placement())) == count


@pytest.mark.parametrize("values", [{"server": True}, {"server": {"resources": {"requests": 5}}}, {"server": None}])
def test_invalid_requests_are_ignored(world: FakeFederation, values: dict[str, Any]) -> None:
    federation = create_context(world, values=values).federation
    assert node_capacity.list_pod_requests(federation, federation.primary)[0] == node_capacity.PodRequests(
        "server", 1, 0.1, 200 * 2**20, spread=True
    )


def test_missing_nodes_are_a_problem(world: FakeFederation) -> None:
    set_nodes(world, "eks")
    assert find_problems(create_context(world)) == ["eks: the cluster has no node that accepts ordinary pods"]


@pytest.mark.parametrize("key", ["karpenter", "eks-auto-mode", "gke-autopilot"])
def test_autoscaled_clusters_have_no_problem(world: FakeFederation, key: str) -> None:
    set_nodes(world, "eks")
    features.add(world.clusters["eks"], key)
    set_nodes(world, "aks", nodes.AKS, nodes.AKS, nodes.AKS)
    assert find_problems(create_context(world, servers=3)) == []


def test_tainted_nodes_need_tolerations_for_each_part(world: FakeFederation) -> None:
    tainted = nodes.EKS | {"spec": {"taints": [{"key": "pool", "value": "infra", "effect": "NoSchedule"}]}}
    set_nodes(world, "eks", tainted)
    assert find_problems(create_context(world)) == ["eks: the cluster has no node that accepts ordinary pods"]
    part = {"tolerations": "- {key: pool, value: infra}"}
    values = dict.fromkeys(("server", "meshGateway", "connectInject", "webhookCertManager"), part)
    assert find_problems(create_context(world, values=values)) == [
        "eks: the cluster has no node that accepts the pods of values.global.acls, probe"
    ]
    probe = {"tolerations": [{"key": "pool", "operator": "Exists"}]}
    assert find_problems(create_context(world, values=values | {"global": {"acls": part}}, probe=probe)) == []


def test_cluster_autoscaler_may_fill_empty_pool(world: FakeFederation) -> None:
    metadata = {"name": "cluster-autoscaler-status", "namespace": "kube-system"}
    world.clusters["eks"].put({"kind": "ConfigMap", "metadata": metadata})
    context = create_context(world, servers=0, values={"server": {"nodeSelector": "pool: infra"}})
    assert find_problems(context) == ["aks: the cluster has no node that accepts the pods of values.server"]
    assert [dc.servers for dc in context.federation.datacenters] == [1, 1]


def test_only_selected_nodes_count(world: FakeFederation) -> None:
    for name in ("aks", "eks"):
        set_nodes(world, name, nodes.EKS, nodes.EKS, nodes.node("", memory="150Mi", pool="infra"))
    found = find_problems(create_context(world, servers=3, values={"server": {"nodeSelector": "pool: infra"}}))
    assert found[:2] == [
        "aks: no node is large enough for a server pod, which requests 0.1 CPU and 0.2 GiB",
        "aks: 3 servers need 3 nodes, but the cluster has only 1 for them",
    ]


@pytest.mark.parametrize(
    ("addresses", "count"),
    [(["fd00::1"], 1), (["fd00::1", "10.96.0.1"], 1), (["10.96.0.1", "fd00::1"], 0), (["10.96.0.1"], 0)],
)
def test_ipv6_as_first_family_is_a_problem(world: FakeFederation, addresses: list[str], count: int) -> None:
    for name, own in (("kubernetes", addresses), ("web", ["fd00::7"])):
        spec = {"clusterIP": own[0], "clusterIPs": own}
        world.clusters["eks"].put({"kind": "Service", "metadata": {"name": name, "namespace": "default"}, "spec": spec})
    text = "eks: meshkit needs IPv4, but the cluster's only or first address family is IPv6"
    assert find_problems(create_context(world)) == [text] * count


def test_official_servers_need_one_node_each(world: FakeFederation) -> None:
    set_nodes(world, "eks", nodes.EKS, nodes.EKS)
    set_nodes(world, "aks", nodes.AKS)
    assert find_problems(create_context(world, servers=3)) == [
        "aks: 3 servers need 3 nodes, but the cluster has only 1 for them",
        "eks: 3 servers need 3 nodes, but the cluster has only 2 for them",
    ]
    assert find_problems(create_context(world, servers=3, chart="light")) == []
    assert find_problems(create_context(world, servers=3, values={"server": {"affinity": None}})) == []


def test_large_share_of_capacity_is_noted(world: FakeFederation) -> None:
    set_nodes(world, "eks", nodes.node("aws:///eu-west-1a/i-1", cpu="2", memory="1Gi"))
    (said,) = create_notes(create_context(world))
    assert said.startswith("eks: Consul requests 72% of the memory of all nodes, so some pods may stay pending")
    assert said.endswith("t3.medium (2 vCPU, 4 GiB)")


def test_missing_load_balancer_of_kind_is_noted(world: FakeFederation) -> None:
    set_nodes(world, "eks", nodes.KIND)
    said = ["eks: kind has no load balancer, so install one, such as cloud-provider-kind or MetalLB"]
    context = create_context(world)
    assert create_notes(context) == said
    own = tuple(replace(dc, gateway_address="192.0.2.1") for dc in context.federation.datacenters)
    assert create_notes(replace(context, federation=replace(context.federation, datacenters=own))) == []
    ingress = {"loadBalancer": {"ingress": [{"ip": "172.18.0.9"}]}}
    meta = {"name": "web", "namespace": "default"}
    world.clusters["eks"].put(
        {"kind": "Service", "metadata": meta, "spec": {"type": "LoadBalancer"}, "status": ingress}
    )
    assert create_notes(context) == []


def test_used_port_on_k3s_is_noted(world: FakeFederation) -> None:
    set_nodes(world, "eks", nodes.K3S)
    world.clusters["eks"].gitversion = "v1.34.1+k3s1"
    spec = {"type": "LoadBalancer", "ports": [{"port": 80}, {"port": 443}]}
    meta = {"name": "traefik", "namespace": "kube-system"}
    world.clusters["eks"].put({"kind": "Service", "metadata": meta, "spec": spec})
    (said,) = create_notes(create_context(world))
    assert said.startswith("eks: Service kube-system/traefik already uses port 443, which k3s can assign only once")
    assert create_notes(create_context(world, gateway_port=8443)) == []


def test_unknown_internal_load_balancer_is_a_problem(world: FakeFederation) -> None:
    set_nodes(world, "eks", nodes.K3S)
    world.clusters["eks"].gitversion = "v1.34.1+k3s1"
    set_nodes(world, "aks", nodes.AKS)
    asked = create_context(world, gateway_internal=True)
    assert find_problems(asked) == ["eks: meshkit can't create internal load balancers on k3s"]
    assert (
        find_problems(
            create_context(world, gateway_internal=True, gateway_annotations={"metallb.io/address-pool": "a"})
        )
        == []
    )


def test_openshift_needs_permission_for_sccs(world: FakeFederation) -> None:
    set_nodes(world, "eks", nodes.OPENSHIFT_ON_AWS, groups=OPENSHIFT)
    context = create_context(world)
    eks = context.federation.datacenters[1]
    assert eks.platform == "openshift"
    assert find_problems(context) == []
    world.clusters["eks"].faults.forbid("create", "securitycontextconstraints")
    (said,) = find_problems(context)
    assert said.startswith("eks: no permission to create securitycontextconstraints.security.openshift.io, which the")
    (note,) = create_notes(create_context(world, chart="light"))
    assert note.endswith("oc adm policy add-scc-to-group nonroot-v2 system:serviceaccounts:consul")


def test_unreadable_cluster_is_ignored(world: FakeFederation) -> None:
    context = create_context(world)
    refused = ClusterFacts("aks", "", "", 0, refused=(cluster_facts.Permission("list", "nodes"),))
    assert list(cluster_requirements.find_problems(context.federation, {"aks": refused})) == []
    assert list(cluster_requirements.create_notes(context.federation, {"aks": refused})) == []


@pytest.mark.parametrize(
    ("quantity", "number"),
    [("100m", 0.1), ("2", 2), (4, 4), ("1.5Gi", 1.5 * 2**30), ("3900Mi", 3900 * 2**20), ("2M", 2e6), ("x", 0), ("", 0)],
)
def test_parse_quantity(quantity: object, number: float) -> None:
    assert node_capacity.parse_quantity(quantity) == pytest.approx(number)


def test_requests_match_charts_of_meshkit() -> None:
    values = yaml.safe_load((CHARTS / "consul" / "values.yaml").read_text())
    for part, (cpu, memory) in LIGHT.pods.requests.items():
        assert values[part]["resources"]["requests"] == {"cpu": cpu, "memory": memory}
    probe = yaml.safe_load((CHARTS / "mesh-probe" / "values.yaml").read_text())
    asked = [probe["resources"]["requests"]] * 2 + [probe["agent"]["resources"]["requests"]]
    for place, resource in enumerate(("cpu", "memory")):
        total = sum(node_capacity.parse_quantity(each[resource]) for each in asked)
        assert node_capacity.parse_quantity(node_capacity.PROBE[place]) == pytest.approx(total)
        assert node_capacity.KEEPER[place] == probe["keeper"]["resources"]["requests"][resource]


@pytest.mark.parametrize(
    ("options", "types", "is_noted"),
    [
        ({"platform": "gke"}, ["InternalIP"], True),
        ({"platform": "gke"}, ["InternalIP", "ExternalIP"], False),
        ({"platform": "gke", "gateway_internal": True}, ["InternalIP"], False),
        ({"platform": "eks"}, ["InternalIP"], False),
    ],
)
def test_private_nodes_behind_cloud_nat_get_a_note(
    world: FakeFederation, options: dict[str, Any], types: list[str], *, is_noted: bool
) -> None:
    node = world.clusters["aks"].find(cluster_facts.Ref("Node", "aks-node"))
    addresses = [{"type": each, "address": "192.0.2.1"} for each in types]
    set_nodes(world, "aks", node | {"status": node["status"] | {"addresses": addresses}})
    context = create_context(world)
    datacenters = tuple(replace(dc, **options) for dc in context.federation.datacenters)
    notes = cluster_requirements.create_notes(replace(context.federation, datacenters=datacenters), observe(context))
    assert any("--enable-dynamic-port-allocation" in note.text for note in notes) == is_noted


def recommend(world, chart="light", **options):
    context = world.context()
    options = {"platform": "aks", "load_balancer": "azure"} | options
    datacenters = tuple(replace(dc, **options) for dc in context.federation.datacenters)
    seen = {dc.name: cluster_facts.observe(context.kube[dc.name], dc, context.clock) for dc in datacenters}
    federation = replace(context.federation, chart=chart, datacenters=datacenters)
    return [note.text for note in cluster_requirements.recommend_stable_addresses(federation, seen)]


@pytest.mark.parametrize(("chart", "names"), [("light", "aks"), ("hashicorp", "aks, eks")])
def test_one_note_names_the_datacenters_that_need_a_stable_address(world, chart, names):
    (note,) = recommend(world, chart)
    assert f"for {names}, set gatewayAddress to a DNS name" in note


@pytest.mark.parametrize(
    "options",
    [
        {"gateway_address": "mesh.example"},
        {"values": {"meshGateway": {"wanAddress": {"static": "mesh.example"}}}},
        {"gateway_annotations": {"service.beta.kubernetes.io/azure-pip-name": "mesh"}},
        {"gateway_annotations": {"metallb.io/loadBalancerIPs": "192.0.2.1"}},
        {"gateway_annotations": {"kube-vip.io/loadbalancerIPs": "192.0.2.1"}},
        {"platform": "lab"},
    ],
)
def test_stable_address_needs_no_note(world, options):
    assert recommend(world, **options) == []


def test_later_runs_do_not_repeat_the_note(mesh):
    assert recommend(mesh) == []


def test_all_datacenters_need_a_stable_address_without_keepers(world):
    (note,) = recommend(world, "light", probe={"keeper": {"enabled": False}})
    assert "for aks, eks, set gatewayAddress" in note
