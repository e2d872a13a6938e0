"""Test reading a cluster's state, and the permissions that meshkit needs."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

import pytest

from fakes import objects, plans
from fakes.clock import FakeClock
from fakes.faults import KUBECTL_VERBS, Faults
from fakes.federation import FakeFederation
from fakes.kube import FakeCluster
from meshkit.base.errors import MeshkitError
from meshkit.base.model.federation import Datacenter
from meshkit.clusters import own_namespaces
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation import markers, runner
from meshkit.mesh.federation.charts.official.official_chart import OFFICIAL
from meshkit.mesh.federation.preflight import cluster_facts
from meshkit.mesh.federation.preflight.node_capacity import Capacity, NodeCapacity
from meshkit.mesh.federation.removal import teardown
from meshkit.mesh.federation.steps import preflight_step, settings_step

DC = Datacenter("aks", "aks", primary=True)
CONSULS_KINDS = ("ServiceIntentions", "ProxyDefaults", "ServiceDefaults", "ServiceResolvers")
ANYONE_MAY = {("get", "version"), ("get", "apis"), ("create", "selfsubjectaccessreviews")}
LISTED_KINDS = (*own_namespaces.BUILT_IN_KINDS, "CustomResourceDefinition", "Namespace", "PersistentVolume")
FOR_DRY_RUN = ("create", "pods")
"""Without this permission, preflight tests only the workloads."""
FOR_DELETIONS = {
    ("get", "persistentvolumeclaims"),
    ("list", "apiservices"),
    *(("list", objects.resource_of(kind)) for kind in LISTED_KINDS),
}
"""The reads that look for the user's data before a deletion. They are optional."""


@contextmanager
def record_calls(monkeypatch: pytest.MonkeyPatch) -> Iterator[set[tuple[str, str]]]:
    """Collect the verb and resource of each call to a cluster."""
    used: set[tuple[str, str]] = set()
    plain = Faults.check

    def check(self: Faults, method: str = "get", resource: str = "") -> None:
        used.update((verb, resource) for verb in KUBECTL_VERBS.get(method, (method,)))
        plain(self, method, resource)

    with monkeypatch.context() as patched:
        patched.setattr(Faults, "check", check)
        yield used


