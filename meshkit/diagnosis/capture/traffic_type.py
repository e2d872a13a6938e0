"""Detect the purpose of a connection through a mesh gateway from its SNI and ALPN protocols.

Consul defines these names in https://github.com/hashicorp/consul/blob/v1.22.7/agent/connect/sni.go for services,
in ``ServerSNI`` in tlsutil/config.go for servers, and in agent/pool/conn.go for protocols.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from functools import lru_cache
from typing import Literal

from meshkit.diagnosis.capture.client_hello import Hello

WAN_GOSSIP = frozenset({"consul/wan-gossip/packet", "consul/wan-gossip/stream"})
RPC = "consul/"

Kind = Literal[
    "wan gossip",
    "server rpc",
    "server",
    "service",
    "query",
    "peer",
    "peering",
    "gateway",
    "other",
    "no name",
    "not tls",
    "cut",
    "silent",
    "open before",
    "rest",
]

FORMS: tuple[tuple[Kind, str], ...] = (
    ("service", "(?:<subset>.)?<service>.<namespace>.<datacenter>.internal"),
    ("service", "(?:<subset>.)?<service>.<namespace>.<partition>.<datacenter>.internal-v1"),
    ("peer", "<service>.<namespace>.<partition>.<datacenter>.external"),
    ("query", "<service>.(?=default.)<namespace>.<datacenter>.query"),
    ("gateway", "<datacenter>.internal"),
    ("gateway", "<partition>.<datacenter>.internal-v1"),
    ("peering", "server.<datacenter>.peering"),
    ("server", "(?:[^.]+.)?server.<datacenter>"),
)
"""The names that Consul puts before a domain. ``<field>`` matches one label, and a dot matches only a dot."""

PATTERNS = tuple(
    (kind, re.compile(re.sub(r"<(\w+)>", r"(?P<\1>[^.]+)", form.replace(".", r"\.")) + r"\..+", re.IGNORECASE))
    for kind, form in FORMS
)

LABELS: dict[Kind, str] = {
    "wan gossip": "WAN gossip to {dc}",
    "server rpc": "server RPC in {dc}",
    "server": "servers of {dc}, unknown protocol",
    "service": "service {service} in {dc}",
    "query": "query {service} in {dc}",
    "peer": "service {service} of peer {dc}",
    "peering": "peering with {dc}",
    "gateway": "gateway of {dc}",
    "other": "name {name}",
    "no name": "TLS without SNI",
    "not tls": "not TLS",
    "cut": "truncated ClientHello",
    "silent": "no ClientHello",
    "open before": "opened before the capture",
    "rest": "other",
}


@dataclass(frozen=True)
class TrafficType:
    """The purpose of a connection. For the kind ``peer``, ``datacenter`` is the peer's name."""

    kind: Kind
    datacenter: str = ""
    service: str = ""
    subset: str = ""
    name: str = ""
    namespace: str = ""
    partition: str = ""

    @property
    def label(self) -> str:
        """Return a description such as ``service backend in aks`` or ``WAN gossip to aks``."""
        service = f"{self.service}.{self.namespace}.{self.partition or 'default'}"
        service = service.removesuffix(".default").removesuffix(".default")
        service += f" (subset {self.subset})" if self.subset else ""
        return LABELS[self.kind].format(dc=self.datacenter, service=service, name=self.name)


@lru_cache(4096)
def classify(hello: Hello) -> TrafficType:
    """Return the traffic type for the SNI and the ALPN protocols of a ClientHello."""
    name = hello.server_name
    if not name:
        return TrafficType("no name" if hello.is_complete else "cut")
    for kind, pattern in PATTERNS:
        if found := pattern.fullmatch(name):
            return TrafficType(_classify_server(hello) if kind == "server" else kind, **found.groupdict(""))
    return TrafficType("other", name=name)


def _classify_server(hello: Hello) -> Kind:
    if WAN_GOSSIP.intersection(hello.protocols):
        return "wan gossip"
    return "server rpc" if any(protocol.startswith(RPC) for protocol in hello.protocols) else "server"
