"""Test converting config entries to custom resources and back."""

from __future__ import annotations

import re
from typing import Any

import pytest

from meshkit.mesh.consul import config_entries
from meshkit.mesh.consul.config_entries import Intention
from meshkit.mesh.federation.charts.official import entry_resources
from meshkit.mesh.federation.charts.official.entry_resources import create_entry, create_resource

KIND = "ServiceIntentions"
HTTP = {
    "PathPrefix": "/",
    "Methods": ["GET"],
    "Header": [{"Name": "x-team", "Exact": "a", "IgnoreCase": True, "Invert": True}],
}
PERMISSIONS = {"Action": "allow", "HTTP": HTTP, "JWT": {"Providers": [{"Name": "okta"}]}}
CLAIMS = {"Name": "okta", "VerifyClaims": [{"Path": ["perms", "role"], "Value": "admin"}]}


def entry(*sources: dict[str, Any], name: str = "api", **more: Any) -> dict[str, Any]:
    """Return an entry as meshkit writes it."""
    return {"Kind": "service-intentions", "Name": name, "Sources": list(sources), **more}


def from_consul(written: dict[str, Any]) -> dict[str, Any]:
    """Return an entry as Consul returns it."""
    added = {"Type": "consul", "Precedence": 9, "Namespace": "default", "Partition": "default", "LegacyID": ""}
    sources = [added | source for source in reversed(written["Sources"])]
    filled = {"Namespace": "default", "Partition": "default", "CreateIndex": 7, "ModifyIndex": 9, "Hash": 1}
    return written | filled | {"Sources": sources, "JWT": written.get("JWT"), "Meta": {"x": "y"}}


ENTRIES = [
    pytest.param(entry({"Name": "web", "Action": "allow"}), id="allow"),
    pytest.param(entry({"Name": "*", "Action": "deny"}, name="*"), id="default deny"),
    pytest.param(entry({"Name": "web", "Action": "allow", "Description": "meshkit run ab until x"}), id="description"),
    pytest.param(entry({"Name": "web", "Permissions": [PERMISSIONS]}), id="permissions"),
    pytest.param(entry({"Name": "web", "Peer": "p", "Action": "deny"}, {"Name": "web", "Action": "allow"}), id="peer"),
    pytest.param(entry({"Name": "web", "SamenessGroup": "g", "Action": "deny"}), id="sameness group"),
    pytest.param(entry({"Name": "web", "Action": "allow"}, JWT={"Providers": [CLAIMS]}), id="claims"),
]


@pytest.mark.parametrize("written", ENTRIES)
def test_entry_survives_conversion(written: dict[str, Any]) -> None:
    back = create_entry(create_resource(written, "consul", {}))
    assert back == written
    assert entry_resources.is_equivalent(back, from_consul(written))
    assert create_entry(create_resource(from_consul(written), "consul", {})).keys() == written.keys()
    assert entry_resources.is_expressible(from_consul(written))


def test_create_spec_uses_resource_spelling() -> None:
    sources = [{"Name": "web", "Permissions": [PERMISSIONS], "Description": "d"}]
    made = create_resource(entry(*sources, JWT={"Providers": [CLAIMS]}), "consul", {"a": "b"}, migrate=True)
    header = {"name": "x-team", "exact": "a", "ignoreCase": True, "invert": True}
    permission = {
        "action": "allow",
        "http": {"pathPrefix": "/", "methods": ["GET"], "header": [header]},
        "jwt": {"providers": [{"name": "okta"}]},
    }
    claims = {"name": "okta", "verifyClaims": [{"path": ["perms", "role"], "value": "admin"}]}
    assert made == {
        "apiVersion": "consul.hashicorp.com/v1alpha1",
        "kind": "ServiceIntentions",
        "metadata": {
            "name": "meshkit-api",
            "namespace": "consul",
            "labels": {"a": "b"},
            "annotations": {"consul.hashicorp.com/migrate-entry": "true"},
        },
        "spec": {
            "destination": {"name": "api"},
            "sources": [{"name": "web", "permissions": [permission], "description": "d"}],
            "jwt": {"providers": [claims]},
        },
    }


@pytest.mark.parametrize(
    ("one", "other"),
    [
        pytest.param({"Action": "allow"}, {"Action": "deny"}, id="action"),
        pytest.param({"Action": "allow"}, {"Action": "allow", "Description": "d"}, id="description"),
        pytest.param({"Action": "allow"}, {"Permissions": [PERMISSIONS]}, id="permissions"),
        pytest.param({"Action": "allow"}, {"Action": "allow", "Peer": "p"}, id="peer"),
    ],
)
def test_is_equivalent_detects_differences(one: dict[str, Any], other: dict[str, Any]) -> None:
    assert not entry_resources.is_equivalent(entry({"Name": "web", **one}), entry({"Name": "web", **other}))


def test_is_expressible_rejects_other_partition() -> None:
    assert not entry_resources.is_expressible(entry({"Name": "web", "Action": "allow"}, Partition="other"))


def test_get_entry_name_ignores_other_namespaces() -> None:
    spec = {"destination": {"name": "api", "namespace": "other"}}
    assert entry_resources.get_entry_name({"kind": KIND, "spec": spec}) == ""
    spec = {"destination": {"name": "api", "namespace": "default"}}
    assert entry_resources.get_entry_name({"kind": KIND, "spec": spec}) == "api"
    assert entry_resources.get_entry_name({"kind": KIND}) == ""
    assert entry_resources.create_spec(entry(Namespace="other"))["destination"] == {"name": "api", "namespace": "other"}


def test_resource_without_sources_is_converted() -> None:
    empty = create_entry({"kind": KIND, "spec": {"destination": {"name": "api"}}})
    added = config_entries.with_intention(empty, Intention("web", "api", "allow"))
    assert added["Sources"] == [{"Name": "web", "Action": "allow"}]


NAMES = ("*", "api", "a", "any", "Api", "API", "a_b", "a.b", "a-b", "_", "é", "x" * 63, "x" * 64, "x" * 200, "-a", "a-")


def test_create_name_is_unique_and_valid() -> None:
    made = [entry_resources.create_name(name) for name in NAMES]
    assert len(set(made)) == len(NAMES)
    for name in made:
        assert re.fullmatch(r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*", name), name
        assert len(name) <= 253
        assert name not in NAMES
    assert made[:2] == ["meshkit.any", "meshkit-api"]


def test_entry_with_old_gateway_limits_is_not_applied() -> None:
    wanted = config_entries.with_gateway_limits(None)
    old = wanted | {"UpstreamConfig": {"Defaults": {"Limits": config_entries.GATEWAY_LIMITS | {"MaxConnections": 5}}}}
    assert not entry_resources.is_applied(wanted, old)
    assert not entry_resources.is_applied(wanted, wanted | {"UpstreamConfig": None})
    assert entry_resources.is_applied(wanted, wanted | {"TransparentProxy": {}, "ModifyIndex": 7})
