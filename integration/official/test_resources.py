"""Test writing and removing Consul's custom resources on a real API server."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest
from lab_clusters import Lab
from official import chart, controller
from official.chart import INJECTOR

from fakes import plans
from fakes.federation import FakeFederation
from meshkit.base.errors import ConflictError, MeshkitError, NotFoundError
from meshkit.base.model.federation import OFFICIAL_CHART, Datacenter
from meshkit.base.model.federation_state import ServiceFailover
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.backends.clock import SystemClock
from meshkit.clusters.backends.helm_client import HelmClient
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.lab import toolchain
from meshkit.lab.lab_processes import wait_until
from meshkit.mesh.consul import config_entries
from meshkit.mesh.consul.config_entries import Intention
from meshkit.mesh.federation import entry_store, runner, service_failover, user_intentions
from meshkit.mesh.federation.charts import chart_choice
from meshkit.mesh.federation.charts.official import entry_resources, official_removal, resource_store, stale_resources
from meshkit.mesh.federation.context import Context

pytestmark = [pytest.mark.lab, pytest.mark.slow]

ALLOW, DENY = Intention("web", "api", "allow"), Intention("web", "api", "deny")
KIND = "ServiceIntentions"
NAMES = ("*", "api", "Api", "a_b", "a.b", "any", "x" * 200, "-a", "é")
HELD = {"finalizers": [controller.FINALIZER]}


@dataclass(frozen=True)
class World:
    """A datacenter with a real cluster and Helm, and the unit tests' fake Consul."""

    mesh: FakeFederation
    context: Context
    kube: KubeClient
    helm: HelmClient
    folder: Path

    @property
    def datacenter(self) -> Datacenter:
        return self.context.federation.primary

    @property
    def namespace(self) -> str:
        return self.datacenter.namespace

    def install(self, *, webhooks: bool = False, injector: bool = True) -> None:
        """Install the chart, with or without a running injector."""
        folder = chart.write(self.folder / f"{webhooks}-{injector}", self.namespace, webhooks=webhooks)
        self.helm.install("consul", self.namespace, folder, {}, "test")
        wait_until(self._is_served, 30, "the API of Consul's resources")
        deployment = Ref("Deployment", INJECTOR, self.namespace)
        if injector:
            available = lambda: "availableReplicas" in (self.kube.get(deployment) or {}).get("status", {})  # noqa: E731
            wait_until(available, 60, "the injector")
        else:
            self.kube.delete(deployment)

    def _is_served(self) -> bool:
        try:
            self.kube.list(KIND, self.namespace)
        except NotFoundError:
            return False
        return True

    def resource(self, name: str, destination: str, *, held: bool = False) -> None:
        """Create a ServiceIntentions resource as a user would. With ``held``, it has the controller's finalizer."""
        spec = {"destination": {"name": destination}, "sources": [{"name": "web", "action": "allow"}]}
        metadata = {"name": name, "namespace": self.namespace, **(HELD if held else {})}
        self.kube.create({"apiVersion": entry_resources.API_VERSION, "kind": KIND, "metadata": metadata, "spec": spec})

    def definitions(self) -> list[str]:
        return [d["metadata"]["name"] for d in self.kube.list("CustomResourceDefinition")]


@pytest.fixture
def world(
    lab: Lab,
    namespace: Callable[[str], str],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> Iterator[World]:
    """Return a cluster without Consul's CRDs, before and after the test."""
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(tmp_path / "state"))
    mesh = FakeFederation()
    runner.run(mesh.context())
    mesh.wan.store("aks").entries.clear()
    name, place = lab.names[0], namespace(lab.names[0])
    kube = KubeClient(name, str(lab.kubeconfig))
    helm = HelmClient(name, executable=str(toolchain.tool("helm")), kubeconfig=str(lab.kubeconfig))
    dc = replace(mesh.federation.primary, context=name, namespace=place)
    federation = replace(mesh.federation, datacenters=(dc,), chart=OFFICIAL_CHART)
    plain = replace(mesh.context(), approvals=plans.Everything())
    context = replace(
        plain, federation=federation, kube={"aks": kube}, helm=lambda _: helm, clock=SystemClock(), timeout_s=30
    )
    made = World(mesh, context, kube, helm, tmp_path)
    yield made
    official_removal.delete_custom_resources(context, dc)
    helm.uninstall("consul", place, hooks=False)
    official_removal.delete_remaining(context, dc)
    wait_until(lambda: made.definitions() == [], 30, "the end of all definitions")


@pytest.fixture
def controlled(world: World) -> Iterator[World]:
    """Install the chart and run a controller."""
    world.install()
    with controller.running(world.kube, world.mesh.wan.store("aks"), "aks"):
        yield world
        official_removal.delete_custom_resources(world.context, world.datacenter)


