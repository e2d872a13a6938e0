"""Test parsing responses of Envoy's admin interface."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from typing import Any

import pytest

from fakes import envoy as pages
from meshkit.mesh.consul import envoy_admin
from meshkit.mesh.consul.envoy_admin import Proxy

SPIFFE = "spiffe://1111.consul/ns/default/dc/aks/svc/web"


def read(**changes: Any) -> Proxy:
    """Return the data of an Envoy from the responses of its admin interface.

    ``changes`` contains responses that replace the normal ones.
    """
    found = pages.pages("web-proxy", clusters={"local_app": ("127.0.0.1", 8080)}, spiffe=SPIFFE)
    texts = {name: json.dumps(value) for name, value in changes.items()}
    answers = envoy_admin.AdminData(
        envoy_admin.parse_document(texts.get("info", found[envoy_admin.SERVER_INFO])),
        envoy_admin.parse_document(texts.get("certs", found[envoy_admin.CERTS])),
        envoy_admin.parse_document(texts.get("clusters", found[envoy_admin.CLUSTERS])),
        envoy_admin.parse_document(texts.get("config", found[envoy_admin.CONFIG])),
    )
    counters = envoy_admin.parse_counters(found[envoy_admin.STATS])
    return envoy_admin.parse_proxy("web", answers, counters, counters)


def listeners(*entries: Any) -> dict[str, Any]:
    """Return a config dump with dynamic listeners."""
    return pages.config(entries, {})


def test_parse_proxy_returns_certificate_and_root() -> None:
    found = read()

    assert found.leaf
    assert (found.leaf.spiffe, found.leaf.service, found.leaf.trust_domain) == (SPIFFE, "web", "1111.consul")
    assert found.trusted == {"c"}


def test_parse_proxy_ignores_ca_without_spiffe_id() -> None:
    certs = {"certificates": [{"ca_cert": [{"serial_number": "7c", "subject_alt_names": []}], "cert_chain": []}]}
    found = read(certs=certs)

    assert (found.leaf, found.trusted) == (None, frozenset())


@pytest.mark.parametrize(
    ("health", "reason"),
    [
        ({"eds_health_status": "HEALTHY"}, ""),
        ({}, ""),
        ({"eds_health_status": "UNHEALTHY"}, "unhealthy"),
        ({"eds_health_status": "HEALTHY", "failed_outlier_check": True}, "failed_outlier_check"),
    ],
)
def test_parse_proxy_returns_why_endpoint_is_unhealthy(health: dict[str, Any], reason: str) -> None:
    address = {"socket_address": {"address": "10.0.0.1", "port_value": 80}}
    hosts = [{"address": address, "health_status": health}]
    found = read(clusters={"cluster_statuses": [{"name": "x", "host_statuses": hosts}]}).clusters["x"]

    assert found.endpoints == (("10.0.0.1", 80, reason),)
    assert bool(found.healthy) == (not reason)


def test_parse_proxy_returns_rejected_configuration() -> None:
    entry = {"name": "public_listener:1", "error_state": {"details": "no such filter"}}
    found = read(config=listeners(entry))

    assert found.rejected == ("public_listener:1: no such filter",)


def test_parse_proxy_returns_warming_listeners() -> None:
    assert read(config=listeners({"name": "all", "warming_state": {}})).warming == ("all",)


def test_envoy_without_listeners_is_not_configured() -> None:
    assert not read(config={"configs": []}).configured
    assert read(config=listeners({"name": "all"})).configured


@pytest.mark.parametrize("answer", [{}, {"certificates": None}, {"configs": None}, {"cluster_statuses": None}])
def test_parse_proxy_accepts_empty_responses(answer: dict[str, Any]) -> None:
    found = read(info=answer, certs=answer, clusters=answer, config=answer)

    assert (found.leaf, dict(found.clusters), found.configured) == (None, {}, False)


def test_parse_counters_ignores_internal_counters() -> None:
    text = pages.stats({"cluster.a.upstream_cx_total": 2, "cluster.self_admin.upstream_cx_total": 9, "http.admin.x": 1})

    assert envoy_admin.parse_counters(text) == {"cluster.a.upstream_cx_total": 2, "control_plane.connected_state": 0}


def test_get_increases() -> None:
    assert envoy_admin.get_increases({"a": 1, "b": 5, "c": 2}, {"a": 3, "b": 4, "c": 2, "d": 1}) == {"a": 2, "d": 1}


@pytest.mark.parametrize("text", ["", "nonsense", "[]", "3"])
def test_parse_document_rejects_other_json(text: str) -> None:
    with pytest.raises(ValueError, match=r".+"):
        envoy_admin.parse_document(text)


def test_parse_flags_ignores_old_lines_and_other_logs() -> None:
    since = datetime(2026, 1, 1, 12, tzinfo=UTC)
    lines = (
        "[2026-01-01 12:00:00.000][1][warning][config] not JSON",
        '{"start_time": "2026-01-01T11:59:59.000Z", "response_flags": "NR"}',
        '{"start_time": "2026-01-01T12:00:01.000Z", "response_flags": "UF,URX"}',
        '{"start_time": "2026-01-01T12:00:02.000Z", "response_flags": "UF"}',
        '{"start_time": "2026-01-01T12:00:03.000Z", "response_flags": "-"}',
        '{"start_time": "2026-01-01T12:00:03.000Z", "response_flags": null}',
        '{"other": 1}',
        "[1]",
    )

    assert envoy_admin.parse_flags("\n".join(lines), since) == ("UF", "URX")


@pytest.mark.parametrize(
    ("info", "seconds"), [({"uptime_current_epoch": "3661s"}, 3661.0), ({"uptime_current_epoch": "x"}, 0.0), ({}, 0.0)]
)
def test_parse_proxy_returns_uptime(info: dict[str, str], seconds: float) -> None:
    found = envoy_admin.parse_proxy(
        "pod", envoy_admin.AdminData(info, {}, {}, {}), {}, {"cluster.a.upstream_cx_total": 10**6}
    )

    assert found.uptime_s == seconds
    assert found.is_busy("upstream_cx_total") is (seconds > 0)


@pytest.mark.parametrize("clusters", [[], [{"cluster": {"name": "server.eks.consul"}}]])
def test_gateway_with_own_listener_is_configured_only_with_clusters(clusters: list[Any]) -> None:
    configs = [
        {"@type": "v3.ListenersConfigDump", "static_listeners": [{"listener": {"name": envoy_admin.GATEWAY_LISTENER}}]},
        {"@type": "v3.ClustersConfigDump", "dynamic_active_clusters": clusters},
    ]
    assert read(config={"configs": configs}).configured == bool(clusters)
