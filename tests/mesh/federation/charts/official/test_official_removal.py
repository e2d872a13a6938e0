"""Test removing the official chart and its custom resources."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest

from fakes import controller as controllers
from fakes import plans
from fakes.controller import FakeController
from fakes.definitions import CLEANUP, DEFINITION, definition
from fakes.faults import Killed, Killer
from fakes.federation import FakeFederation
from fakes.kube import FakeCluster
from meshkit.base.errors import DeadlineError, MeshkitError
from meshkit.base.events import Note
from meshkit.base.model.changes import PROTECTED_KINDS, RELEASE
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.consul.config_entries import Intention
from meshkit.mesh.federation import runner, user_intentions
from meshkit.mesh.federation.charts.official import entry_resources, official_removal
from meshkit.mesh.federation.removal import teardown

MARKER = Ref("ConfigMap", "meshkit-federation", "consul")
INTENTIONS = "serviceintentions.consul.hashicorp.com"
GATEWAYS = {"GatewayClass": "gatewayclasses", "Gateway": "gateways", "HTTPRoute": "httproutes"}
LET_GO = "gateway-finalizer.consul.hashicorp.com"


@pytest.fixture
def controller(mesh: FakeFederation) -> FakeController:
    """Return the primary's controller. Both clusters have synced resources of meshkit and of a user."""
    primary = mesh.control()
    controllers.install(mesh.wan, "eks")
    for name, cluster in mesh.clusters.items():
        cluster.put({"kind": "Namespace", "metadata": {"name": "shop"}})
        cluster.put(theirs(f"{name}-cart"))
        cluster.put({"kind": "Lease", "metadata": {"name": "consul-controller-lock", "namespace": "consul"}})
        cluster.put({"kind": "Secret", "metadata": made_by_hooks("consul-webhook-cert", {"managed-by": "consul-k8s"})})
        cluster.put({"kind": "ServiceAccount", "metadata": made_by_hooks("consul-tls-init", controllers.LABELS)})
    user_intentions.write(mesh.context(), Intention("web", "api", "allow"))
    for cluster in mesh.clusters.values():
        for _ in range(3):
            cluster.list("Namespace")
    mesh.events.clear()
    return primary


@pytest.fixture
def cluster(mesh: FakeFederation, controller: FakeController) -> FakeCluster:
    del controller
    return mesh.clusters["aks"]


def theirs(name: str, **metadata: Any) -> dict[str, Any]:
    """Return a user's resource in another namespace."""
    spec = {"destination": {"name": name}, "sources": [{"name": "web", "action": "allow"}]}
    meta = {"name": name, "namespace": "shop", **metadata}
    return {"apiVersion": entry_resources.API_VERSION, "kind": "ServiceIntentions", "metadata": meta, "spec": spec}


def made_by_hooks(name: str, labels: dict[str, str]) -> dict[str, Any]:
    return {"name": name, "namespace": "consul", "labels": labels}


def pristine(name: str) -> list[str]:
    """Return the objects of a new cluster with the user's namespace."""
    return sorted([*FakeCluster(name).everything(), "Namespace /shop"])


def destroy(mesh: FakeFederation, **options: Any) -> None:
    teardown.remove_datacenters(
        plans.for_removal(mesh.context(**options)), mesh.federation.datacenters, lambda dc: f"without {dc.name}"
    )


def gateway_api(cluster: FakeCluster, *, release: bool) -> None:
    """Add the Gateway API's CRDs, with a class, a Gateway and a route of Consul and of another controller."""
    notes = controllers.HELM if release else {}
    for kind, plural in GATEWAYS.items():
        made = definition(kind, plural, annotations=notes)
        name = f"{plural}.gateway.networking.k8s.io"
        metadata = made["metadata"] | {"name": name}
        cluster.put(made | {"metadata": metadata, "spec": made["spec"] | {"group": "gateway.networking.k8s.io"}})
    for name, who in (("consul", "consul.hashicorp.com/gateway-controller"), ("nginx", "nginx.org/gateway")):
        labels = {"release": "consul", "component": "api-gateway"} if name == "consul" else {}
        metadata = {"name": name, "labels": labels, "finalizers": [LET_GO] if name == "consul" else []}
        cluster.put({"kind": "GatewayClass", "metadata": metadata, "spec": {"controllerName": who}})
        metadata = {"name": f"of-{name}", "namespace": "shop", "finalizers": [LET_GO] if name == "consul" else []}
        cluster.put({"kind": "Gateway", "metadata": metadata, "spec": {"gatewayClassName": name}})
        metadata = metadata | {"name": f"to-{name}"}
        cluster.put({"kind": "HTTPRoute", "metadata": metadata, "spec": {"parentRefs": [{"name": f"of-{name}"}]}})


