"""Test that access to a federation widens only by a choice that the plan lists and the user confirms."""

import json
from dataclasses import replace

import pytest

from base.platforms import nodes
from fakes.federation import described
from fakes.installations import CHART, Made, install, values
from fakes.wan import MANAGEMENT
from meshkit import Fleet
from meshkit.api import widenings
from meshkit.base.errors import MeshkitError
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation.charts.official import chart_versions

GATEWAY = Ref("Service", "meshkit-mesh-gateway", "consul")
INTERNAL = "service.beta.kubernetes.io/azure-load-balancer-internal"
PRIVATE = "10.0.0.0/8"
RESTRICTED = {"gatewayInternal": True, "gatewaySourceRanges": [PRIVATE], "gatewayAnnotations": {"a.example/acl": "1"}}


@pytest.fixture
def apply(meshkit, world, tmp_path):
    """Return a function that applies a mesh.yaml to clusters in Azure."""
    world.add_cluster("gke")
    for name, cluster in world.clusters.items():
        cluster.put({"kind": "Node", **nodes.AKS, "metadata": nodes.AKS["metadata"] | {"name": f"{name}-node"}})

    def call(*options, names=("aks", "eks"), code=0, **keys):
        content = {"chart": "light", "datacenters": {name: {"context": name} for name in names}, **keys}
        (tmp_path / "mesh.yaml").write_text(json.dumps(content))
        result = meshkit("federate", "-f", str(tmp_path / "mesh.yaml"), *options)
        assert result.code == code, result.err
        return result

    return call


def read_restrictions(world, name):
    service = world.clusters[name].find(GATEWAY)
    return INTERNAL in service["metadata"].get("annotations", {}), service["spec"].get("loadBalancerSourceRanges")


def test_missing_keys_keep_their_values(apply, world, meshkit, tmp_path):
    apply(**RESTRICTED, gatewayPort=8443)
    before = world.clusters["eks"].find(GATEWAY)
    assert "nothing to change" in apply("--dry-run").out
    apply()
    assert world.clusters["eks"].find(GATEWAY) == before
    assert INTERNAL in meshkit("render", "-f", str(tmp_path / "mesh.yaml")).out


@pytest.mark.parametrize("with_file", [False, True])
def test_new_cluster_inherits_restrictions(apply, world, meshkit, with_file):
    apply(**RESTRICTED)
    result = apply(names=("aks", "eks", "gke")) if with_file else meshkit("federate", "gke")
    assert result.code == 0, result.err
    assert "gke: the gateway's load balancer will be internal, and admit 10.0.0.0/8" in result.err
    assert read_restrictions(world, "gke") == (True, [PRIVATE])


def test_new_cluster_asks_if_only_some_gateways_are_internal(apply, world, meshkit):
    apply()
    assert meshkit("federate", "eks", "--internal-gateways").code == 0
    refused = meshkit("federate", "gke")
    assert (refused.code, world.clusters["gke"].find(GATEWAY)) == (2, None)
    assert "gke: create the gateway's load balancer (public, unlike in eks)" in refused.err


def test_file_for_other_clusters_does_not_join_them(apply, world, meshkit, tmp_path):
    apply()
    world.add_cluster("oke")
    before = world.state.identity()
    assert "has none of its datacenters: aks, eks" in apply("--yes", names=("gke", "oke"), code=2).err
    same_names = {"datacenters": {"aks": {"context": "gke"}, "eks": {"context": "oke"}}}
    (tmp_path / "mesh.yaml").write_text(json.dumps(same_names))
    result = meshkit("federate", "-f", str(tmp_path / "mesh.yaml"), "--yes")
    assert result.code == 2, result.err
    assert "aks: federation mesh runs this datacenter in context aks, and gke is another cluster" in result.err
    assert (world.state.identity(), world.clusters["gke"].find(GATEWAY)) == (before, None)


def test_widening_is_planned_and_needs_confirmation(apply, world, tmp_path):
    apply(**RESTRICTED)
    public = {"gatewayInternal": False, "gatewaySourceRanges": []}
    for plan in (apply("--dry-run", **public).out, apply(code=2, **public).err):
        assert "widens access:\n  ~ aks: update the gateway's load balancer (public instead of internal)" in plan
        assert "gatewaySourceRanges admits all addresses" in plan
    with pytest.raises(MeshkitError):
        Fleet(confirm=lambda _: False).federate(file=tmp_path / "mesh.yaml")
    assert read_restrictions(world, "aks") == (True, [PRIVATE])
    assert world.state.identity().federation.primary.gateway_internal
    apply("--yes", **public)
    assert read_restrictions(world, "aks") == (False, None)


def test_load_balancer_of_adoption_has_restrictions_of_existing_one(meshkit, world):
    theirs = Made()
    service = {
        "annotations": f'{INTERNAL}: "true"\nteam: mesh',
        "additionalSpec": "loadBalancerSourceRanges: [10.0.0.0/8]",
    }
    for name, gateway in (("aks", {"enabled": True, "service": service}), ("eks", {"enabled": True})):
        given = values(name, meshGateway=gateway)
        install(world.clusters[name], world.wan.helms[name], theirs, given, with_key=name == "aks")
        world.wan.store(name).tokens[theirs.bootstrap.reveal()] = {
            "AccessorID": name,
            "Policies": [{"Name": MANAGEMENT}],
        }
        world.wan.helms[name].repository[chart_versions.DEFAULT] = CHART
    result = meshkit("federate", "--adopt", "aks", "eks", "--yes")
    assert result.code == 0, result.err
    assert "eks: the mesh gateways also get a public load balancer" in result.out + result.err
    found = world.clusters["aks"].find(GATEWAY)
    assert found["metadata"]["annotations"][INTERNAL] == "true"
    assert found["spec"]["loadBalancerSourceRanges"] == ["10.0.0.0/8"]


@pytest.mark.parametrize(
    ("field", "old", "new", "is_wider"),
    [
        ("gateway_internal", False, True, False),
        ("gateway_source_ranges", (), (PRIVATE,), False),
        ("gateway_source_ranges", (PRIVATE,), ("10.1.0.0/16",), False),
        ("gateway_source_ranges", ("10.1.0.0/16",), (PRIVATE,), True),
        ("gateway_source_ranges", (PRIVATE,), (PRIVATE, "::/0"), True),
        ("gateway_annotations", {}, {"acl": "1"}, False),
        ("gateway_annotations", {"acl": "1"}, {"acl": "2"}, True),
        ("gateway_annotations", {"acl": "1"}, {}, True),
        ("export_namespaces", (), ("shop",), False),
        ("export_namespaces", (), ("kube-system",), True),
        ("export_namespaces", ("team-*",), ("team-a", "team-b*"), False),
        ("export_namespaces", ("team-*",), ("*",), True),
        ("export_endpoints", {"shop": [PRIVATE]}, {}, False),
        ("export_endpoints", {"shop": [PRIVATE]}, {"web": [PRIVATE]}, True),
        ("values", {}, {"networkPolicies": {"enabled": False}}, True),
        ("values", {"networkPolicies": {"enabled": False}}, {}, False),
        ("probe", {"networkPolicies": {"enabled": True}}, {"networkPolicies": {"enabled": False}}, True),
    ],
)
def test_only_changes_that_may_admit_more_are_widenings(field, old, new, is_wider):
    federation = replace(described(("aks", "eks")), service_exports=True)
    before, after = (
        replace(federation, datacenters=tuple(replace(dc, **{field: value}) for dc in federation.datacenters))
        for value in (old, new)
    )
    assert bool(widenings.find_in_federation(before, after)) == is_wider
