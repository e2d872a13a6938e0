"""Test how preflight reports resources that another Consul or an incomplete uninstall left behind."""

from __future__ import annotations

from typing import Any

import pytest

from fakes import controller as controllers
from fakes.controller import HELM, INJECTOR, LABELS
from fakes.definitions import DEFINITION, definition
from fakes.federation import FakeFederation, officially
from fakes.kube import FakeCluster
from meshkit.base.errors import CombinedError, MeshkitError
from meshkit.base.events import Note
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation.steps import preflight_step

OTHER = {"meta.helm.sh/release-name": "theirs", "meta.helm.sh/release-namespace": "mesh"}
LEASE = Ref("Lease", "consul-controller-lock", "consul")
WEBHOOKS = Ref("MutatingWebhookConfiguration", INJECTOR)
INTENTIONS = Ref(DEFINITION, "serviceintentions.consul.hashicorp.com")


@pytest.fixture
def world(world: FakeFederation) -> FakeFederation:
    """Return two clusters that will get the official chart."""
    world.federation = officially(world.federation)
    for cluster in world.clusters.values():
        cluster.put({"kind": "Namespace", "metadata": {"name": "consul"}})
    return world


@pytest.fixture
def cluster(world: FakeFederation) -> FakeCluster:
    return world.clusters["aks"]


def plan(world: FakeFederation) -> list[tuple[str, str, str]]:
    """Return the changes, without the network test."""
    changes = preflight_step.plan(world.context())
    return [(change.action, change.what, change.why) for change in changes if change.action != "verify"]


def find_problem(world: FakeFederation) -> MeshkitError:
    """Return the only problem, and check that nothing was changed."""
    before = {name: cluster.everything() for name, cluster in world.clusters.items()}
    with pytest.raises(MeshkitError) as raised:
        preflight_step.plan(world.context())
    assert {name: cluster.everything() for name, cluster in world.clusters.items()} == before
    return raised.value


def create_webhooks(service: str = "consul", **metadata: Any) -> dict[str, Any]:
    """Return the webhook configuration of an injector in the namespace ``service``."""
    hook = {"name": "h", "clientConfig": {"service": {"name": INJECTOR, "namespace": service}}}
    metadata = {"name": INJECTOR, **metadata}
    return {"kind": "MutatingWebhookConfiguration", "metadata": metadata, "webhooks": [hook]}


def create_gateway_crd(plural: str, kind: str = "Gateway", **annotations: str) -> dict[str, Any]:
    """Return a CRD of the Gateway API."""
    made = definition(kind, plural, annotations=annotations)
    group = {"group": "gateway.networking.k8s.io"}
    metadata = made["metadata"] | {"name": f"{plural}.gateway.networking.k8s.io"}
    return made | {"metadata": metadata, "spec": made["spec"] | group}


def test_new_clusters_need_no_changes(world: FakeFederation) -> None:
    assert plan(world) == []
    preflight_step.act(world.context())


def test_light_chart_ignores_existing_crds(world: FakeFederation, cluster: FakeCluster) -> None:
    cluster.put(definition("ServiceIntentions", annotations=OTHER))
    world.federation = FakeFederation().federation
    assert plan(world) == []


def test_crds_of_another_release_are_a_problem(world: FakeFederation, cluster: FakeCluster) -> None:
    for kind in ("ServiceIntentions", "ProxyDefaults"):
        cluster.put(definition(kind, annotations=OTHER))
    error = find_problem(world)
    assert error.message == ("aks: Consul CRDs already exist and belong to Helm release mesh/theirs")
    assert error.hint.endswith("helm --kube-context aks -n mesh uninstall theirs")


def test_crds_without_release_are_a_problem(world: FakeFederation, cluster: FakeCluster) -> None:
    cluster.put(definition("ServiceIntentions"))
    error = find_problem(world)
    assert "Consul CRDs already exist and don't belong to a Helm release: serviceintentions" in error.message
    assert error.hint.endswith("kubectl --context aks delete crd serviceintentions.consul.hashicorp.com")


