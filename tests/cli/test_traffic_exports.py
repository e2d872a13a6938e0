"""Test how meshkit traffic chooses between exposures and exported Services."""

import pytest

from fakes import saved_federations
from fakes.exports import FakeExports
from fakes.recorded_requests import create_failing_pod
from meshkit.services.exports import export_reader
from meshkit.services.expose.requests import record_reader
from meshkit.services.expose.requests.recorded_requests import Record


@pytest.fixture(autouse=True)
def exports(world, meshkit):
    saved_federations.federate(world)
    fake = FakeExports(world)
    assert meshkit("federate", "--service-exports").code == 0
    return fake


def test_export_has_requests(meshkit, exports, monkeypatch):
    exports.export("eks")
    monkeypatch.setattr(record_reader, "read", lambda *_, **__: Record(create_failing_pod(key="backend_shop.80")))
    for name in ("shop/backend", "backend_shop"):
        assert meshkit("traffic", name, "--requests").out.startswith("shop/backend, last 5 min: 41 of about 121")


def test_unread_exports_are_not_reported_as_absent(world, meshkit):
    world.clusters["eks"].faults.unreachable = True
    for line in ("--requests", "shop/backend --requests", "shop/backend"):
        result = meshkit("traffic", *line.split())
        assert result.code == 3, line
        assert "no Service is exposed" not in result.out + result.err


def test_named_exposure_needs_no_exports(meshkit, monkeypatch):
    assert meshkit("expose", "eks/shop/backend", "--to", "aks/web").code == 0
    assert "did you mean shop/backend?" in meshkit("traffic", "shop/backnd", "--requests").err
    monkeypatch.setattr(export_reader, "read", lambda *_: pytest.fail("the command read the exports"))
    assert meshkit("traffic", "shop/backend").code == 0
    assert meshkit("traffic", "shop/backend", "--requests").code == 0
