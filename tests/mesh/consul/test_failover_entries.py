"""Test the config entries for failover."""

from __future__ import annotations

from typing import Any

import pytest

from meshkit.base.model.federation_state import ServiceFailover
from meshkit.mesh.consul import failover_entries

OTHER = {"Name": "builtin/lua", "Arguments": {"Script": "function envoy_on_request(handle) end"}}
OWN = {"Name": "builtin/property-override", "Arguments": {"Patches": [{"Path": "/outlier_detection", "Value": {}}]}}


def defaults(**settings: Any) -> dict[str, Any]:
    return {"Kind": "proxy-defaults", "Name": "global", **settings}


def resolver(**settings: Any) -> dict[str, Any]:
    return {"Kind": "service-resolver", "Name": "api", **settings}


def test_parse_returns_what_was_written() -> None:
    found = failover_entries.parse(
        [failover_entries.with_services(None, ["api"])],
        [
            failover_entries.with_targets(None, "api", ["b", "c"]),
            resolver(Name="web", Failover={"*": {"Datacenters": ["c"]}}),
        ],
    )
    assert found == (ServiceFailover("api", ("b", "c")), ServiceFailover("web", ("c",), managed=False))


def test_with_services_keeps_other_extensions_and_settings() -> None:
    before = defaults(Config={"protocol": "http"}, EnvoyExtensions=[OTHER, OWN], ModifyIndex=7)
    one = failover_entries.with_services(before, ["api"])
    two = failover_entries.with_services(one, ["api", "web"])
    assert failover_entries.get_services(two) == ("api", "web")
    assert two["EnvoyExtensions"][:2] == [OTHER, OWN]
    assert len(two["EnvoyExtensions"]) == 3
    after = failover_entries.with_services(two, [])
    assert after == defaults(Config={"protocol": "http"}, EnvoyExtensions=[OTHER, OWN])


def test_renewal_follows_services() -> None:
    old = failover_entries.with_services(defaults(EnvoyExtensions=[OTHER, OWN]), ["api"])
    new = failover_entries.with_services(old, ["api"], renews=True)
    assert (failover_entries.has_renewal(old), failover_entries.has_renewal(new)) == (False, True)
    assert new["EnvoyExtensions"][:-1] == old["EnvoyExtensions"]
    assert failover_entries.with_services(new, ["api"], renews=True) == new
    assert failover_entries.with_services(new, [], renews=True)["EnvoyExtensions"] == [OTHER, OWN]


@pytest.mark.parametrize(
    ("before", "after"),
    [
        pytest.param(None, None, id="no resolver"),
        pytest.param(resolver(ConnectTimeout="3s"), resolver(ConnectTimeout="3s"), id="other settings"),
        pytest.param(
            resolver(Failover={"v1": {"Datacenters": ["b"]}}),
            resolver(Failover={"v1": {"Datacenters": ["b"]}}),
            id="failover of a subset",
        ),
    ],
)
def test_without_targets_restores_resolver(before: dict[str, Any] | None, after: dict[str, Any] | None) -> None:
    written = failover_entries.with_targets(before, "api", ["b", "c"])
    assert failover_entries.get_targets(written) == ("b", "c")
    assert failover_entries.has_targets(written)
    assert failover_entries.without_targets(written) == after