def test_webhooks_without_service_are_deleted(world: FakeFederation, cluster: FakeCluster) -> None:
    cluster.put(create_webhooks(annotations=HELM))
    why = f"its Service does not exist: Service consul/{INJECTOR}"
    assert plan(world) == [("delete", f"mutatingwebhookconfiguration/{INJECTOR}", why)]
    preflight_step.act(world.context())
    assert cluster.find(WEBHOOKS) is None
    assert plan(world) == []


@pytest.mark.parametrize(
    ("made", "use"),
    [
        pytest.param(
            create_webhooks("mesh", annotations=OTHER), "belongs to Helm release mesh/theirs", id="another release"
        ),
        pytest.param(create_webhooks("other"), f"calls Service other/{INJECTOR}", id="no release, but a Service"),
    ],
)
def test_webhooks_of_another_consul_are_a_problem(
    world: FakeFederation, cluster: FakeCluster, made: dict[str, Any], use: str
) -> None:
    cluster.put(made)
    cluster.put(
        {"kind": "Service", "metadata": {"name": INJECTOR, "namespace": "other"}, "spec": {"type": "ClusterIP"}}
    )
    error = find_problem(world)
    assert error.message == f"aks: mutatingwebhookconfiguration/{INJECTOR} already exists and {use}"
    assert error.hint.endswith(f"kubectl --context aks delete mutatingwebhookconfiguration {INJECTOR}")


def test_lease_without_release_is_deleted(world: FakeFederation, cluster: FakeCluster) -> None:
    meta = {"name": LEASE.name, "namespace": "consul"}
    cluster.put({"kind": "Lease", "metadata": meta, "spec": {"holderIdentity": "injector-0"}})
    assert plan(world) == [
        ("delete", "Lease consul-controller-lock", "left by an earlier installation, held by injector-0")
    ]
    preflight_step.act(world.context())
    assert cluster.find(LEASE) is None


def test_objects_of_hooks_are_deleted(world: FakeFederation, cluster: FakeCluster) -> None:
    for kind in ("ServiceAccount", "Role", "RoleBinding", "Job"):
        cluster.put({"kind": kind, "metadata": {"name": "consul-tls-init", "namespace": "consul", "labels": LABELS}})
    cluster.put({"kind": "Role", "metadata": {"name": "theirs", "namespace": "consul", "labels": {"app": "shop"}}})
    assert plan(world) == [("delete", "4 objects of the chart's hooks", "the release does not exist")]
    preflight_step.act(world.context())
    assert [each for each in cluster.everything() if "tls-init" in each or "theirs" in each] == ["Role consul/theirs"]


def test_stuck_crds_are_deleted(world: FakeFederation, cluster: FakeCluster) -> None:
    cluster.put(definition("ServiceIntentions", annotations=HELM))
    metadata = {"name": "cart", "namespace": "default", "finalizers": ["finalizers.consul.hashicorp.com"]}
    cluster.put({"kind": "ServiceIntentions", "metadata": metadata, "spec": {}})
    cluster.put(create_webhooks(annotations=HELM))
    cluster.delete(INTENTIONS)
    cluster.list("Namespace")
    changes = plan(world)
    assert (
        "delete",
        "1 Consul CRDs",
        "left by an incomplete uninstall",
    ) in changes
    preflight_step.act(world.context())
    assert cluster.find(INTENTIONS) is None
    assert cluster.every("ServiceIntentions") == []
    assert plan(world) == []


