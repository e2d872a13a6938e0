"""Test parsing responses of the Consul API."""

from __future__ import annotations

from typing import Any

import pytest

from meshkit.diagnosis.trace.common import consul_catalog
from meshkit.diagnosis.trace.common.consul_catalog import Rule


def entry(destination: str, source: str, action: str = "allow", **more: Any) -> dict[str, Any]:
    """Return a service-intentions entry with one source."""
    return {"Kind": "service-intentions", "Name": destination, "Sources": [{"Name": source, "Action": action} | more]}


@pytest.mark.parametrize(
    ("entries", "allowed", "expected"),
    [
        ([entry("web", "app", "deny"), entry("*", "*", "allow")], True, Rule("deny", "app", "web")),
        ([entry("web", "*", "deny"), entry("*", "app", "allow")], True, Rule("deny", "*", "web")),
        ([entry("*", "app", "allow"), entry("*", "*", "deny")], False, Rule("allow", "app", "*")),
        ([entry("*", "*", "deny")], False, Rule("deny", "*", "*")),
        ([entry("web", "app", "allow", Peer="other")], False, Rule("deny")),
        ([entry("web", "app", "", Permissions=[{}])], False, Rule("permissions", "app", "web")),
        ([entry("web", "app") | {"JWT": {"Providers": [{}]}}], False, Rule("permissions", "app", "web")),
        ([entry("web", "app", "deny") | {"JWT": {"Providers": [{}]}}], False, Rule("deny", "app", "web")),
        ([], True, Rule("allow")),
        ([], False, Rule("deny")),
        ([], None, None),
    ],
)
def test_find_rule(
    entries: list[dict[str, Any]],
    allowed: bool | None,  # noqa: FBT001 - a column of the table
    expected: Rule | None,
) -> None:
    """The destination's name takes precedence over the source's. Intentions for cluster peers don't apply."""
    assert consul_catalog.find_rule(entries, "app", "web", allowed=allowed) == expected


@pytest.mark.parametrize(("statuses", "unwell"), [("cc", 2), ("cp", 0), ("p", 0), ("", 0)])
def test_find_critical_checks_ignores_them_if_an_instance_is_healthy(statuses: str, unwell: int) -> None:
    words = {"c": "critical", "p": "passing"}
    entries = [{"Checks": [{"Name": "answers", "Status": words[letter]}]} for letter in statuses]

    assert len(consul_catalog.find_critical_checks(entries)) == unwell


def test_parse_chain_puts_failover_targets_last() -> None:
    targets = {
        "a": {"Service": "web", "Datacenter": "gcp"},
        "b": {"Service": "web", "ServiceSubset": "v2", "Datacenter": "aks", "Subset": {"Filter": "x == 1"}},
    }
    nodes = {"resolver:web": {"Resolver": {"Failover": {"Targets": ["a"]}}}}
    found = consul_catalog.parse_chain({"Chain": {"Protocol": "http", "Nodes": nodes, "Targets": targets}})

    assert [(t.datacenter, t.subset, t.filter, t.failover) for t in found.targets] == [
        ("aks", "v2", "x == 1", False),
        ("gcp", "", "", True),
    ]
    assert found.protocol == "http"


def test_parse_instances_uses_address_and_checks_of_node() -> None:
    node = {"Node": "n", "Address": "10.0.0.1"}
    checks = [{"CheckID": "serfHealth", "Status": "critical", "Output": " gone \n"}, {"Name": "b", "Status": "passing"}]
    found = consul_catalog.parse_instances([{"Node": node, "Service": {"ID": "web", "Port": 80}, "Checks": checks}])[0]

    assert (found.address, found.port, [check.name for check in found.critical]) == ("10.0.0.1", 80, ["serfHealth"])
    assert found.critical[0].output == "gone"


def test_parse_instances_returns_upstreams_with_defaults() -> None:
    upstreams = [{"DestinationName": "web", "LocalBindPort": 9000}]
    service = {"ID": "p", "Port": 20000, "Proxy": {"LocalServicePort": 8080, "Upstreams": upstreams}}
    found = consul_catalog.parse_instances([{"Node": {"Node": "n"}, "Service": service}])[0]

    assert found.local == ("127.0.0.1", 8080)
    assert found.upstreams[0].datacenter == ""


def test_get_wan_addresses_falls_back_to_service_address() -> None:
    tagged = {
        "Service": {
            "Address": "10.0.0.1",
            "Port": 8443,
            "TaggedAddresses": {"wan": {"Address": "1.2.3.4", "Port": 443}},
        }
    }
    plain = {"Service": {"Address": "10.0.0.1", "Port": 8443}}

    assert consul_catalog.get_wan_addresses({"aks": [tagged, plain], "eks": []}) == {
        "aks": (("1.2.3.4", 443), ("10.0.0.1", 8443)),
        "eks": (),
    }


def test_get_root_serials_returns_hexadecimal() -> None:
    assert consul_catalog.get_root_serials({"Roots": [{"SerialNumber": 12}, {"SerialNumber": 255}]}) == {"c", "ff"}
