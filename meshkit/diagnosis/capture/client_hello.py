"""Parse TLS ClientHellos for the server name (SNI), the protocols (ALPN) and the TLS versions.

See RFC 8446 4.1.2, RFC 6066 3 and RFC 7301. Names may contain any text. A ClientHello with a post-quantum key share can
need two TCP segments, and live captures contain only the first, so its start is enough.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from io import BytesIO

from meshkit.diagnosis.capture.pod.packet_truncation import get_record_end, is_client_hello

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


def parse(payload: bytes) -> Hello | None:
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
