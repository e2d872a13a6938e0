"""Test the step that writes config entries, with the official chart."""

from __future__ import annotations

from typing import Any

import pytest

from fakes.controller import FakeController
from fakes.federation import FakeFederation
from fakes.kube import Rollout
from meshkit.base.errors import DeadlineError, MeshkitError
from meshkit.base.events import Progress
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.consul import config_entries
from meshkit.mesh.consul.config_entries import KEEPALIVE
from meshkit.mesh.federation.charts.official import entry_resources
from meshkit.mesh.federation.steps import settings_step

PROXY_DEFAULTS = Ref("ProxyDefaults", "global", "consul")
INJECTOR = Ref("Deployment", "consul-connect-injector", "consul")
WEBHOOKS = Ref("MutatingWebhookConfiguration", "consul-connect-injector")


@pytest.fixture
def controller(mesh: FakeFederation) -> FakeController:
    return mesh.control()


def get_mode(mesh: FakeFederation) -> str:
    """Return the gateway mode from Consul's config entry."""
    return config_entries.gateway_mode([mesh.wan.store("aks").entries["proxy-defaults", "global"]])


def create_proxy_defaults(namespace: str = "consul", **spec: Any) -> dict[str, Any]:
    """Return a ProxyDefaults resource of a user."""
    kind = {"apiVersion": entry_resources.API_VERSION, "kind": "ProxyDefaults"}
    return {**kind, "metadata": {"name": "global", "namespace": namespace}, "spec": spec}


def test_act_writes_resources_once(mesh: FakeFederation, controller: FakeController) -> None:
    del controller
    cluster = mesh.clusters["aks"]
    settings_step.act(mesh.context())
    assert settings_step.plan(mesh.context()) == ()
    assert get_mode(mesh) == "local"
    found = [cluster.find(PROXY_DEFAULTS), cluster.find(Ref("ServiceIntentions", "meshkit.any", "consul"))]
    assert [f and f["metadata"]["labels"] for f in found] == [{"app.kubernetes.io/managed-by": "meshkit"}] * 2
    settings_step.act(mesh.context())
    assert [cluster.find(PROXY_DEFAULTS), cluster.find(Ref("ServiceIntentions", "meshkit.any", "consul"))] == found


@pytest.mark.parametrize(
    ("ref", "reason"),
    [
        (Ref("CustomResourceDefinition", "proxydefaults.consul.hashicorp.com"), "CRD proxydefaults.consul"),
        (Ref("CustomResourceDefinition", "serviceintentions.consul.hashicorp.com"), "CRD serviceintentions"),
        (INJECTOR, "Consul's injector not available yet"),
        (WEBHOOKS, "Consul's webhooks have no CA yet"),
    ],
)
def test_act_waits_for_controller(mesh: FakeFederation, controller: FakeController, ref: Ref, reason: str) -> None:
    del controller
    cluster = mesh.clusters["aks"]
    lacking = cluster.find(ref)
    assert lacking
    cluster.remove(ref)
    mesh.clock.at(mesh.clock.slept_s + 5, lambda: cluster.put(lacking))
    settings_step.act(mesh.context())
    assert [e for e in mesh.events if isinstance(e, Progress) and e.text.startswith(reason)]
    assert get_mode(mesh) == "local"


def test_act_waits_for_ca_of_webhooks(mesh: FakeFederation, controller: FakeController) -> None:
    del controller
    cluster = mesh.clusters["aks"]
    webhooks = cluster.find(WEBHOOKS)
    assert webhooks
    bare = [hook | {"clientConfig": {}} for hook in webhooks["webhooks"]]
    cluster.put(webhooks | {"webhooks": bare})
    mesh.clock.at(mesh.clock.slept_s + 5, lambda: cluster.put(webhooks))
    settings_step.act(mesh.context())
    assert [e for e in mesh.events if isinstance(e, Progress) and e.text == "Consul's webhooks have no CA yet"]


