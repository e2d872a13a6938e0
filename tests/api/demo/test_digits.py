"""Test installing the demo application, with the light chart and the official chart."""

from __future__ import annotations

import uuid
from dataclasses import replace

import pytest

from fakes.federation import FakeFederation
from fakes.proxies import FakeProxies
from meshkit.api import exposing
from meshkit.api.demo import digits
from meshkit.base import kubernetes
from meshkit.base.errors import MeshkitError
from meshkit.base.events import ignore
from meshkit.base.model.exposure import ExposeRequest
from meshkit.base.model.federation_state import ServiceFailover
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.consul.config_entries import Intention
from meshkit.mesh.federation import service_failover, user_intentions
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.install import mesh_releases
from meshkit.services.expose import proxy_credentials, traffic_rules

CREDENTIALS, NAMESPACE = Ref("Secret", "digits-mesh", "digits"), Ref("Namespace", "digits")
CALLER = Caller(ignore, lambda _: None, bytes, None, 60)
OLD_TOKEN = "0a6f1c1e-3c0b-4b53-9a59-6d1c1f0e7a11"


@pytest.fixture(params=["mesh", "official"])
def either(request: pytest.FixtureRequest) -> FakeFederation:
    """Return a federation with the light chart or with the official chart."""
    world = request.getfixturevalue(request.param)
    FakeProxies(world)
    return world


def connect(world: FakeFederation):
    """Return a context with the stored desired state."""
    return replace(world.context(), federation=world.state.identity().federation)


def install(world: FakeFederation) -> None:
    """Install the page in aks and the neural network in eks."""
    context = connect(world)
    digits.install(CALLER, context, *context.clusters)


def remove(world: FakeFederation) -> bool:
    return digits.remove(CALLER, connect(world))


def install_old(world: FakeFederation) -> None:
    """Create the objects of a demo with version 0.1 of the chart."""
    context = connect(world)
    official = context.federation.official
    for dc, name in (("aks", digits.FRONTEND), ("aks", digits.BACKEND), ("eks", digits.BACKEND)):
        context.kube[dc].apply(kubernetes.create_namespace("digits"))
        context.helm(dc).install(name, "digits", mesh_releases.get_digits_chart(), {"inject": official}, "meshkit demo")
    if not official:
        accessor = uuid.uuid5(uuid.NAMESPACE_URL, f"meshkit:{context.state.identity().id}:digits")
        context.consul("aks").write_token(OLD_TOKEN, str(accessor), {"Description": "meshkit: digits"})
        for cluster in world.clusters.values():
            metadata = {"name": CREDENTIALS.name, "namespace": "digits", "labels": kubernetes.MANAGED}
            cluster.put({"kind": "Secret", "metadata": metadata})
    user_intentions.write(context, Intention(digits.FRONTEND, digits.BACKEND, "allow"))
    service_failover.write(context, ServiceFailover(digits.BACKEND, ("eks", "aks")))


def interrupt(*_: object) -> None:
    raise MeshkitError("interrupted")


def test_install_and_remove(either: FakeFederation) -> None:
    before = set(either.wan.store("aks").entries)
    for _ in "first", "second":
        install(either)
    assert either.wan.helms["aks"].values(digits.FRONTEND, "digits")["backend"]["host"] == "digits-recognizer"
    assert either.wan.helms["eks"].release(digits.FRONTEND, "digits") is None
    (exposure,) = connect(either).federation.exposures
    assert str(exposure) == "digits-recognizer from aks and eks to aks/digits"
    assert traffic_rules.read(connect(either)).newest.weights == {"digits-recognizer": {"eks": 100}}

    assert remove(either) is True
    assert remove(either) is False
    assert connect(either).federation.exposures == ()
    assert set(either.wan.store("aks").entries) == before


@pytest.mark.parametrize("action", [install, remove])
def test_old_demo_leaves_nothing_after_interruption(either: FakeFederation, monkeypatch, action) -> None:
    install_old(either)
    with monkeypatch.context() as patch:
        patch.setattr(service_failover, "remove", interrupt)
        with pytest.raises(MeshkitError, match="interrupted"):
            action(either)

    action(either)

    context = connect(either)
    assert bool(context.federation.exposures) is (action is install)
    assert not [name for _, name in either.wan.store("aks").entries if name.startswith("digits")]
    assert context.consul("aks").token(OLD_TOKEN) is None
    assert all(cluster.find(CREDENTIALS) is None for cluster in either.clusters.values())


def test_users_namespace_is_neither_used_nor_deleted(mesh: FakeFederation) -> None:
    mesh.clusters["eks"].put({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "digits"}})

    with pytest.raises(MeshkitError, match="eks: can't install the demo application: namespace digits exists"):
        install(mesh)

    assert mesh.clusters["aks"].find(NAMESPACE) is None
    assert remove(mesh) is False
    assert mesh.clusters["eks"].find(NAMESPACE)


def test_removal_refuses_namespace_of_users_exposure(either: FakeFederation) -> None:
    install(either)
    exposing.expose(CALLER, connect(either), ExposeRequest(["eks/shop/backend"], ["aks/digits"]), dry_run=False)
    with pytest.raises(MeshkitError) as raised:
        remove(either)
    assert raised.value.hint.endswith("meshkit expose delete backend --to aks/digits")
    assert len(connect(either).federation.exposures) == 2


def test_interrupted_removal_leaves_no_intention(either: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    before = set(either.wan.store("aks").entries)
    install(either)
    with monkeypatch.context() as patch:
        patch.setattr(proxy_credentials, "write_intentions", interrupt)
        with pytest.raises(MeshkitError, match="interrupted"):
            remove(either)

    assert remove(either) is True
    assert set(either.wan.store("aks").entries) == before
