"""Test the step that creates the gateways' load balancers."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from fakes.federation import FakeFederation, officially
from fakes.kube import FakeCluster, LoadBalancers
from meshkit.base.errors import CombinedError, DeadlineError
from meshkit.base.events import Note, Progress
from meshkit.base.kubernetes import MANAGED
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.mesh.federation import mesh_manifests, runner
from meshkit.mesh.federation.install import mesh_releases
from meshkit.mesh.federation.steps import gateway_step, trust_step
from meshkit.mesh.federation.steps.gateway_step import AUTO_MODE, CONTROLLER, GATE_LABELS, POD_WEBHOOK, WEBHOOKS

NLB = "a1b2.elb.eu-west-1.amazonaws.com"
SERVICE = Ref("Service", "meshkit-mesh-gateway", "consul")


@pytest.fixture
def world() -> FakeFederation:
    """Return two clusters with their namespaces."""
    made = FakeFederation()
    trust_step.act(made.context())
    return made


def test_act_waits_for_addresses(world: FakeFederation) -> None:
    assert [(c.action, c.datacenter) for c in gateway_step.plan(world.context())] == [
        ("create", "aks"),
        ("create", "eks"),
    ]
    gateway_step.act(world.context())
    assert mesh_releases.get_gateway_addresses(world.context()) == {"aks": "203.0.113.1", "eks": "203.0.113.2"}
    assert gateway_step.plan(world.context()) == ()


def test_act_waits_until_host_name_resolves(world: FakeFederation) -> None:
    change(world, "eks", load_balancer="aws-controller")
    world.clusters["eks"].load_balancers = LoadBalancers("", hostname=NLB, polls=3)
    world.clock.at(5, lambda: world.names.update({NLB: ["198.51.100.7", "198.51.100.8"]}))
    gateway_step.act(world.context())
    assert world.clock.slept_s >= 5
    assert Progress("gateways", "load balancer has no hostname yet", "eks") in world.events
    assert Progress("gateways", f"load balancer's host name {NLB} does not resolve yet", "eks") in world.events
    addresses = mesh_releases.get_gateway_addresses(world.context())
    assert addresses
    assert addresses["eks"] == NLB


def test_unresolvable_host_name_is_in_error(world: FakeFederation) -> None:
    world.clusters["eks"].load_balancers = LoadBalancers("", hostname=NLB)
    with pytest.raises(
        DeadlineError, match=f"eks: timed out after 60 s: load balancer's host name {NLB} does not resolve"
    ):
        gateway_step.act(world.context(timeout_s=60))


def test_progress_reports_missing_address(world: FakeFederation) -> None:
    world.clusters["eks"].load_balancers = LoadBalancers("203.0.113.9", polls=5)
    gateway_step.act(world.context())
    assert Progress("gateways", "load balancer has no address yet", "eks") in world.events


def test_missing_address_is_an_error_with_hints(world: FakeFederation) -> None:
    world.clusters["eks"].load_balancers = LoadBalancers("")
    with pytest.raises(DeadlineError, match=r"^eks: timed out after 60 s: load balancer has no address yet$") as raised:
        gateway_step.act(world.context(timeout_s=60))
    assert "kubectl --context eks -n consul describe service meshkit-mesh-gateway" in raised.value.hint
    assert "MetalLB" in raised.value.hint
    assert "datacenters.eks.gatewayAddress" in raised.value.hint
    assert 60 <= world.clock.slept_s < 70


def test_timeout_allows_slow_load_balancer(world: FakeFederation) -> None:
    world.clusters["eks"].load_balancers = LoadBalancers("", hostname=NLB, polls=400)
    world.clock.at(1500, lambda: world.names.update({NLB: ["198.51.100.7"]}))
    gateway_step.act(world.context(timeout_s=3600))
    assert world.clock.slept_s >= 1500


def test_hint_for_missing_address_names_controller(world: FakeFederation) -> None:
    change(world, "eks", load_balancer="aws-controller")
    world.clusters["eks"].load_balancers = LoadBalancers("")
    with pytest.raises(DeadlineError) as raised:
        gateway_step.act(world.context(timeout_s=1))
    assert raised.value.hint.startswith("check that the AWS Load Balancer Controller is running")


def test_missing_addresses_do_not_stop_other_clusters(world: FakeFederation) -> None:
    world.add_cluster("gke")
    world.grow(("aks", "eks", "gke"))
    trust_step.act(world.context())
    for name in ("aks", "gke"):
        world.clusters[name].load_balancers = LoadBalancers("")
    with pytest.raises(CombinedError, match="2 of 3 datacenters failed") as raised:
        gateway_step.act(world.context())
    assert [error.message.partition(":")[0] for error in raised.value.errors] == ["aks", "gke"]
    found = world.clusters["eks"].find(SERVICE)
    assert found
    assert found["status"]["loadBalancer"]["ingress"]


def test_plan_waits_for_lost_address(world: FakeFederation) -> None:
    gateway_step.act(world.context())
    found = world.clusters["eks"].find(SERVICE)
    assert found
    world.clusters["eks"].put(found | {"status": {"loadBalancer": {}}})
    world.clusters["eks"].load_balancers = LoadBalancers("203.0.113.77", polls=3)
    (change,) = gateway_step.plan(world.context())
    assert (change.action, change.what, change.datacenter) == ("await", "address of the mesh gateway", "eks")


def test_changed_port_keeps_service_and_address(world: FakeFederation) -> None:
    gateway_step.act(world.context())
    before = world.clusters["eks"].find(SERVICE)
    datacenters = tuple(replace(dc, gateway_port=8443) for dc in world.federation.datacenters)
    world.federation = replace(world.federation, datacenters=datacenters)
    changes = gateway_step.plan(world.context())
    assert [(c.action, c.what) for c in changes] == [("update", "Service meshkit-mesh-gateway, port 8443")] * 2
    gateway_step.act(world.context())
    after = world.clusters["eks"].find(SERVICE)
    assert before
    assert after
    assert after["spec"]["ports"][0]["port"] == 8443
    assert after["metadata"]["uid"] == before["metadata"]["uid"]
    assert after["status"] == before["status"]


def test_fields_from_cloud_are_ignored(world: FakeFederation) -> None:
    gateway_step.act(world.context())
    found = world.clusters["eks"].find(SERVICE)
    assert found
    found["spec"]["ports"][0]["nodePort"] = 31234
    found["metadata"]["annotations"] = {"cloud/id": "7"}
    world.clusters["eks"].put(found)
    assert gateway_step.plan(world.context()) == ()


def add_event(cluster: FakeCluster, name: str, at: str, message: str, kind: str = "Service") -> None:
    involved = {"kind": kind, "name": SERVICE.name, "namespace": "consul"}
    meta = {"name": name, "namespace": "consul"}
    said = {"reason": "SyncLoadBalancerFailed", "message": message, "lastTimestamp": at}
    cluster.put({"kind": "Event", "metadata": meta, "involvedObject": involved, **said})


def test_error_contains_latest_events_of_service(world: FakeFederation) -> None:
    eks = world.clusters["eks"]
    eks.load_balancers = LoadBalancers("")
    add_event(eks, "b", "2026-01-01T12:00:02Z", "Error syncing load balancer:\n  quota of\tNLBs exceeded")
    add_event(eks, "a", "2026-01-01T12:00:01Z", "Ensuring load balancer")
    add_event(eks, "c", "2026-01-01T12:00:03Z", "of something else", kind="Pod")
    with pytest.raises(DeadlineError) as raised:
        gateway_step.act(world.context(timeout_s=1))
    assert raised.value.detail.splitlines() == [
        "event SyncLoadBalancerFailed: Ensuring load balancer",
        "event SyncLoadBalancerFailed: Error syncing load balancer: quota of NLBs exceeded",
    ]


def test_missing_permission_for_events_is_ignored(world: FakeFederation) -> None:
    world.clusters["eks"].load_balancers = LoadBalancers("")
    world.clusters["eks"].faults.forbid("list", "events")
    with pytest.raises(DeadlineError, match="no address yet"):
        gateway_step.act(world.context(timeout_s=1))


def change(world: FakeFederation, name: str, **options: Any) -> None:
    """Change the desired state of one datacenter."""
    datacenters = (replace(dc, **options) if dc.name == name else dc for dc in world.federation.datacenters)
    world.federation = replace(world.federation, datacenters=tuple(datacenters))


def get_service(world: FakeFederation, name: str) -> Manifest:
    found = world.clusters[name].find(SERVICE)
    assert found
    return found


def test_address_from_user_needs_no_load_balancer(world: FakeFederation) -> None:
    world.clusters["eks"].load_balancers = LoadBalancers("")
    change(world, "eks", gateway_address="192.0.2.10")
    gateway_step.act(world.context())
    assert mesh_releases.get_gateway_addresses(world.context()) == {"aks": "203.0.113.1", "eks": "192.0.2.10"}
    assert gateway_step.plan(world.context()) == ()


def test_unresolvable_name_from_user_is_only_noted(world: FakeFederation) -> None:
    change(world, "eks", gateway_address="mesh.corp.example")
    gateway_step.act(world.context())
    said = Note("mesh.corp.example does not resolve on this machine, but must resolve in the clusters", "eks")
    assert said in world.events


def test_new_service_has_annotations_of_platform(world: FakeFederation) -> None:
    change(world, "eks", platform="eks", load_balancer="aws-controller")
    gateway_step.act(world.context())
    made = get_service(world, "eks")["metadata"]["annotations"]
    prefix = "service.beta.kubernetes.io/aws-load-balancer"
    assert made == {
        f"{prefix}-type": "external",
        f"{prefix}-nlb-target-type": "ip",
        f"{prefix}-attributes": "load_balancing.cross_zone.enabled=true",
        f"{prefix}-scheme": "internet-facing",
    }
    assert gateway_step.plan(world.context()) == ()


def test_existing_namespace_gets_readiness_gates(world: FakeFederation) -> None:
    gateway_step.act(world.context())
    change(world, "eks", load_balancer="aws-auto-mode")
    assert [c.what for c in gateway_step.plan(world.context())] == ["namespace consul"]
    gateway_step.act(world.context())
    assert gateway_step.plan(world.context()) == ()


def test_existing_service_keeps_its_annotations(world: FakeFederation) -> None:
    # New annotations could make the cloud replace the load balancer, which would change its address.
    gateway_step.act(world.context())
    change(world, "eks", platform="eks", load_balancer="aws-controller")
    change(world, "aks", gateway_port=8443)
    kept = get_service(world, "aks")
    kept["metadata"]["annotations"] = {"service.beta.kubernetes.io/aws-load-balancer-type": "nlb"}
    world.clusters["aks"].put(kept)
    change(world, "aks", load_balancer="aws-controller")
    gateway_step.act(world.context())
    assert "annotations" not in get_service(world, "eks")["metadata"]
    assert get_service(world, "aks")["metadata"]["annotations"] == kept["metadata"]["annotations"]


@pytest.mark.parametrize(
    ("balancer", "key", "value"),
    [
        ("aws-controller", "service.beta.kubernetes.io/aws-load-balancer-scheme", "internal"),
        ("aws-auto-mode", "service.beta.kubernetes.io/aws-load-balancer-scheme", "internal"),
        ("aws-cloud-provider", "service.beta.kubernetes.io/aws-load-balancer-internal", "true"),
        ("azure", "service.beta.kubernetes.io/azure-load-balancer-internal", "true"),
        ("gcp", "networking.gke.io/load-balancer-type", "Internal"),
    ],
)
def test_internal_load_balancer_has_annotation_of_platform(
    world: FakeFederation, balancer: str, key: str, value: str
) -> None:
    change(world, "eks", load_balancer=balancer, gateway_internal=True)
    gateway_step.act(world.context())
    assert get_service(world, "eks")["metadata"]["annotations"][key] == value
    assert gateway_step.plan(world.context()) == ()


def test_service_is_replaced_when_load_balancer_becomes_internal(world: FakeFederation) -> None:
    change(world, "eks", load_balancer="azure")
    gateway_step.act(world.context())
    before = get_service(world, "eks")
    for internal, address in ((True, "10.1.0.4"), (False, "203.0.113.40")):
        change(world, "eks", gateway_internal=internal)
        world.clusters["eks"].load_balancers = LoadBalancers(address, polls=2)
        (found,) = gateway_step.plan(world.context())
        assert (found.action, found.datacenter) == ("replace", "eks")
        assert "another address" in found.why
        gateway_step.act(world.context())
        after = get_service(world, "eks")
        assert after["metadata"]["uid"] != before["metadata"]["uid"]
        assert mesh_releases.get_gateway_addresses(world.context()) == {"aks": "203.0.113.1", "eks": address}
        before = after


def test_act_waits_for_deletion_of_old_load_balancer(world: FakeFederation) -> None:
    change(world, "eks", load_balancer="azure")
    gateway_step.act(world.context())
    held = get_service(world, "eks")
    held["metadata"]["finalizers"] = ["service.kubernetes.io/load-balancer-cleanup"]
    world.clusters["eks"].put(held)
    change(world, "eks", gateway_internal=True)
    with pytest.raises(DeadlineError, match="load balancer not deleted yet"):
        gateway_step.act(world.context(timeout_s=5))


def test_source_ranges_can_be_changed_and_removed(world: FakeFederation) -> None:
    uid = None
    for ranges in (("203.0.113.0/24",), ("198.51.100.0/24", "2001:db8::/32"), ()):
        change(world, "eks", gateway_source_ranges=ranges)
        gateway_step.act(world.context())
        found = get_service(world, "eks")
        assert tuple(found["spec"].get("loadBalancerSourceRanges", ())) == ranges
        assert uid in (None, found["metadata"]["uid"])
        uid = found["metadata"]["uid"]
        assert gateway_step.plan(world.context()) == ()


def test_annotations_from_user_can_be_added_and_removed(world: FakeFederation) -> None:
    subnet = "service.beta.kubernetes.io/azure-load-balancer-internal-subnet"
    change(world, "eks", load_balancer="azure", gateway_internal=True, gateway_annotations={subnet: "gateways"})
    gateway_step.act(world.context())
    assert get_service(world, "eks")["metadata"]["annotations"][subnet] == "gateways"
    change(world, "eks", gateway_annotations={})
    assert [c.action for c in gateway_step.plan(world.context())] == ["update"]
    gateway_step.act(world.context())
    assert subnet not in get_service(world, "eks")["metadata"]["annotations"]
    assert gateway_step.plan(world.context()) == ()


def test_damaged_options_annotation_is_repaired(world: FakeFederation) -> None:
    gateway_step.act(world.context())
    found = get_service(world, "eks")
    found["metadata"]["annotations"] = {"meshkit.dev/gateway": "[1"}
    world.clusters["eks"].put(found)
    assert [c.action for c in gateway_step.plan(world.context())] == ["update"]


def test_official_gateways_get_traffic_before_they_are_ready(world: FakeFederation) -> None:
    world.federation = officially(world.federation)
    gateway_step.act(world.context())
    assert [is_early(world, name) for name in ("aks", "eks")] == [True, True]
    assert gateway_step.plan(world.context()) == ()


def test_only_ready_gateways_get_traffic_after_run(world: FakeFederation) -> None:
    world.federation = officially(world.federation)
    runner.run(world.context())
    assert [is_early(world, name) for name in ("aks", "eks")] == [False, False]
    assert gateway_step.plan(world.context()) == ()


def test_plan_corrects_service_of_interrupted_run(world: FakeFederation) -> None:
    world.federation = officially(world.federation)
    runner.run(world.context())
    found = world.clusters["eks"].find(SERVICE)
    assert found
    world.clusters["eks"].apply(
        mesh_manifests.create_gateway_service(world.federation.datacenters[1], found, early=True)
    )
    assert [(c.action, c.datacenter) for c in gateway_step.plan(world.context())] == [("update", "eks")]
    gateway_step.act(world.context())
    assert not is_early(world, "eks")


def test_light_gateways_get_no_traffic_before_they_are_ready(world: FakeFederation) -> None:
    gateway_step.act(world.context())
    assert not is_early(world, "aks")


def is_early(world: FakeFederation, name: str) -> bool:
    """Return whether a Service sends traffic to gateways that are not ready."""
    found = world.clusters[name].find(SERVICE)
    assert found
    return bool(found["spec"].get("publishNotReadyAddresses"))


NAMESPACE = Ref("Namespace", "consul")


def enable(world: FakeFederation, balancer: str, policy: str, labels: dict[str, str]) -> dict[str, str]:
    """Enable readiness gates in a namespace with these labels, and return its labels."""
    cluster, datacenter = world.clusters["eks"], replace(world.federation.datacenters[1], load_balancer=balancer)
    cluster.put({"kind": NAMESPACE.kind, "metadata": {"name": NAMESPACE.name, "labels": labels}})
    if policy:
        webhooks = [{"name": POD_WEBHOOK, "failurePolicy": policy}]
        cluster.put({"kind": WEBHOOKS.kind, "metadata": {"name": WEBHOOKS.name}, "webhooks": webhooks})
    gateway_step.enable_readiness_gates(world.context(), datacenter)
    assert gateway_step.find_gate_change(world.context(), datacenter) is None
    return dict((cluster.find(NAMESPACE) or {})["metadata"]["labels"])


@pytest.mark.parametrize(
    ("balancer", "policy", "label"),
    [
        (CONTROLLER, "Ignore", "elbv2.k8s.aws/pod-readiness-gate-inject"),
        (AUTO_MODE, "", "eks.amazonaws.com/pod-readiness-gate-inject"),
    ],
)
def test_namespace_gets_label_of_its_controller(world: FakeFederation, balancer: str, policy: str, label: str) -> None:
    assert enable(world, balancer, policy, MANAGED) == MANAGED | {label: "enabled"}


@pytest.mark.parametrize(
    ("balancer", "policy", "labels"),
    [
        pytest.param(CONTROLLER, "Fail", MANAGED, id="webhook can block pods"),
        pytest.param(CONTROLLER, "", MANAGED, id="unknown webhook"),
        pytest.param(AUTO_MODE, "", {"team": "a"}, id="namespace of the user"),
        pytest.param(AUTO_MODE, "", MANAGED | {GATE_LABELS[AUTO_MODE]: "disabled"}, id="disabled by the user"),
        pytest.param("aws-cloud-provider", "Ignore", MANAGED, id="nodes as targets"),
    ],
)
def test_namespace_stays_unchanged(world: FakeFederation, balancer: str, policy: str, labels: dict[str, str]) -> None:
    assert enable(world, balancer, policy, labels) == labels