def test_timeout_error_describes_injector(mesh: FakeFederation, controller: FakeController) -> None:
    del controller
    cluster = mesh.clusters["aks"]
    cluster.rollouts["Deployment", "consul", INJECTOR.name] = Rollout(waits_for=lambda: "CrashLoopBackOff")
    cluster.pod_logs[f"{INJECTOR.name}-6d5f8b9c4-0", "sidecar"] = "no auth method\n"
    with pytest.raises(DeadlineError, match="Consul's injector not available yet") as raised:
        settings_step.act(mesh.context(timeout_s=2))
    assert "sidecar: CrashLoopBackOff" in raised.value.detail
    assert "no auth method" in raised.value.detail


@pytest.mark.parametrize("namespace", ["consul", "shop"])
def test_resource_of_user_keeps_other_fields(mesh: FakeFederation, controller: FakeController, namespace: str) -> None:
    del controller
    cluster = mesh.clusters["aks"]
    cluster.put(create_proxy_defaults(namespace, config={"protocol": "http"}, meshGateway={"mode": "none"}))
    settings_step.act(mesh.context())
    (found,) = cluster.every("ProxyDefaults")
    assert found["spec"] == {"config": KEEPALIVE | {"protocol": "http"}, "meshGateway": {"mode": "local"}}
    assert get_mode(mesh) == "local"
    assert mesh.wan.store("aks").entries["proxy-defaults", "global"]["Config"]["protocol"] == "http"


def test_entry_of_user_keeps_other_fields(mesh: FakeFederation, controller: FakeController) -> None:
    del controller
    entry = {"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}, "Meta": {"team": "a"}}
    mesh.wan.store("aks").put(entry)
    settings_step.act(mesh.context())
    held = mesh.wan.store("aks").entries["proxy-defaults", "global"]
    assert (held["Config"]["protocol"], held["Meta"], get_mode(mesh)) == ("http", {"team": "a"}, "local")
    assert mesh.clusters["aks"].every("ProxyDefaults") == []


def test_permanent_sync_failure_is_an_error(mesh: FakeFederation, controller: FakeController) -> None:
    del controller
    meta = {entry_resources.DATACENTER: "eks"}
    mesh.wan.store("aks").put({"Kind": "proxy-defaults", "Name": "global", "Config": {}, "Meta": meta})
    mesh.clusters["aks"].put(create_proxy_defaults(config={"protocol": "http"}))
    with pytest.raises(
        MeshkitError, match="Consul did not apply ProxyDefaults global: ExternallyManagedConfig"
    ) as raised:
        settings_step.act(mesh.context())
    assert raised.value.hint.startswith("delete the resource in the datacenter that the message names")
    assert raised.value.detail == 'config entry managed in different datacenter: "eks"'


def test_concurrently_created_resource_is_kept(
    mesh: FakeFederation, controller: FakeController, monkeypatch: pytest.MonkeyPatch
) -> None:
    del controller
    cluster = mesh.clusters["aks"]
    plain, waiting = cluster.create, [create_proxy_defaults("shop", config={"protocol": "tcp"})]

    def create(manifest: dict[str, Any]) -> Any:
        if waiting:
            cluster.put(waiting.pop())
        return plain(manifest)

    monkeypatch.setattr(cluster, "create", create)
    settings_step.act(mesh.context())
    (found,) = cluster.every("ProxyDefaults")
    assert found["spec"] == {"config": KEEPALIVE | {"protocol": "tcp"}, "meshGateway": {"mode": "local"}}


def test_concurrently_changed_resource_is_kept(
    mesh: FakeFederation, controller: FakeController, monkeypatch: pytest.MonkeyPatch
) -> None:
    del controller
    cluster = mesh.clusters["aks"]
    cluster.put(create_proxy_defaults(config={"protocol": "http"}))
    plain = cluster.patch

    def patch(*args: Any, **options: Any) -> Any:
        cluster.put(create_proxy_defaults(config={"protocol": "tcp"}))
        return plain(*args, **options)

    monkeypatch.setattr(cluster, "patch", patch)
    with pytest.raises(MeshkitError, match="another program keeps changing the proxy-defaults global"):
        settings_step.act(mesh.context())
    assert (cluster.find(PROXY_DEFAULTS) or {})["spec"] == {"config": {"protocol": "tcp"}}
