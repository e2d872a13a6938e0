"""Test the detection of features such as EKS Auto Mode, and what depends on it."""

from __future__ import annotations

import json
import shlex
from dataclasses import replace

import pytest

from base.platforms import features, nodes
from fakes.federation import FakeFederation, described
from fakes.kube import FakeCluster
from meshkit.base.errors import MeshkitError
from meshkit.base.events import Note
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation.cluster_features import read_features
from meshkit.mesh.federation.desired import default_settings
from meshkit.mesh.federation.steps import gateway_step, preflight_step, trust_step

SERVICE = Ref("Service", "meshkit-mesh-gateway", "consul")
AWS = "service.beta.kubernetes.io/aws-load-balancer"


@pytest.fixture
def eks(world: FakeFederation) -> FakeCluster:
    """Return an EKS cluster with one node."""
    cluster = world.clusters["eks"]
    cluster.put({"kind": "Node", **nodes.EKS, "metadata": {**nodes.EKS["metadata"], "name": "eks-node"}})
    return cluster


def resolve(world: FakeFederation, **options: object) -> Datacenter:
    """Change the options of eks, resolve the defaults and return the datacenter."""
    aks, eks = world.federation.datacenters
    world.federation = replace(world.federation, datacenters=(aks, replace(eks, **options)))
    world.federation = default_settings.resolve_defaults(world.context()).federation
    return world.federation.datacenters[1]


@pytest.mark.parametrize("key", features.KEYS)
def test_features_are_detected(eks: FakeCluster, key: str) -> None:
    assert read_features(eks) == set()
    features.add(eks, key)
    assert read_features(eks) == {key}


@pytest.mark.parametrize(
    "group",
    [
        pytest.param("eks.amazonaws.com", id="node monitoring agent"),
        pytest.param("auto.gke.io", id="GKE Standard"),
        pytest.param("elbv2.k8s.aws", id="CRDs of an uninstalled controller"),
    ],
)
def test_api_group_alone_changes_no_default(world: FakeFederation, eks: FakeCluster, group: str) -> None:
    eks.groups.add(group)
    world.federation = described(servers=0, gateways=0)
    found = resolve(world)
    assert (found.load_balancer, found.servers, found.gateways) == ("aws-cloud-provider", 1, 1)


def test_autopilot_without_nodes_is_detected(eks: FakeCluster) -> None:
    eks.groups.add("auto.gke.io")
    eks.remove(Ref("Node", "eks-node"))
    assert read_features(eks) == {"gke-autopilot"}


def test_auto_mode_is_detected_by_nodes_without_permission_for_crds(eks: FakeCluster) -> None:
    features.add(eks, "eks-auto-mode")
    eks.faults.forbid("get", "customresourcedefinitions")
    assert read_features(eks) == set()
    eks.put({"kind": "Node", "metadata": {"name": "i-1", "labels": {"eks.amazonaws.com/compute-type": "auto"}}})
    assert read_features(eks) == {"eks-auto-mode"}


def test_controller_is_assumed_without_permission_for_deployments(eks: FakeCluster) -> None:
    eks.groups.add("elbv2.k8s.aws")
    eks.faults.forbid("list", "deployments")
    assert read_features(eks) == {"aws-controller"}


def test_only_new_services_get_class_of_auto_mode(world: FakeFederation, eks: FakeCluster) -> None:
    features.add(eks, "eks-auto-mode")
    assert resolve(world).load_balancer == "aws-auto-mode"
    trust_step.act(world.context())
    gateway_step.act(world.context())
    found = eks.find(SERVICE)
    assert found
    assert found["spec"].pop("loadBalancerClass") == "eks.amazonaws.com/nlb"
    eks.put(found)
    assert gateway_step.plan(world.context()) == ()


def test_wrongly_stored_auto_mode_is_corrected(world: FakeFederation, eks: FakeCluster) -> None:
    """The existing Service stays as it is, and the next Service suits the built-in provider."""
    eks.groups.add("eks.amazonaws.com")
    aks, wrong = world.federation.datacenters
    wrong = replace(wrong, platform="eks", load_balancer="aws-auto-mode")
    world.federation = replace(world.federation, datacenters=(aks, wrong))
    trust_step.act(world.context())
    gateway_step.act(world.context())
    before = eks.find(SERVICE)
    assert before
    del before["spec"]["loadBalancerClass"]
    eks.put(before)

    assert resolve(world, gateway_port=8443).load_balancer == "aws-cloud-provider"
    assert any(isinstance(event, Note) and "aws-auto-mode" in event.text for event in world.events)
    gateway_step.act(world.context())
    kept = eks.find(SERVICE)
    assert kept
    assert kept["metadata"]["annotations"] == before["metadata"]["annotations"]

    resolve(world, gateway_internal=True)
    gateway_step.act(world.context())
    internal = eks.find(SERVICE)
    assert internal
    assert internal["metadata"]["annotations"][f"{AWS}-internal"] == "true"
    assert "loadBalancerClass" not in internal["spec"]


def test_stored_load_balancer_stays_while_its_controller_exists(world: FakeFederation, eks: FakeCluster) -> None:
    features.add(eks, "eks-auto-mode")
    resolve(world)
    features.add(eks, "aws-controller")
    assert resolve(world).load_balancer == "aws-auto-mode"


def test_auto_mode_gets_command_for_its_storage_class(world: FakeFederation, eks: FakeCluster) -> None:
    features.add(eks, "eks-auto-mode")
    for found in eks.every("StorageClass"):
        eks.remove(Ref("StorageClass", found["metadata"]["name"]))
    resolve(world)
    with pytest.raises(MeshkitError, match="no default StorageClass") as raised:
        preflight_step.plan(world.context())

    manifest, *command = shlex.split(raised.value.hint.partition(": echo ")[2])
    assert command == ["|", "kubectl", "--context", "eks", "create", "-f", "-"]
    assert eks.create(json.loads(manifest))["provisioner"] == "ebs.csi.eks.amazonaws.com"
    assert {change.action for change in preflight_step.plan(world.context())} == {"verify"}