def only_consuls(cluster: FakeCluster) -> None:
    """Delete the objects of the other controller."""
    for ref in (Ref("HTTPRoute", "to-nginx", "shop"), Ref("Gateway", "of-nginx", "shop"), Ref("GatewayClass", "nginx")):
        cluster.remove(ref)


def test_destroy_leaves_nothing(mesh: FakeFederation, controller: FakeController) -> None:
    assert controller.available
    destroy(mesh)
    for name, found in mesh.clusters.items():
        assert found.everything() == pristine(name)
    assert [e.text for e in mesh.events if isinstance(e, Note)] == []


def test_custom_resources_are_deleted_before_releases(
    mesh: FakeFederation, controller: FakeController, monkeypatch: pytest.MonkeyPatch
) -> None:
    del controller
    left: list[list[Any]] = []
    for name, helm in mesh.wan.helms.items():
        plain = helm.uninstall

        def uninstalled(*args: Any, plain: Any = plain, name: str = name, **options: Any) -> None:
            kinds = [c.every("ServiceIntentions") for c in mesh.clusters.values()]
            if args[0] == "consul" and name == "aks":
                left.extend([*kinds, list(mesh.wan.store("aks").entries)])
                assert options == {"hooks": False}
            plain(*args, **options)

        monkeypatch.setattr(helm, "uninstall", uninstalled)
    assert {name for _, name in mesh.wan.store("aks").entries} == {"api", "aks-cart", "eks-cart"}
    destroy(mesh)
    assert left == [[], [], []]


def test_destroy_can_be_repeated(mesh: FakeFederation, controller: FakeController) -> None:
    del controller
    destroy(mesh)
    destroy(mesh)
    mesh.state.remove()
    mesh.federation = FakeFederation().federation
    for found in mesh.clusters.values():
        found.controllers.clear()
    runner.run(mesh.context())
    assert mesh.clusters["eks"].find(MARKER)


def test_finalizers_are_removed_without_controller(mesh: FakeFederation, controller: FakeController) -> None:
    """While the injector is stopped, its webhooks reject all updates, so meshkit deletes the webhooks first."""
    controller.stop()
    refused = {"metadata": {"finalizers": []}}
    with pytest.raises(MeshkitError, match="failed calling webhook"):
        mesh.clusters["aks"].patch(Ref("ServiceIntentions", "aks-cart", "shop"), refused)
    destroy(mesh)
    assert mesh.clusters["aks"].everything() == pristine("aks")


def test_rejections_by_deleted_webhook_are_retried(
    mesh: FakeFederation, controller: FakeController, monkeypatch: pytest.MonkeyPatch
) -> None:
    controller.stop()
    found, late = mesh.clusters["aks"], iter([True, True])

    def admit(manifest: dict[str, Any], _: Any) -> None:
        if manifest["kind"] == "ServiceIntentions" and next(late, False):
            raise MeshkitError('aks: Internal error occurred: failed calling webhook "m": connection refused')

    monkeypatch.setattr(found, "admission", admit)
    destroy(mesh)
    assert found.everything() == pristine("aks")


def test_finalizers_are_removed_when_controller_fails(mesh: FakeFederation, controller: FakeController) -> None:
    controller.fails_with = "Unexpected response code: 500 (No cluster leader)"
    destroy(mesh)
    assert mesh.clusters["aks"].everything() == pristine("aks")
    (note,) = [e for e in mesh.events if isinstance(e, Note)]
    assert note.scope == "aks"
    text = "removing finalizers that the controller did not remove: timed out after 60 s: not deleted yet: "
    assert f"{text}serviceintentions" in note.text


@pytest.mark.usefixtures("controller")
def test_lost_primary_causes_no_wait(mesh: FakeFederation) -> None:
    """While the primary is unreachable, the controllers can't delete config entries. meshkit doesn't wait for them."""
    controllers.install(mesh.wan, "eks").fails_with = "Unexpected response code: 500 (No path to datacenter)"
    mesh.clusters["aks"].faults.unreachable = True
    began = mesh.clock.slept_s
    teardown.remove_datacenters(plans.for_removal(mesh.context()), mesh.federation.secondaries, lambda _: "")
    assert mesh.clusters["eks"].everything() == pristine("eks")
    assert mesh.clock.slept_s - began < 10


