"""Detect the purpose of a connection through a mesh gateway from its TLS ClientHello.

The ClientHello has the server name (SNI), the protocols (ALPN) and the TLS versions. See RFC 8446 4.1.2, RFC 6066 3 and
RFC 7301. Names may contain any text. A ClientHello with a post-quantum key share can need two TCP segments, and live
captures contain only the first, so its start is enough.

Consul defines its names in https://github.com/hashicorp/consul/blob/v1.22.7/agent/connect/sni.go for services, in
``ServerSNI`` in tlsutil/config.go for servers, and in agent/pool/conn.go for protocols.
"""

from __future__ import annotations

import re
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from io import BytesIO
from typing import Literal

from meshkit.diagnosis.capture.pod.captured_packets import get_record_end, is_client_hello

SERVER_NAME = b"\0\0"
ALPN = b"\0\x10"
SUPPORTED_VERSIONS = b"\0\x2b"
VERSIONS = {0x0301: "TLS 1.0", 0x0302: "TLS 1.1", 0x0303: "TLS 1.2", 0x0304: "TLS 1.3"}
GREASE = frozenset(bytes((byte, byte)) for byte in range(0x0A, 0x100, 0x10))
"""Values without a meaning, which clients add to test servers (RFC 8701)."""

SESSION_ID = 43
"""Offset of the session ID in bytes.

It follows the record header, the message header, the version and the random bytes.
"""


@dataclass(frozen=True)
class Hello:
    """The names in a ClientHello. ``server_name`` is empty without an SNI, and ``versions`` if they are cut off."""

    server_name: str = ""
    protocols: tuple[str, ...] = ()
    is_complete: bool = True
    versions: tuple[str, ...] = ()


def parse_hello(payload: bytes) -> Hello | None:
    """Parse the first bytes that a client sent. Return None if the bytes are not the start of a ClientHello."""
    if not is_client_hello(payload):
        return None
    data = BytesIO(payload[: get_record_end(payload)])
    extensions = dict[bytes, bytes]()
    data.seek(SESSION_ID)
    with suppress(EOFError):
        for size in (1, 2, 1):  # session ID, cipher suites and compression methods
            _read_vector(data, size)
        data.read(2)  # length of all extensions
        while kind := data.read(2):
            extensions[kind] = _read_vector(data, 2)
    name = extensions.get(SERVER_NAME, b"")[5:].decode("ascii", "backslashreplace")
    protocols = tuple(_read_protocols(extensions.get(ALPN, b"")))
    is_complete = len(payload) >= get_record_end(payload)
    # Clients without TLS 1.3 name their version only at the start of the message.
    offered = extensions.get(SUPPORTED_VERSIONS, b"")[1:] or (payload[9:11] if is_complete else b"")
    return Hello(name, protocols, is_complete, _read_versions(offered))


def _read_versions(content: bytes) -> tuple[str, ...]:
    pairs = (content[place : place + 2] for place in range(0, len(content) - 1, 2))
    return tuple(VERSIONS.get(int.from_bytes(pair), f"0x{pair.hex()}") for pair in pairs if pair not in GREASE)


def _read_protocols(content: bytes) -> list[str]:
    names = BytesIO(content[2:])
    found = []
    while length := names.read(1):
        if (name := names.read(length[0])) not in GREASE:
            found.append(name.decode(errors="backslashreplace"))
    return found


def _read_vector(data: BytesIO, size: int) -> bytes:
    """Return the content of a field that starts with its length in ``size`` bytes. Raise EOFError if it is cut off."""
    length = int.from_bytes(data.read(size), "big")
    content = data.read(length)
    if len(content) < length:
        raise EOFError
    return content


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
