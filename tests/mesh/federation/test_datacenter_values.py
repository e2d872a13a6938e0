"""Test the Helm values for datacenters."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import yaml
from hypothesis import given
from hypothesis import strategies as st

from meshkit.base.kubernetes import get_value, merge_values
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.mesh.consul.common_values import upstream_ports
from meshkit.mesh.consul.consul_names import TOKENS
from meshkit.mesh.federation.datacenter_values import consul_values, probe_values
from meshkit.mesh.federation.mesh_yaml.mesh_file import from_arguments

FEDERATION = from_arguments(["aks", "eks", "gke"], servers=3, gateways=2)
ADDRESSES = {"aks": "203.0.113.1", "eks": "gateway.eks.example", "gke": "2001:db8::1"}
ARCHIVE = "mesh-probe-agent-0123456789ab"
CHARTS = Path(__file__).parents[3] / "charts"
VALUES = st.recursive(
    st.none() | st.integers() | st.text(max_size=3) | st.lists(st.integers(), max_size=2),
    lambda inner: st.dictionaries(st.sampled_from("abc"), inner, max_size=3),
    max_leaves=8,
)
MAPPINGS = st.dictionaries(st.sampled_from("abc"), VALUES, max_size=3)


def rendered(datacenter: Datacenter, federation: Federation = FEDERATION) -> dict[str, Any]:
    return consul_values(federation, datacenter, ADDRESSES)


def overlaid(values: dict[str, Any]) -> dict[str, Any]:
    """Return the values of datacenter eks with additional values from the user."""
    changed = replace(FEDERATION.datacenters[1], values=values)
    return rendered(changed, replace(FEDERATION, datacenters=(FEDERATION.primary, changed)))


@pytest.mark.parametrize("name", ["aks", "eks"], ids=["primary", "secondary"])
def test_consul_values_match_golden_file(golden: Callable[[str, str], None], name: str) -> None:
    datacenter = next(dc for dc in FEDERATION.datacenters if dc.name == name)
    kind = "primary" if datacenter.primary else "secondary"
    golden(f"consul-values-{kind}.yaml", yaml.safe_dump(rendered(datacenter), sort_keys=False))


def test_probe_values_match_golden_file(golden: Callable[[str, str], None]) -> None:
    values = probe_values(FEDERATION, FEDERATION.primary, ARCHIVE)
    golden("probe-values.yaml", yaml.safe_dump(values, sort_keys=False))


def test_probe_uses_images_from_global_values(golden: Callable[[str, str], None]) -> None:
    theirs = {
        "image": "registry.example/consul:1.22.7",
        "imageEnvoy": "registry.example/envoy:v1.36.4",
        "imagePullPolicy": "Always",
        "imagePullSecrets": [{"name": "registry"}],
        "logLevel": "debug",
    }
    values = probe_values(FEDERATION, replace(FEDERATION.primary, values={"global": theirs}), ARCHIVE)
    assert unknown(values, schema("mesh-probe"), schema("mesh-probe")) == []
    golden("probe-values-registry.yaml", yaml.safe_dump(values, sort_keys=False))


@pytest.mark.parametrize(
    "values",
    [
        pytest.param({}, id="no values"),
        pytest.param({"global": None}, id="nothing in global"),
        pytest.param({"global": {"image": None, "imagePullPolicy": ""}}, id="the official chart's empty defaults"),
        pytest.param({"server": {"image": "registry.example/consul:1"}}, id="an image of the servers alone"),
    ],
)
def test_probe_keeps_default_images(values: dict[str, Any]) -> None:
    assert not {"image", "imageConsul", "imagePullPolicy", "imagePullSecrets"} & set(
        probe_values(FEDERATION, replace(FEDERATION.primary, values=values), ARCHIVE)
    )


def test_probe_values_override_defaults() -> None:
    theirs = {"agent": {"netRaw": True}, "networkPolicies": {"enabled": False}}
    values = probe_values(FEDERATION, replace(FEDERATION.primary, probe=theirs), ARCHIVE)
    assert values["agent"] == {"archive": ARCHIVE, "federation": "mesh", "netRaw": True}
    assert values["networkPolicies"] == {"enabled": False}
    assert unknown(values, schema("mesh-probe"), schema("mesh-probe")) == []


def test_values_match_chart_schemas() -> None:
    for dc in FEDERATION.datacenters:
        assert unknown(rendered(dc), schema("consul"), schema("consul")) == []
        assert unknown(probe_values(FEDERATION, dc, ARCHIVE), schema("mesh-probe"), schema("mesh-probe")) == []


def schema(chart: str) -> dict[str, Any]:
    loaded: dict[str, Any] = json.loads((CHARTS / chart / "values.schema.json").read_text())
    return loaded


def unknown(values: Any, part: dict[str, Any], root: dict[str, Any]) -> list[str]:
    """Return the keys of the values that are not in the chart's schema."""
    if "$ref" in part:
        part = root["definitions"][part["$ref"].rpartition("/")[2]]
    if not isinstance(values, dict) or "properties" not in part:
        return []
    found = [key for key in values if key not in part["properties"]]
    below = [unknown(value, part["properties"].get(key, {}), root) for key, value in values.items()]
    return found + [key for keys in below for key in keys]