def test_intentions_are_created_changed_and_deleted(controlled: World) -> None:
    """When a function of meshkit returns, Consul already has the change.

    meshkit can also change resources that a user created.
    """
    world = controlled
    assert user_intentions.write(world.context, ALLOW) is True
    assert user_intentions.list_intentions(world.context) == (ALLOW,)
    assert user_intentions.write(world.context, DENY) is True
    assert user_intentions.list_intentions(world.context) == (DENY,)
    world.resource("theirs", "cart")
    assert user_intentions.write(world.context, Intention("batch", "cart", "allow")) is True
    assert set(user_intentions.list_intentions(world.context)) == {
        DENY,
        Intention("web", "cart", "allow"),
        Intention("batch", "cart", "allow"),
    }
    assert [r["metadata"]["name"] for r in world.kube.list(KIND, world.namespace)] == ["meshkit-api", "theirs"]
    assert user_intentions.remove(world.context, "web", "api") is True
    assert world.kube.get(Ref(KIND, "meshkit-api", world.namespace)) is None
    assert DENY not in user_intentions.list_intentions(world.context)


def test_existing_entry_becomes_resource(controlled: World) -> None:
    """A config entry that was created through Consul's API becomes a resource when meshkit changes it."""
    sources = [{"Name": "batch", "Action": "deny", "Description": "d"}]
    owned = {"Kind": "service-intentions", "Name": "api", "Sources": sources, "Meta": {"owner": "meshkit"}}
    controlled.mesh.wan.store("aks").put(owned)
    assert user_intentions.write(controlled.context, ALLOW) is True
    assert set(user_intentions.list_intentions(controlled.context)) == {ALLOW, Intention("batch", "api", "deny")}
    found = controlled.kube.get(Ref(KIND, "meshkit-api", controlled.namespace))
    assert found
    assert entry_resources.MIGRATE not in found["metadata"].get("annotations", {})


def test_proxy_defaults_keep_users_fields(controlled: World) -> None:
    metadata = {"name": "global", "namespace": controlled.namespace}
    kind = {"apiVersion": entry_resources.API_VERSION, "kind": "ProxyDefaults"}
    controlled.kube.create({**kind, "metadata": metadata, "spec": {"config": {"protocol": "http"}}})
    entry_store.rewrite(
        chart_choice.create_entry_store(controlled.context),
        lambda _, entry: config_entries.with_gateway_settings(entry),
        kind=config_entries.PROXY_DEFAULTS,
    )
    found = controlled.kube.get(Ref("ProxyDefaults", "global", controlled.namespace))
    assert found
    config = config_entries.KEEPALIVE | {"protocol": "http"}
    assert found["spec"] == {"config": config, "meshGateway": {"mode": "local"}}
    assert controlled.mesh.wan.store("aks").entries["proxy-defaults", "global"]["MeshGateway"] == {"Mode": "local"}


def test_gateway_limits_keep_users_fields(controlled: World) -> None:
    metadata = {"name": "mesh-gateway", "namespace": controlled.namespace}
    kind = {"apiVersion": entry_resources.API_VERSION, "kind": "ServiceDefaults"}
    spec = {"upstreamConfig": {"defaults": {"limits": {"maxConnections": 50}}}}
    controlled.kube.create({**kind, "metadata": metadata, "spec": spec})
    entry_store.rewrite(
        chart_choice.create_entry_store(controlled.context),
        lambda _, entry: config_entries.with_gateway_limits(entry),
        kind=config_entries.SERVICE_DEFAULTS,
    )
    found = controlled.kube.get(Ref("ServiceDefaults", "mesh-gateway", controlled.namespace))
    assert found
    limits = {"maxConnections": 50, "maxPendingRequests": 20_000}
    assert found["spec"] == {"upstreamConfig": {"defaults": {"limits": limits}}}


def test_failover_is_merged_and_removed(controlled: World) -> None:
    """The API server accepts the patches, and other settings of both resources stay."""
    others = {"ServiceResolver": {"connectTimeout": "3s"}, "ProxyDefaults": {"meshGateway": {"mode": "local"}}}
    refs = [Ref(kind, name, controlled.namespace) for kind, name in zip(others, ("api", "global"), strict=True)]
    for ref in refs:
        metadata = {"name": ref.name, "namespace": ref.namespace}
        kind = {"apiVersion": entry_resources.API_VERSION, "kind": ref.kind}
        controlled.kube.create({**kind, "metadata": metadata, "spec": others[ref.kind]})
    wanted = ServiceFailover("api", ("aks",))
    assert service_failover.write(controlled.context, wanted) is True
    assert service_failover.list_failovers(controlled.context) == (wanted,)
    assert service_failover.remove(controlled.context, "api") is True
    specs = {ref.kind: (controlled.kube.get(ref) or {})["spec"] for ref in refs}
    assert {kind: {k: v for k, v in spec.items() if v} for kind, spec in specs.items()} == others


