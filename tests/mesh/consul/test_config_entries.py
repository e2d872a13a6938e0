"""Test creating and changing config entries."""

from __future__ import annotations

import copy
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshkit.mesh.consul.config_entries import (
    ANY,
    DEFAULT_DENY,
    KEEPALIVE,
    OWNED,
    Intention,
    find_matching_intention,
    find_permission_pairs,
    gateway_mode,
    intentions,
    with_gateway_limits,
    with_gateway_settings,
    with_intention,
    without_intention,
    writable,
)

FOREIGN: dict[str, Any] = {
    "Kind": "service-intentions",
    "Name": "db",
    "Meta": {"team": "storage"},
    "JWT": {"Providers": [{"Name": "okta"}]},
    "CreateIndex": 12,
    "ModifyIndex": 34,
    "Hash": 56,
    "Sources": [
        {"Name": "web", "Action": "deny", "Type": "consul", "Description": "theirs", "Precedence": 9, "LegacyID": "x"},
        {"Name": "web", "Peer": "other-cloud", "Action": "allow", "Precedence": 9},
        {"Name": "api", "Permissions": [{"Action": "allow", "HTTP": {"PathPrefix": "/v1"}}], "Precedence": 9},
        {"Name": "*", "Action": "deny", "Precedence": 8},
    ],
}
COMPUTED = {"CreateIndex", "ModifyIndex", "Hash"}


def sources(entry: dict[str, Any] | None, name: str) -> list[dict[str, Any]]:
    assert entry is not None
    return [source for source in entry["Sources"] if source["Name"] == name]


def test_new_entry_has_owner_metadata() -> None:
    assert with_intention(None, Intention("web", "db", "allow")) == {
        "Kind": "service-intentions",
        "Name": "db",
        "Sources": [{"Name": "web", "Action": "allow"}],
        "Meta": OWNED,
    }


def test_with_intention_keeps_other_fields() -> None:
    changed = with_intention(FOREIGN, Intention("web", "db", "allow"))
    assert (changed["Meta"], changed["JWT"]) == (FOREIGN["Meta"], FOREIGN["JWT"])
    assert {"Name": "web", "Action": "allow", "Type": "consul", "Description": "theirs"} in changed["Sources"]
    assert sources(changed, "api")[0]["Permissions"] == FOREIGN["Sources"][2]["Permissions"]
    assert sources(changed, "*") == [{"Name": "*", "Action": "deny"}]


def test_sources_from_peers_are_kept() -> None:
    peer = {"Name": "web", "Peer": "other-cloud", "Action": "allow"}
    assert peer in with_intention(FOREIGN, Intention("web", "db", "deny"))["Sources"]
    assert sources(without_intention(FOREIGN, "web"), "web") == [peer]


def test_action_replaces_http_permissions() -> None:
    # Consul rejects sources that have both an action and HTTP permissions.
    assert sources(with_intention(FOREIGN, Intention("api", "db", "deny")), "api") == [
        {"Name": "api", "Action": "deny"}
    ]


def test_description_is_replaced() -> None:
    changed = with_intention(FOREIGN, Intention("web", "db", "allow"), "by meshkit verify")
    assert [s["Description"] for s in sources(changed, "web") if "Peer" not in s] == ["by meshkit verify"]


def test_empty_description_removes_existing_one() -> None:
    changed = with_intention(FOREIGN, Intention("web", "db", "allow"), "")
    assert {"Name": "web", "Action": "allow", "Type": "consul"} in changed["Sources"]


def test_with_intention_is_idempotent() -> None:
    once = with_intention(FOREIGN, Intention("web", "db", "allow"))
    assert with_intention(once, Intention("web", "db", "allow")) == once


def test_without_intention_keeps_other_sources() -> None:
    changed = without_intention(FOREIGN, "*")
    assert changed is not None
    assert [s["Name"] for s in changed["Sources"]] == ["web", "web", "api"]
    assert without_intention(FOREIGN, "nobody") == writable(FOREIGN)


def test_without_intention_returns_none_without_sources() -> None:
    assert without_intention(with_intention(None, Intention("web", "db", "allow")), "web") is None
    assert without_intention({"Kind": "service-intentions", "Name": "db", "Sources": None}, "web") is None


def test_with_intention_accepts_null_sources() -> None:
    # For an empty list of sources, Consul returns null.
    entry = {"Kind": "service-intentions", "Name": "db", "Sources": None}
    assert with_intention(entry, Intention("web", "db", "allow"))["Sources"] == [{"Name": "web", "Action": "allow"}]


def test_computed_fields_are_removed() -> None:
    changed = with_intention(FOREIGN, Intention("new", "db", "allow"))
    assert not COMPUTED & set(changed)
    assert not any(key == "Precedence" or key.startswith("Legacy") for s in changed["Sources"] for key in s)