def test_other_finalizers_are_kept(mesh: FakeFederation, cluster: FakeCluster) -> None:
    found = cluster.find(Ref("ServiceIntentions", "aks-cart", "shop"))
    assert found
    held = [*found["metadata"]["finalizers"], "example.com/backup"]
    cluster.put(found | {"metadata": found["metadata"] | {"finalizers": held}})
    with pytest.raises(
        DeadlineError, match="aks: timed out after 60 s: not deleted yet: serviceintentions shop/aks-cart"
    ) as raised:
        destroy(mesh)
    assert raised.value.hint == "check which other controllers have finalizers on these resources"
    left = cluster.find(Ref("ServiceIntentions", "aks-cart", "shop"))
    assert left
    assert "example.com/backup" in left["metadata"]["finalizers"]
    assert cluster.find(MARKER)
    assert mesh.clusters["eks"].everything() == pristine("eks")


def test_removal_continues_after_manual_uninstall(mesh: FakeFederation, controller: FakeController) -> None:
    # After `helm uninstall`, CRDs can't be deleted until the finalizers of their resources are removed.
    del controller
    cluster, helm = mesh.clusters["aks"], mesh.wan.helms["aks"]
    cluster.controllers.clear()
    cluster.remove(Ref("Deployment", controllers.INJECTOR, "consul"))
    with pytest.raises(MeshkitError, match="uninstallation completed with 1 error"):
        helm.uninstall("consul", "consul")
    stuck = cluster.find(Ref(DEFINITION, INTENTIONS))
    assert stuck
    assert stuck["metadata"]["deletionTimestamp"]
    destroy(mesh)
    assert cluster.everything() == pristine("aks")


@pytest.mark.long
@pytest.mark.parametrize("moment", ["before", "after"])
@pytest.mark.parametrize("place", range(1, 45, 4))
def test_interrupted_removal_can_be_repeated(
    mesh: FakeFederation, controller: FakeController, place: int, moment: Any
) -> None:
    del controller
    with pytest.raises(Killed):
        destroy(mesh, killer=Killer(place, moment))
    destroy(mesh)
    for name, found in mesh.clusters.items():
        assert found.everything() == pristine(name)


def test_objects_of_other_releases_are_kept(mesh: FakeFederation, cluster: FakeCluster) -> None:
    other = {"meta.helm.sh/release-name": "consul", "meta.helm.sh/release-namespace": "other"}
    kept = definition("ServiceSplitter", annotations=other)
    cluster.put(kept)
    cluster.put({"kind": "ServiceSplitter", "metadata": {"name": "kept", "namespace": "shop"}, "spec": {}})
    hooks = cluster.find(Ref("MutatingWebhookConfiguration", controllers.INJECTOR))
    assert hooks
    cluster.put(hooks | {"metadata": hooks["metadata"] | {"annotations": other}})
    destroy(mesh)
    expected = [
        *pristine("aks"),
        f"CustomResourceDefinition /{kept['metadata']['name']}",
        f"MutatingWebhookConfiguration /{controllers.INJECTOR}",
        "ServiceSplitter shop/kept",
    ]
    assert cluster.everything() == sorted(expected)


@pytest.mark.parametrize("gitops", [True, False])
def test_crds_without_release_are_deleted_only_with_gitops(
    mesh: FakeFederation, cluster: FakeCluster, *, gitops: bool
) -> None:
    kept = definition("ServiceSplitter")
    cluster.put(kept)
    cluster.put({"kind": "ServiceSplitter", "metadata": {"name": "shop", "namespace": "shop"}, "spec": {}})
    mesh.federation = replace(mesh.federation, gitops=gitops)
    official_removal.delete_custom_resources(plans.for_removal(mesh.context()), mesh.federation.primary)
    assert cluster.every("ServiceIntentions") == []
    assert bool(cluster.every("ServiceSplitter")) is not gitops


def test_resource_recreated_by_gitops_is_named(mesh: FakeFederation, cluster: FakeCluster) -> None:
    cluster.controllers.append(lambda: cluster.put(theirs("again")) and None)
    mesh.federation = replace(mesh.federation, gitops=True)
    with pytest.raises(DeadlineError, match="not deleted yet: serviceintentions shop/again") as raised:
        official_removal.delete_custom_resources(plans.for_removal(mesh.context()), mesh.federation.primary)
    assert raised.value.hint == "remove these resources from Git, so that GitOps doesn't re-create them"


@pytest.mark.parametrize("away", [False, True])
def test_gateways_of_consul_are_deleted(mesh: FakeFederation, controller: FakeController, *, away: bool) -> None:
    # Routes only lose Consul's finalizer, because other controllers may use them.
    cluster = mesh.clusters["aks"]
    gateway_api(cluster, release=False)
    if away:
        controller.stop()
    destroy(mesh)
    left = [each for each in cluster.everything() if each.startswith(("Gateway", "HTTPRoute"))]
    assert left == [
        "Gateway shop/of-nginx",
        "GatewayClass /nginx",
        "HTTPRoute shop/to-consul",
        "HTTPRoute shop/to-nginx",
    ]
    assert [route["metadata"]["finalizers"] for route in cluster.every("HTTPRoute")] == [[], []]
    assert [e.text for e in mesh.events if isinstance(e, Note)] == []


