"""Exchange lists of WAN members with a Consul server, as the servers do with each other once a minute.

With mesh gateways, Consul's API refuses to start an exchange. A request and its response have the same format, so one
server's encrypted response can be sent unchanged to another server.
https://github.com/hashicorp/memberlist/blob/v0.5.2/net.go (``pushPullMsg`` and ``encryptLocalState``)
"""

from __future__ import annotations

import base64
import secrets
import struct

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from meshkit.base.errors import UnreachableError
from meshkit.clusters.backends.base.kube import Kube

WAN_PORT = 8302
TIMEOUT_S = 5.0

_HEADER = struct.Struct(">BI")
"""The type of a message, and the length of its body."""

_ENCRYPTED = 10
_VERSION = b"\x01"
_NONCE_BYTES = 12
_TAG_BYTES = 16
_NO_MEMBERS = b"\x06\x80"
"""The type ``pushPullMsg`` and an empty MessagePack map."""


def create_empty_list(key: str) -> bytes:
    """Return a list without members, encrypted with a gossip key in base64."""
    nonce = secrets.token_bytes(_NONCE_BYTES)
    header = _HEADER.pack(_ENCRYPTED, len(_VERSION + nonce + _NO_MEMBERS) + _TAG_BYTES)
    return header + _VERSION + nonce + AESGCM(base64.b64decode(key)).encrypt(nonce, _NO_MEMBERS, header)


def exchange(kube: Kube, pod: str, namespace: str, members: bytes) -> bytes:
    """Send a list that the server merges into its own list, and return the server's list. Raise MeshkitError."""
    data = kube.loopback_send(pod, namespace, WAN_PORT, members, TIMEOUT_S, until_closed=True).data
    if len(data) <= _HEADER.size or _HEADER.unpack_from(data) != (_ENCRYPTED, len(data) - _HEADER.size):
        raise UnreachableError(f"{pod} did not send its list of WAN members", scope=kube.context)
    return data