def test_arguments_are_not_modified() -> None:
    before = copy.deepcopy(FOREIGN)
    with_intention(FOREIGN, Intention("web", "db", "allow"))
    without_intention(FOREIGN, "web")
    assert before == FOREIGN


def test_intentions_omits_permissions_and_peers() -> None:
    assert intentions([FOREIGN]) == (Intention("web", "db", "deny"), Intention("*", "db", "deny"))
    assert find_permission_pairs([FOREIGN]) == (("api", "db"),)


PRECEDENCE = {
    "an exact pair before all": ("web", "db", 0),
    "the destination for any source before a source for any destination": ("api", "db", 1),
    "a source for any destination before the default": ("web", "cache", 2),
    "the default for the rest": ("api", "cache", 3),
}
RULES = (
    Intention("web", "db", "allow"),
    Intention(ANY, "db", "deny"),
    Intention("web", ANY, "allow"),
    DEFAULT_DENY,
)


@pytest.mark.parametrize(("source", "destination", "winner"), PRECEDENCE.values(), ids=PRECEDENCE.keys())
def test_find_matching_intention_uses_precedence(source: str, destination: str, winner: int) -> None:
    for rules in (RULES, RULES[::-1]):
        assert find_matching_intention(rules, source, destination) == RULES[winner]


def test_find_matching_intention_returns_none_without_match() -> None:
    assert find_matching_intention(RULES[:1], "api", "db") is None
    assert find_matching_intention((), "api", "db") is None


NAMES = st.sampled_from(["a", "b", ANY])
RULE = st.builds(Intention, NAMES, NAMES, st.sampled_from(["allow", "deny"]))


@given(st.lists(RULE, max_size=6), NAMES, NAMES)
def test_last_written_intention_applies(rules: list[Intention], source: str, destination: str) -> None:
    entries: dict[str, dict[str, Any]] = {}
    for rule in rules:
        entries[rule.destination] = with_intention(entries.get(rule.destination), rule)
    last = {(rule.source, rule.destination): rule for rule in rules}
    found = intentions(tuple(entries.values()))
    assert set(found) == set(last.values())
    assert find_matching_intention(found, source, destination) == find_matching_intention(
        tuple(last.values()), source, destination
    )


def test_with_gateway_settings_keeps_other_settings() -> None:
    theirs = {
        "Kind": "proxy-defaults",
        "Name": "global",
        "Config": {"protocol": "http"},
        "MeshGateway": {"Mode": "remote"},
        "Meta": {"team": "net"},
        "ModifyIndex": 7,
    }
    changed = with_gateway_settings(theirs)
    assert gateway_mode([changed]) == "local"
    assert (changed["Config"], changed["Meta"]) == (KEEPALIVE | {"protocol": "http"}, {"team": "net"})
    assert "ModifyIndex" not in changed
    assert with_gateway_settings(None) == {
        "Kind": "proxy-defaults",
        "Name": "global",
        "MeshGateway": {"Mode": "local"},
        "Config": KEEPALIVE,
        "Meta": OWNED,
    }


def test_with_gateway_settings_keeps_users_keepalives() -> None:
    theirs = {"envoy_gateway_remote_tcp_enable_keepalive": False, "envoy_gateway_remote_tcp_keepalive_time": 5}
    changed = with_gateway_settings({"Name": "global", "MeshGateway": {"Mode": "local"}, "Config": theirs})
    assert changed["Config"] == KEEPALIVE | theirs
    assert with_gateway_settings(changed) is changed


@pytest.mark.parametrize(
    "entries", [[], [{"Name": "global"}], [{"Name": "global", "MeshGateway": {}}], [{"Name": "x"}]]
)
def test_gateway_mode_is_empty_by_default(entries: list[dict[str, Any]]) -> None:
    assert gateway_mode(entries) == ""


def test_with_gateway_limits_keeps_users_settings() -> None:
    limits = {"MaxConnections": 50, "MaxPendingRequests": None}
    upstreams = {"Defaults": {"ConnectTimeoutMs": 9, "Limits": limits}, "Overrides": [{"Name": "web"}]}
    changed = with_gateway_limits({"Name": "mesh-gateway", "Protocol": "tcp", "UpstreamConfig": upstreams})
    defaults = {"ConnectTimeoutMs": 9, "Limits": {"MaxConnections": 50, "MaxPendingRequests": 20_000}}
    assert changed == {"Name": "mesh-gateway", "Protocol": "tcp", "UpstreamConfig": upstreams | {"Defaults": defaults}}
    assert with_gateway_limits(changed) is changed