def test_only_primary_has_management_token() -> None:
    assert TOKENS["bootstrap"] in json.dumps(rendered(FEDERATION.primary))
    for secondary in FEDERATION.secondaries:
        assert TOKENS["bootstrap"] not in json.dumps(rendered(secondary))
        assert TOKENS["replication"] in json.dumps(rendered(secondary))


def test_only_secondaries_have_primary_gateways() -> None:
    # If the primary had primary gateways, components of the official chart would log in to the wrong datacenter.
    assert rendered(FEDERATION.primary)["global"]["federation"] == {"enabled": True, "primaryRelay": False}
    assert rendered(FEDERATION.secondaries[0])["global"]["federation"] == {
        "enabled": True,
        "primaryDatacenter": "aks",
        "primaryGateways": ["203.0.113.1:443"],
        "primaryRelay": True,
    }


def test_ipv6_gateway_has_brackets() -> None:
    federation = from_arguments(["gke", "aks"])
    values = rendered(federation.secondaries[0], federation)
    assert values["global"]["federation"]["primaryGateways"] == ["[2001:db8::1]:443"]


def test_user_values_override_defaults() -> None:
    values = overlaid(
        {"server": {"storage": "20Gi", "resources": {"limits": {"memory": "1Gi"}}}, "dns": {"enabled": False}}
    )
    assert (values["server"]["storage"], values["server"]["replicas"], values["dns"]) == ("20Gi", 3, {"enabled": False})


@pytest.mark.parametrize("server", [None, "x", []], ids=["nothing", "a text", "a list"])
def test_invalid_server_value_is_kept(server: Any) -> None:
    """Invalid values are passed on to Helm, which reports them."""
    assert overlaid({"server": server})["server"] == server


def test_upstream_ports_depend_on_position() -> None:
    ports = {dc.name: {o.name: p for o, p in upstream_ports(FEDERATION, dc).items()} for dc in FEDERATION.datacenters}
    assert ports == {
        "aks": {"eks": 9102, "gke": 9103},
        "eks": {"aks": 9101, "gke": 9103},
        "gke": {"aks": 9101, "eks": 9102},
    }


@given(MAPPINGS, MAPPINGS)
def test_merge_replaces_all_values_except_mappings(base: dict[str, Any], over: dict[str, Any]) -> None:
    before = json.dumps([base, over])
    merged = merge_values(base, over)
    assert set(merged) == set(base) | set(over)
    for key, value in merged.items():
        if isinstance(base.get(key), dict) and isinstance(over.get(key), dict):
            assert value == merge_values(base[key], over[key])
        else:
            assert value == (over[key] if key in over else base[key])
    assert json.dumps([base, over]) == before


@given(MAPPINGS)
def test_merge_is_idempotent(base: dict[str, Any]) -> None:
    assert merge_values(base, base) == base == merge_values(base, {}) == merge_values({}, base)


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("server.affinity", None),
        ("server.replicas", 0),
        ("server.replicas.more", None),
        ("client.enabled", None),
    ],
)
def test_get_value_returns_none_for_missing_path(path: str, expected: object) -> None:
    assert get_value({"server": {"affinity": None, "replicas": 0}}, path) == expected