def test_gateways_of_other_controllers_prevent_removal(mesh: FakeFederation, cluster: FakeCluster) -> None:
    gateway_api(cluster, release=True)
    before = {name: found.everything() for name, found in mesh.clusters.items()}
    with pytest.raises(MeshkitError, match=r"aks: other controllers use CRDs .*: nginx") as raised:
        destroy(mesh)
    assert "manageExternalCRDs=false" in raised.value.hint
    assert {name: found.everything() for name, found in mesh.clusters.items()} == before


@pytest.mark.parametrize("away", [False, True])
def test_gateway_resources_are_deleted_with_crds(
    mesh: FakeFederation, controller: FakeController, *, away: bool
) -> None:
    cluster = mesh.clusters["aks"]
    gateway_api(cluster, release=True)
    only_consuls(cluster)
    if away:
        controller.stop()
    destroy(mesh)
    assert cluster.everything() == pristine("aks")


def notes(mesh: FakeFederation) -> Iterator[tuple[str, str]]:
    return ((e.scope, e.text) for e in mesh.events if isinstance(e, Note))


def list_planned(mesh: FakeFederation) -> list[str]:
    """Return the custom resources that the plan of the removal names."""
    found = teardown.list_deletions(mesh.context(), mesh.federation.datacenters)
    custom = (each for each in found if each.kind not in (*PROTECTED_KINDS, RELEASE))
    return sorted(f"{each.cluster}: {each.kind.lower()} {each.namespace}/{each.name}" for each in custom)


def test_plan_names_all_user_resources(mesh: FakeFederation, cluster: FakeCluster) -> None:
    """Unreachable clusters are skipped."""
    gateway_api(cluster, release=False)
    for name in "abcd":
        cluster.put(theirs(name))
    mesh.clusters["eks"].faults.unreachable = True
    intentions = [f"aks: serviceintentions shop/{name}" for name in ("a", "aks-cart", "b", "c", "d")]
    assert list_planned(mesh) == ["aks: gateway shop/of-consul", *intentions]


def test_plan_names_routes(mesh: FakeFederation, cluster: FakeCluster) -> None:
    gateway_api(cluster, release=True)
    only_consuls(cluster)
    metadata = {"name": "unused", "namespace": "shop"}
    cluster.put({"kind": "HTTPRoute", "metadata": metadata, "spec": {}})
    expected = {"aks: gateway shop/of-consul", "aks: httproute shop/to-consul", "aks: httproute shop/unused"}
    assert expected <= set(list_planned(mesh))


def test_plan_names_no_resources_of_meshkit(mesh: FakeFederation) -> None:
    assert list_planned(mesh) == []
    mesh.control()
    controllers.install(mesh.wan, "eks")
    user_intentions.write(mesh.context(), Intention("web", "api", "allow"))
    assert list_planned(mesh) == []


def test_resource_created_after_plan_stays(mesh: FakeFederation, cluster: FakeCluster) -> None:
    context = plans.for_removal(mesh.context())
    cluster.put(theirs("late"))
    with pytest.raises(MeshkitError, match="refusing to delete serviceintentions/late in namespace shop"):
        teardown.destroy_federation(context, context.clusters)
    assert "deletionTimestamp" not in cluster.find(Ref("ServiceIntentions", "late", "shop"))["metadata"]
    assert cluster.find(Ref("StatefulSet", "consul-server", "consul"))


def test_fake_deletes_crds_after_their_resources(cluster: FakeCluster) -> None:
    found = cluster.find(Ref(DEFINITION, INTENTIONS))
    assert found
    assert found["metadata"]["finalizers"] == [CLEANUP]


def test_destroy_waits_for_injector(mesh: FakeFederation, cluster: FakeCluster) -> None:
    # A terminating injector renews its Lease and blocks the namespace's deletion.
    ending = made_by_hooks("consul-connect-injector-x", controllers.LABELS | {"app": "consul", "release": "consul"})
    cluster.put({"kind": "Pod", "metadata": ending, "status": {}})
    mesh.clock.at(9, lambda: cluster.remove(Ref("Pod", "consul-connect-injector-x", "consul")))
    context = mesh.context()
    teardown.destroy_federation(plans.for_removal(context), context.federation.datacenters)
    assert cluster.find(Ref("Namespace", "consul")) is None