def test_stuck_routes_are_deleted(world: FakeFederation, cluster: FakeCluster) -> None:
    held = {"namespace": "default", "finalizers": ["gateway-finalizer.consul.hashicorp.com"]}
    cluster.put(create_gateway_crd("httproutes", "HTTPRoute", **HELM))
    cluster.put({"kind": "HTTPRoute", "metadata": {"name": "cart", **held}, "spec": {}})
    for plural, kind in (("gatewayclasses", "GatewayClass"), ("gateways", "Gateway")):
        cluster.put(create_gateway_crd(plural, kind))
    who = {"controllerName": "consul.hashicorp.com/gateway-controller"}
    cluster.put({"kind": "GatewayClass", "metadata": {"name": "consul"}, "spec": who})
    cluster.put({"kind": "Gateway", "metadata": {"name": "in", **held}, "spec": {"gatewayClassName": "consul"}})
    cluster.delete(Ref(DEFINITION, "httproutes.gateway.networking.k8s.io"))
    cluster.list("Namespace")
    preflight_step.act(world.context())
    assert cluster.every("HTTPRoute") == []
    assert [kind["spec"]["names"]["kind"] for kind in cluster.every(DEFINITION)] == ["GatewayClass", "Gateway"]
    assert [gateway["metadata"]["finalizers"] for gateway in cluster.every("Gateway")] == [held["finalizers"]]


def test_existing_data_is_a_problem(world: FakeFederation, cluster: FakeCluster) -> None:
    labels = {"app": "consul", "component": "server"}
    claim = {"name": "data-consul-consul-server-0", "namespace": "consul", "labels": labels}
    cluster.put({"kind": "PersistentVolumeClaim", "metadata": claim})
    secret = {"name": "consul-bootstrap-acl-token", "namespace": "consul", "labels": {"managed-by": "consul-k8s"}}
    cluster.put({"kind": "Secret", "metadata": secret})
    error = find_problem(world)
    left = ["persistentvolumeclaim/data-consul-consul-server-0", "secret/consul-bootstrap-acl-token"]
    assert error.message == f"aks: found data from an earlier Consul installation: {', '.join(left)}"
    assert error.hint.endswith(f"kubectl --context aks -n consul delete {' '.join(left)}")


def test_existing_custom_resources_are_noted(world: FakeFederation, cluster: FakeCluster) -> None:
    cluster.put(definition("ServiceIntentions", annotations=HELM))
    cluster.put({"kind": "ServiceIntentions", "metadata": {"name": "cart", "namespace": "default"}, "spec": {}})
    assert plan(world) == []
    found = [(e.scope, e.text) for e in world.events if isinstance(e, Note)]
    assert found == [("aks", "the new Consul will use 1 existing custom resources of an earlier installation")]


def test_resources_of_existing_release_are_kept(mesh: FakeFederation) -> None:
    mesh.control()
    controllers.install(mesh.wan, "eks")
    for cluster in mesh.clusters.values():
        cluster.put({"kind": "Lease", "metadata": {"name": LEASE.name, "namespace": "consul"}})
        cluster.put({"kind": "ServiceAccount", "metadata": {"name": "a", "namespace": "consul", "labels": LABELS}})
    assert plan(mesh) == []


def test_webhooks_of_existing_release_are_kept_without_service(mesh: FakeFederation) -> None:
    mesh.control()
    controllers.install(mesh.wan, "eks")
    cluster = mesh.clusters["aks"]
    cluster.put(create_webhooks(annotations=HELM))
    cluster.delete(Ref("Service", INJECTOR, "consul"))
    assert plan(mesh) == []
    preflight_step.act(mesh.context())
    assert cluster.find(WEBHOOKS)


def test_problems_of_all_clusters_are_reported_together(world: FakeFederation) -> None:
    world.clusters["aks"].put(definition("ServiceIntentions", annotations=OTHER))
    world.clusters["aks"].put(create_gateway_crd("gateways"))
    world.clusters["aks"].groups.add("gateway.networking.k8s.io")
    world.clusters["eks"].faults.unreachable = True
    with pytest.raises(CombinedError, match="preflight found 3 problems"):
        preflight_step.plan(world.context())


def test_missing_permission_is_one_problem(world: FakeFederation, cluster: FakeCluster) -> None:
    cluster.faults.forbid("list", "customresourcedefinitions")
    error = find_problem(world)
    assert error.message == "aks: no permission to list customresourcedefinitions.apiextensions.k8s.io"
