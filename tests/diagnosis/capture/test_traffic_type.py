"""Test detecting the purpose of connections."""

from __future__ import annotations

import pytest

from diagnosis.capture.traffic import TRUST
from meshkit.diagnosis.capture import traffic_type
from meshkit.diagnosis.capture.client_hello import Hello

SAID = {
    f"backend.default.aks.internal.{TRUST}": ("service", "service backend in aks"),
    f"v2.backend.default.aks.internal.{TRUST}": ("service", "service backend (subset v2) in aks"),
    f"aks.internal.{TRUST}": ("gateway", "gateway of aks"),
    f"BACKEND.default.AKS.internal.{TRUST}": ("service", "service BACKEND in AKS"),
    f"server.default.aks.internal.{TRUST}": ("service", "service server in aks"),
    f"web.shop.aks.internal.{TRUST}": ("service", "service web.shop in aks"),
    f"web.default.eu.aks.internal-v1.{TRUST}": ("service", "service web.default.eu in aks"),
    f"web.default.default.partner.external.{TRUST}": ("peer", "service web of peer partner"),
    f"near.default.aks.query.{TRUST}": ("query", "query near in aks"),
    f"server.aks.peering.{TRUST}": ("peering", "peering with aks"),
    f"eu.aks.internal-v1.{TRUST}": ("gateway", "gateway of aks"),
    "server.aks.consul": ("server", "servers of aks, unknown protocol"),
    "www.example.com": ("other", "name www.example.com"),
    "": ("no name", "TLS without SNI"),
}


@pytest.mark.parametrize(("name", "said"), SAID.items(), ids=[name or "none" for name in SAID])
def test_sni_determines_type(name: str, said: tuple[str, str]) -> None:
    found = traffic_type.classify(Hello(name))
    assert (found.kind, found.label) == said


@pytest.mark.parametrize(
    ("name", "protocol", "label"),
    [
        ("consul-server-0.server.aks.consul", "consul/wan-gossip/packet", "WAN gossip to aks"),
        ("consul-server-0.server.aks.consul", "consul/wan-gossip/stream", "WAN gossip to aks"),
        ("server.aks.consul", "consul/rpc-multi", "server RPC in aks"),
        ("consul-server-0.server.aks.mesh.example", "consul/rpc-single", "server RPC in aks"),
        ("server.aks.consul", "consul/rpc-grpc", "server RPC in aks"),
        ("server.aks.consul", "h2", "servers of aks, unknown protocol"),
    ],
)
def test_protocol_determines_server_traffic(name: str, protocol: str, label: str) -> None:
    assert traffic_type.classify(Hello(name, (protocol,))).label == label


def test_hello_without_name_can_be_truncated() -> None:
    assert traffic_type.classify(Hello(is_complete=False)).label == "truncated ClientHello"
