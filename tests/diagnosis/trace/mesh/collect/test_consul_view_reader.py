"""Test reading the Consul data that a path depends on."""

from __future__ import annotations

from typing import Any

import pytest

from fakes.consul import FakeConsul
from fakes.shop import Shop
from meshkit.base.errors import RejectedError, UnreachableError
from meshkit.diagnosis.trace.common.consul_catalog import Chain, ChainTarget, Rule
from meshkit.diagnosis.trace.engine.hops import ServicePath, ServiceRef
from meshkit.diagnosis.trace.mesh.collect import consul_view_reader
from meshkit.diagnosis.trace.mesh.sidecar_evidence import ConsulView

ROUTE = ServicePath(ServiceRef("eks", "frontend"), ServiceRef("aks", "backend"))
ENTRIES = [
    {"Kind": "service-intentions", "Name": "backend", "Sources": [{"Name": "frontend", "Action": "allow"}]},
    {"Kind": "service-intentions", "Name": "closed", "Sources": [{"Name": "frontend", "Action": "deny"}]},
]


def leads(*services: str, failover: str = "") -> Chain:
    """Return a discovery chain that leads to these services, and optionally to a failover target."""
    spare = (ChainTarget(failover, "", "gcp", failover=True),) if failover else ()
    return Chain(targets=(*(ChainTarget(service, "", "aks") for service in services), *spare))


@pytest.mark.parametrize(
    ("answers", "expected"),
    [
        ({consul_view_reader.CHAIN: leads("backend")}, Rule("allow", "frontend", "backend")),
        ({consul_view_reader.CHAIN: leads("backend", failover="closed")}, Rule("allow", "frontend", "backend")),
        ({consul_view_reader.CHAIN: leads("closed")}, Rule("deny", "frontend", "closed", "closed")),
        (
            {consul_view_reader.CHAIN: leads("other"), consul_view_reader.DEFAULT_INTENTION: False},
            Rule("deny", target="other"),
        ),
        ({consul_view_reader.CHAIN: leads("other")}, None),
        ({consul_view_reader.CHAIN: leads("backend", "closed")}, None),
        ({}, Rule("allow", "frontend", "backend")),
        ({consul_view_reader.INTENTIONS: None}, None),
    ],
    ids=["itself", "fails over", "redirected", "by default", "unknown default", "split", "no chain", "no intentions"],
)
def test_find_rule(answers: dict[str, Any], expected: Rule | None) -> None:
    assert consul_view_reader._find_rule({consul_view_reader.INTENTIONS: ENTRIES} | answers, ROUTE) == expected


def read_view(shop: Shop) -> ConsulView:
    """Return the data that the Consul servers of the source's datacenter report."""
    context = shop.mesh.context()
    view, _ = consul_view_reader.read_view(context, context.federation.secondaries[0], ROUTE.source, ROUTE)
    return view


def test_invalid_chain_contains_consul_message(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    def reject(*_: object) -> None:
        raise RejectedError('service "consul: x" has an unknown subset', scope="eks")

    monkeypatch.setattr(FakeConsul, "discovery_chain", reject)
    assert read_view(shop).chain == Chain(error='service "consul: x" has an unknown subset')


def test_error_of_unreachable_servers_keeps_scope(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: object) -> None:
        raise UnreachableError("the Consul server did not respond", scope="eks")

    for method in ("_get_authorized_store", "_require_servers"):
        monkeypatch.setattr(FakeConsul, method, fail)
    with pytest.raises(UnreachableError) as raised:
        read_view(shop)
    assert (raised.value.scope, raised.value.text) == ("eks", "the Consul server did not respond")
