"""Test installing the demo application, with the light chart and the official chart."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fakes.federation import FakeFederation
from fakes.proxies import FakeProxies
from meshkit.api import digits, exposing
from meshkit.base.errors import MeshkitError
from meshkit.base.events import ignore
from meshkit.base.model.exposure import ExposeRequest
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation.caller import Caller
from meshkit.services.expose import proxy_credentials, traffic_rules

NAMESPACE = Ref("Namespace", "digits")
CALLER = Caller(ignore, lambda _: None, bytes, None, 60)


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
