"""Test configuring failover, with the light chart and the official chart."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from fakes.consul import FakeConsul
from fakes.federation import FakeFederation
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.events import Note
from meshkit.base.model.federation_state import ServiceFailover
from meshkit.clusters.backends.client_protocols import Consul, Ref
from meshkit.mesh.federation import service_failover
from meshkit.mesh.federation.charts.official import entry_resources
from meshkit.mesh.federation.probe_targets import latency

API, WEB = ServiceFailover("api", ("eks", "aks")), ServiceFailover("web", ("eks",))
EXTENSION = {"name": "builtin/lua", "arguments": {"Script": "return", "Limit": 0}}


def put(mesh: FakeFederation, kind: str, name: str, **settings: Any) -> None:
    """Write a config entry as another program would."""
    mesh.wan.store("aks").put({"Kind": kind, "Name": name, **settings})


def read(mesh: FakeFederation, kind: str, name: str) -> dict[str, Any] | None:
    """Return an entry without the fields that Consul adds."""
    entry = mesh.wan.store("aks").entries.get((kind, name))
    return entry and {key: value for key, value in entry.items() if key not in ("CreateIndex", "ModifyIndex", "Meta")}


@pytest.fixture(params=["light", "hashicorp"])
def either(request: pytest.FixtureRequest, mesh: FakeFederation) -> FakeFederation:
    """Return a federation with the light chart or with the official chart."""
    if request.param == "hashicorp":
        mesh.control(lag=2)
    return mesh


def test_write_and_remove(either: FakeFederation) -> None:
    before = read(either, "proxy-defaults", "global") or {}
    for wanted in (API, WEB):
        assert service_failover.write(either.context(), wanted) is True
        assert service_failover.write(either.context(), wanted) is False
    assert service_failover.list_failovers(either.context()) == (API, WEB)
    for name in ("api", "web"):
        assert service_failover.remove(either.context(), name) is True
        assert service_failover.remove(either.context(), name) is False
    assert service_failover.list_failovers(either.context()) == ()
    assert read(either, "service-resolver", "api") is None
    after = read(either, "proxy-defaults", "global") or {}
    assert after.get("MeshGateway") == before.get("MeshGateway")
    assert not after.get("EnvoyExtensions")


def test_write_replaces_order(either: FakeFederation) -> None:
    service_failover.write(either.context(), API)
    changed = ServiceFailover("api", ("aks",))
    assert service_failover.write(either.context(), changed) is True
    assert service_failover.list_failovers(either.context()) == (changed,)


def test_settings_of_others_stay(mesh: FakeFederation) -> None:
    resolver = {"ConnectTimeout": "3s", "Failover": {"v1": {"Datacenters": ["eks"]}}}
    put(mesh, "service-resolver", "api", **resolver)
    service_failover.write(mesh.context(), API)
    assert (read(mesh, "service-resolver", "api") or {})["ConnectTimeout"] == "3s"
    service_failover.remove(mesh.context(), "api")
    assert read(mesh, "service-resolver", "api") == {"Kind": "service-resolver", "Name": "api", **resolver}


def test_settings_in_custom_resources_stay(mesh: FakeFederation) -> None:
    mesh.control(lag=2)
    cluster = mesh.clusters["aks"]
    resolver = {"connectTimeout": "90s", "subsets": {"v1": {"filter": "Service.Meta.version == v1"}}}
    defaults = {"meshGateway": {"mode": "local"}, "config": {"protocol": "http"}, "envoyExtensions": [EXTENSION]}
    for kind, name, spec in (("ServiceResolver", "api", resolver), ("ProxyDefaults", "global", defaults)):
        meta = {"name": name, "namespace": "shop"}
        cluster.put({"apiVersion": entry_resources.API_VERSION, "kind": kind, "metadata": meta, "spec": spec})

    service_failover.write(mesh.context(), API)
    held = (cluster.find(Ref("ServiceResolver", "api", "shop")) or {})["spec"]
    assert held == resolver | {"failover": {"*": {"targets": [{"datacenter": "eks"}, {"datacenter": "aks"}]}}}
    extensions = (cluster.find(Ref("ProxyDefaults", "global", "shop")) or {})["spec"]["envoyExtensions"]
    assert extensions[0] == EXTENSION
    values = [patch["Value"] for patch in extensions[1]["arguments"]["Patches"]]
    assert {"seconds": 0} in values

    service_failover.remove(mesh.context(), "api")
    assert (cluster.find(Ref("ServiceResolver", "api", "shop")) or {})["spec"] == resolver
    assert (cluster.find(Ref("ProxyDefaults", "global", "shop")) or {})["spec"] == defaults


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"Failover": {"*": {"Datacenters": ["eks"]}}}, "already has failover settings that meshkit did not write"),
        ({"Redirect": {"Service": "cart"}}, "redirects all requests"),
    ],
)
def test_settings_of_others_are_not_replaced(mesh: FakeFederation, settings: dict[str, Any], message: str) -> None:
    put(mesh, "service-resolver", "api", **settings)
    before = dict(mesh.wan.store("aks").entries)
    with pytest.raises(MeshkitError, match=message) as raised:
        service_failover.write(mesh.context(), API)
    assert raised.value.hint
    assert service_failover.remove(mesh.context(), "api") is False
    assert mesh.wan.store("aks").entries == before


def test_concurrent_changes_are_kept(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    plain, waiting = FakeConsul.write_config_entry, [lambda: put(mesh, "service-resolver", "api", ConnectTimeout="3s")]

    def write(self: FakeConsul, entry: dict[str, Any], **options: Any) -> Any:
        if waiting and entry["Kind"] == "service-resolver":
            waiting.pop()()
        return plain(self, entry, **options)

    monkeypatch.setattr(FakeConsul, "write_config_entry", write)
    service_failover.write(mesh.context(), API)
    assert (read(mesh, "service-resolver", "api") or {})["ConnectTimeout"] == "3s"
    assert service_failover.list_failovers(mesh.context()) == (API,)


def test_unreachable_datacenter_is_noted(mesh: FakeFederation) -> None:
    """Failover can be configured while a datacenter is down."""
    mesh.wan.cut("aks", "eks")
    assert service_failover.write(mesh.context(), API) is True
    notes = [event for event in mesh.events if isinstance(event, Note)]
    assert [note.scope for note in notes] == ["eks"]


def test_datacenter_without_context_is_noted(mesh: FakeFederation) -> None:
    # The command changed the routing, so it must not end with the exit code for wrong usage.
    context = mesh.context()

    def connect(name: str) -> Consul:
        if name == "eks":
            raise UsageError("found no kubeconfig context for this datacenter", scope=name)
        return context.consul(name)

    assert service_failover.write(replace(context, consul=connect), API) is True
    (note,) = [event for event in mesh.events if isinstance(event, Note)]
    assert note.scope == "eks"
    assert "found no kubeconfig context" in note.text


def test_resolve_uses_datacenters_with_the_service(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(latency, "measure_latencies", lambda _: {("aks", "eks"): 0.07})
    context = mesh.context()
    assert service_failover.resolve(context, "api", ()).datacenters == ("aks", "eks")
    assert service_failover.resolve(context, "api", ("eks",)) == ServiceFailover("api", ("eks",))
    notes = [event for event in mesh.events if isinstance(event, Note)]
    assert notes[-1] == Note("service api does not exist yet", "eks")
