"""Exchange lists of WAN members with a Consul server, as the servers do with each other once a minute.

With mesh gateways, Consul's API refuses to start an exchange. A request and its response have the same format, so one
server's encrypted response can be sent unchanged to another server.
https://github.com/hashicorp/memberlist/blob/v0.5.2/net.go (``pushPullMsg`` and ``encryptLocalState``)
"""

from __future__ import annotations

import base64
import secrets
import struct
from collections.abc import Mapping, Sequence

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from meshkit.base.errors import UnreachableError
from meshkit.clusters.backends.client_protocols import Kube

WAN_PORT = 8302
TIMEOUT_S = 5.0

_HEADER = struct.Struct(">BI")
"""The type of a message, and the length of its body."""

_ENCRYPTED = 10
_VERSION = b"\x01"
_NONCE_BYTES = 12
_TAG_BYTES = 16
_PUSH_PULL = b"\x06"
_LEFT = 3
_PROTOCOLS = bytes([1, 5, 2, 2, 5, 4])
"""The lowest, the highest and the used protocol version of memberlist, and then of Serf."""


def create_empty_list(key: str) -> bytes:
    """Return a list without members, encrypted with a gossip key in base64."""
    return _encrypt(key, _PUSH_PULL + _pack_map({}))


def create_departures(key: str, members: Sequence[str], incarnation: int) -> bytes:
    """Return a list in which these members have left. Servers ignore unknown members, and lower incarnations."""
    message = _PUSH_PULL + _pack_map({"Nodes": len(members)})
    for name in members:
        message += _pack_map({"Name": name.encode(), "Incarnation": incarnation, "State": _LEFT, "Vsn": _PROTOCOLS})
    return _encrypt(key, message)


def _pack_map(fields: Mapping[str, int | bytes]) -> bytes:
    """Return a map with up to 15 fields in MessagePack."""
    pairs = (_pack_value(name.encode()) + _pack_value(value) for name, value in fields.items())
    return bytes([0x80 | len(fields)]) + b"".join(pairs)


def _pack_value(value: int | bytes) -> bytes:
    """Return a value as uint 32 or str 16."""
    return struct.pack(">BI", 0xCE, value) if isinstance(value, int) else struct.pack(">BH", 0xDA, len(value)) + value


def _encrypt(key: str, message: bytes) -> bytes:
    nonce = secrets.token_bytes(_NONCE_BYTES)
    header = _HEADER.pack(_ENCRYPTED, len(_VERSION + nonce + message) + _TAG_BYTES)
    return header + _VERSION + nonce + AESGCM(base64.b64decode(key)).encrypt(nonce, message, header)


def exchange(kube: Kube, pod: str, namespace: str, members: bytes) -> bytes:
    """Send a list that the server merges into its own list, and return the server's list. Raise MeshkitError."""
    data = kube.loopback_send(pod, namespace, WAN_PORT, members, TIMEOUT_S, until_closed=True).data
    if len(data) <= _HEADER.size or _HEADER.unpack_from(data) != (_ENCRYPTED, len(data) - _HEADER.size):
        raise UnreachableError(f"{pod} did not send its list of WAN members", scope=kube.context)
    return data
