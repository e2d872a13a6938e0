"""Find the canceled requests in an HTTP/2 connection of Envoy that still waits for its first lane.

Envoy writes a request to the relay at once. If the client gives up, Envoy closes an HTTP/1 connection, but only adds a
frame to an HTTP/2 connection. The application would still get that request, long after its client has repeated it.

The relay can't remove the request, because later headers depend on its headers. So it refuses the whole connection, and
Envoy sends the other requests again. RFC 9113 describes the frames.
"""

from __future__ import annotations

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
HEADER_BYTES = 9
RST_STREAM = 3

EMPTY_SETTINGS = bytes.fromhex("000000 04 00 00000000")
GOAWAY = bytes.fromhex("000008 07 00 00000000 00000000 00000000")
REFUSAL = EMPTY_SETTINGS + GOAWAY
"""A server's answer that it has processed no request."""

STALE_S = 1.0
"""The wait from which the relay refuses. A handshake is shorter, because Envoy can't repeat a large upload."""


def has_canceled_request(sent: bytes) -> bool:
    """Return whether the first bytes of a connection are HTTP/2, and reset a stream."""
    if not sent.startswith(PREFACE):
        return False
    position = len(PREFACE)
    while position + HEADER_BYTES <= len(sent):
        if sent[position + 3] == RST_STREAM:
            return True
        position += HEADER_BYTES + int.from_bytes(sent[position : position + 3])
    return False