def test_required_permissions_cover_light_chart(world: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    with record_calls(monkeypatch) as used:
        context = world.context()
        runner.run(context)
        teardown.remove_datacenters(plans.for_removal(context), world.federation.datacenters, lambda _: "")
    asked = {(p.verb, p.resource) for p in cluster_facts.get_required_permissions("consul")}
    assert len(used) > 15
    assert used - ANYONE_MAY - FOR_DELETIONS - asked == {("get", "validatingwebhookconfigurations"), FOR_DRY_RUN}


def test_removal_without_optional_permissions_keeps_only_namespace(world: FakeFederation) -> None:
    cluster = world.clusters["eks"]
    cluster.faults.denied = FOR_DELETIONS - {(p.verb, p.resource) for p in cluster_facts.get_required_permissions("")}
    runner.run(world.context())
    teardown.remove_datacenters(plans.for_removal(world.context()), world.federation.datacenters, lambda _: "")
    assert cluster.everything() == sorted([*FakeCluster("eks").everything(), "Namespace /consul"])


def test_required_permissions_cover_official_chart(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    controller = mesh.control()
    with record_calls(monkeypatch) as used:
        context = mesh.context()
        preflight_step.plan(context)
        settings_step.act(context)
        controller.stop()
        teardown.remove_datacenters(plans.for_removal(context), mesh.federation.datacenters, lambda _: "")
    needed = (*cluster_facts.get_required_permissions("consul"), *OFFICIAL.preflight.list_permissions("consul"))
    asked = {(p.verb, p.resource) for p in needed}
    assert asked - {(p.verb, p.resource) for p in cluster_facts.get_required_permissions("consul")}
    of_consul = {(verb, kind.lower()) for verb, resource in asked if resource == "*" for kind in CONSULS_KINDS}
    assert used - ANYONE_MAY - FOR_DELETIONS - asked - of_consul == {FOR_DRY_RUN}


def test_official_chart_needs_more_permissions() -> None:
    cluster = FakeCluster("aks")
    cluster.faults.forbid("create", "clusterroles")
    cluster.faults.forbid("delete", "jobs")
    assert cluster_facts.observe(cluster, DC, FakeClock()).refused == ()
    refused = cluster_facts.observe(cluster, DC, FakeClock(), OFFICIAL.preflight.list_permissions("consul")).refused
    assert [(p.verb, p.resource, p.namespace) for p in refused] == [
        ("create", "clusterroles", ""),
        ("delete", "jobs", "consul"),
    ]


@pytest.mark.parametrize(
    ("verb", "resource"), sorted({(p.verb, p.resource) for p in cluster_facts.get_required_permissions("consul")})
)
def test_observe_reports_missing_permission(verb: str, resource: str) -> None:
    cluster = FakeCluster("aks")
    cluster.faults.forbid(verb, resource)
    seen = cluster_facts.observe(cluster, DC, FakeClock())
    assert {(p.verb, p.resource) for p in seen.refused} == {(verb, resource)}


def test_observe_new_cluster() -> None:
    cluster = FakeCluster("aks", skew_s=7)
    system = cluster.find(Ref("Namespace", "kube-system"))
    assert system
    seen = cluster_facts.observe(cluster, DC, FakeClock())
    assert seen == cluster_facts.ClusterFacts(
        "aks",
        "v1.34.4",
        system["metadata"]["uid"],
        7,
        "aks",
        storage_class="standard",
        may_have_load_balancer=True,
        capacity=Capacity((NodeCapacity("aks-node", 4, 8 * 2**30),)),
    )


@pytest.mark.parametrize(
    ("annotations", "expected"),
    [
        pytest.param({cluster_facts.DEFAULT_CLASS: "true"}, "fast", id="annotation true"),
        pytest.param({cluster_facts.DEFAULT_CLASS: "false"}, "", id="annotation false"),
        pytest.param({}, "", id="no annotation"),
        pytest.param(None, "", id="no annotations at all"),
    ],
)
def test_default_storage_class_has_annotation(annotations: dict[str, str] | None, expected: str) -> None:
    cluster = FakeCluster("aks")
    cluster.remove(Ref("StorageClass", "standard"))
    cluster.put({"kind": "StorageClass", "metadata": {"name": "fast", "annotations": annotations}})
    assert cluster_facts.observe(cluster, DC, FakeClock()).storage_class == expected


@pytest.mark.parametrize(
    ("service", "provider", "expected"),
    [
        pytest.param({"loadBalancer": {"ingress": [{"ip": "203.0.113.9"}]}}, "", True, id="Service with an address"),
        pytest.param({"loadBalancer": {}}, "aws://1", True, id="nodes of a cloud"),
        pytest.param({"loadBalancer": {}}, "", False, id="no sign of a load balancer"),
    ],
)
def test_load_balancer_is_detected(service: dict[str, Any], provider: str, *, expected: bool) -> None:
    cluster = FakeCluster("aks")
    cluster.put({"kind": "Node", "metadata": {"name": "aks-node"}, "spec": {"providerID": provider}})
    metadata = {"name": "ingress", "namespace": "default"}
    cluster.put({"kind": "Service", "metadata": metadata, "spec": {"type": "ClusterIP"}, "status": service})
    assert cluster_facts.observe(cluster, DC, FakeClock()).may_have_load_balancer is expected


@pytest.mark.parametrize(
    "data",
    [
        pytest.param({"federation.json": "{"}, id="invalid JSON"),
        pytest.param({"federation.json": "[]"}, id="JSON list"),
        pytest.param({"federation.json": '{"id": "1"}'}, id="missing fields"),
        pytest.param({"other": ""}, id="missing key"),
    ],
)
def test_invalid_marker_is_an_error(data: dict[str, str]) -> None:
    cluster = FakeCluster("aks")
    metadata = {"name": "meshkit-federation", "namespace": "consul"}
    cluster.put({"kind": "ConfigMap", "metadata": metadata, "data": data})
    with pytest.raises(MeshkitError, match="ConfigMap meshkit-federation is invalid"):
        markers.read_marker(cluster, "consul")


def test_marker_is_read_as_written(mesh: FakeFederation) -> None:
    marker = markers.read_marker(mesh.clusters["eks"], "consul")
    identity, authority = mesh.state.identity(), mesh.state.authority()
    assert marker
    assert identity
    assert authority
    assert (marker.federation, marker.datacenter) == ("mesh", "eks")
    assert (marker.federation_id, marker.ca_fingerprint) == (identity.id, authority.fingerprint)
    assert [(dc.name, dc.context, dc.primary) for dc in marker.layout] == [("aks", "", True), ("eks", "", False)]


@pytest.mark.parametrize("field", ["name", "datacenter"])
def test_marker_with_path_as_name_is_an_error(mesh: FakeFederation, field: str) -> None:
    marker = mesh.clusters["aks"].find(Ref("ConfigMap", "meshkit-federation", "consul"))
    assert marker
    described = json.loads(marker["data"]["federation.json"]) | {field: "../../secret"}
    marker["data"]["federation.json"] = json.dumps(described)
    mesh.clusters["aks"].put(marker)
    with pytest.raises(MeshkitError, match="aks: ConfigMap meshkit-federation is invalid"):
        markers.read_marker(mesh.clusters["aks"], "consul")


def test_storage_class_from_values(world: FakeFederation) -> None:
    dc = replace(world.federation.primary, values={"server": {"storageClass": "standard"}})
    seen = cluster_facts.observe(world.clusters["aks"], dc, world.clock)
    assert (seen.storage_class, seen.wanted_storage_class) == ("standard", "standard")
    other = replace(dc, values={"server": {"storageClass": "fast"}})
    assert cluster_facts.observe(world.clusters["aks"], other, world.clock).storage_class == ""


@pytest.mark.parametrize("denied", [set(), {("delete", "secrets")}])
def test_only_limited_credentials_are_asked_for_each_permission(denied, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = FakeCluster("aks")
    cluster.faults.denied = denied
    asked = []
    can = cluster.can
    monkeypatch.setattr(cluster, "can", lambda permission: asked.append(permission) or can(permission))

    facts = cluster_facts.observe(cluster, DC, FakeClock())

    needed = cluster_facts.get_required_permissions(DC.namespace)
    assert {(each.verb, each.resource) for each in facts.refused} == denied
    assert {*asked} & {*needed} == {each for each in needed if denied or not each.namespace}