def test_changes_since_reading_are_not_overwritten(world: World) -> None:
    """Writes and deletions fail if the resource was changed, created or deleted after meshkit read it."""
    world.install()
    entries = chart_choice.create_entry_store(world.context)
    world.resource("theirs", "api")
    held = entries.read(config_entries.INTENTIONS)["api"]
    world.kube.patch(Ref(KIND, "theirs", world.namespace), {"spec": {"sources": [{"name": "other", "action": "deny"}]}})
    assert entries.write(held, held.entry) is False
    assert entries.delete(held) is False
    first = entry_resources.create_resource(held.entry | {"Name": "cart"}, world.namespace, {})
    world.kube.create(first)
    with pytest.raises(ConflictError):
        world.kube.create(first)
    world.kube.delete(Ref(KIND, "theirs", world.namespace))
    assert entries.write(held, held.entry) is False


def test_resource_names_are_valid(world: World) -> None:
    world.install()
    for name in NAMES:
        entry = {"Kind": config_entries.INTENTIONS, "Name": name, "Sources": [{"Name": "web", "Action": "allow"}]}
        world.kube.create(entry_resources.create_resource(entry, world.namespace, {}))
    assert len(world.kube.list(KIND, world.namespace)) == len(NAMES)


def test_unavailable_webhook_is_reported(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """The error's detail contains the API server's message."""
    monkeypatch.setattr(resource_store, "WEBHOOK_S", 1.0)
    world.install(webhooks=True)
    with pytest.raises(MeshkitError, match="the webhook of Consul's injector does not respond") as raised:
        user_intentions.write(world.context, ALLOW)
    assert f'service "{INJECTOR}" not found' in raised.value.detail


def test_resources_are_removed_before_release(controlled: World) -> None:
    """The controller removes its finalizers, and the release can be installed again."""
    world, dc = controlled, controlled.datacenter
    user_intentions.write(world.context, ALLOW)
    world.resource("theirs", "cart")
    official_removal.delete_custom_resources(world.context, dc)
    assert world.mesh.wan.store("aks").entries == {}
    world.helm.uninstall("consul", world.namespace, hooks=False)
    official_removal.delete_remaining(world.context, dc)
    assert list(official_removal.find_leftovers(world.kube, dc)) == []
    world.install()
    assert user_intentions.write(world.context, ALLOW) is True


@pytest.mark.parametrize("injector", [pytest.param(True, id="one that does nothing"), pytest.param(False, id="none")])
def test_stuck_resources_are_removed(world: World, monkeypatch: pytest.MonkeyPatch, *, injector: bool) -> None:
    """The resources have finalizers that no controller removes.

    The webhooks reject changes of the resources until meshkit deletes the webhook configuration.
    """
    monkeypatch.setattr(official_removal, "CONTROLLER_TIMEOUT_S", 2.0)
    world.install(injector=injector)
    world.resource("theirs", "api", held=True)
    world.kube.apply(chart.webhooks(world.namespace))
    with pytest.raises(MeshkitError, match="failed calling webhook"):
        _patch_until_rejected(world)
    official_removal.delete_custom_resources(world.context, world.datacenter)
    assert world.kube.list(KIND) == []
    assert world.kube.get(Ref("MutatingWebhookConfiguration", INJECTOR)) is None
    pods = world.kube.list("Pod", world.namespace, selector="component=connect-injector")
    assert pods == []


def _patch_until_rejected(world: World) -> None:
    """Patch a resource until the API server calls the new webhook. This takes a moment after the webhook's creation."""

    def asked() -> bool:
        world.kube.patch(Ref(KIND, "theirs", world.namespace), {"metadata": {"labels": {"a": "b"}}})
        return False

    wait_until(asked, 30, "the webhook")


def test_stuck_crds_are_removed(world: World) -> None:
    # After their removal, the CRDs can be created again.
    world.install(injector=False)
    world.resource("theirs", "api", held=True)
    for name in world.definitions():
        world.kube.delete(Ref("CustomResourceDefinition", name))
    for secret in world.kube.list("Secret", world.namespace, selector="owner=helm"):
        world.kube.delete(Ref("Secret", secret["metadata"]["name"], world.namespace))
    stuck = "serviceintentions.consul.hashicorp.com"
    wait_until(lambda: world.definitions() == [stuck], 30, "the end of the definitions that nothing holds")
    found = stale_resources.observe(world.context, world.datacenter)
    assert found
    assert found.stuck_definitions == (stuck,)
    assert [change.action for change in stale_resources.list_deletions(found)] == ["delete"]
    stale_resources.delete(world.context, found)
    assert world.definitions() == []
    world.install(injector=False)
    world.resource("theirs", "api")
