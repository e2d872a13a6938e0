"""Test the objects that the official chart lacks for its servers."""

from __future__ import annotations

import json

import pytest

from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.mesh.federation.charts.official import official_values


def read_server_settings(datacenter: Datacenter, service: Manifest | None) -> dict[str, object]:
    return dict(json.loads(official_values.create_server_settings(datacenter, service)["data"]["meshkit.json"]))


def test_server_api_has_same_ports_with_both_charts() -> None:
    spec = official_values.create_server_service(Datacenter("a", "a"))["spec"]
    assert {port["name"]: (port["port"], port["targetPort"]) for port in spec["ports"]} == {
        "https": (8501, 8501),
        "grpc-tls": (8503, 8502),
        "serfwan-udp": (8302, 8302),
    }
    assert spec["selector"] == {"app": "consul", "component": "server"}


def test_official_servers_do_not_leave_when_they_stop() -> None:
    assert read_server_settings(Datacenter("a", "a"), None)["leave_on_terminate"] is False


def test_official_servers_block_acl_bootstrap() -> None:
    settings = read_server_settings(Datacenter("a", "a"), None)
    assert settings["http_config"] == {"block_endpoints": ["/v1/acl/bootstrap"]}


@pytest.mark.parametrize(("servers", "expected"), [(1, "10.43.0.10"), (3, None)])
def test_single_server_advertises_service_address(servers: int, expected: str | None) -> None:
    service = {"spec": {"clusterIP": "10.43.0.10"}}
    assert read_server_settings(Datacenter("a", "a", servers=servers), service).get("advertise_addr_wan") == expected
