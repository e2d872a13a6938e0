"""Define the frames on a lane, and split a lane's decrypted bytes into them.

A frame has one byte for its kind, three for its payload's length, and the payload. A change of the format needs a new
ALPN name, because relays of two releases work together during an update.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from enum import StrEnum
from typing import NamedTuple

from meshkit.base.pod.log import ProgramError

ALPN = "mk-lane/1"

OPEN = 1
"""Starts or resumes a stream, with a ``Request``. When it starts one, DATA follows without waiting."""

OPENED = 2
"""The application has accepted the connection."""

DATA = 3
END = 4
"""The sender's application has ended its side. Nothing else causes a FIN."""

RESET = 5
DONE = 6
"""Each relay ends its part of a stream with one of these two. RESET has a ``Reason``. After both, the lane is free."""

CREDIT = 7
"""Has the number of bytes received, and the number up to which the other relay may send."""

RESUMED = 8
UNKNOWN = 9
"""The answers to an OPEN that resumes a stream. RESUMED has the number of bytes received."""

HELLO = 10
"""The serving relay's first frame, with a ``Hello``."""

PING = 11
PONG = 12
RETIRE = 13
"""Asks the caller to replace this lane once it is free."""

HEADER = struct.Struct("!I")
POSITION = struct.Struct("!Q")
POSITIONS = struct.Struct("!QQ")
REQUEST = struct.Struct("!16s8sIQH??")
HELLO_FIELDS = struct.Struct("!8s8s")
MAX_CONTROL_BYTES = 1024
"""The limit for the payload of each kind but DATA."""


class ProtocolError(ProgramError):
    """The other relay has sent something that no correct relay sends."""


class Reason(StrEnum):
    """Why a stream was reset."""

    RESET = "reset"
    """An application has reset its connection."""
    CUT = "cut"
    """The lane was lost, and the stream could not move to another one."""
    STOPPED = "stopped"
    """A proxy has ended."""
    DENIED = "denied"
    UNKNOWN_PORT = "unknown_port"
    NO_PODS = "no_pods"
    REFUSED = "refused"
    TIMEOUT = "timeout"
    """The application has refused the connection, or has not accepted it in time."""
    BUSY = "busy"
    """The serving relay has reached its memory limit, or its Envoy accepts no connection."""
    UNREACHABLE = "unreachable"
    DRAINED = "drained"
    CONNECTION_LIMIT = "connection_limit"
    MEMORY_LIMIT = "memory_limit"
    """The last four are the calling relay's own reasons."""


class Hello(NamedTuple):
    """The serving pod, and a random name of its relay's process."""

    pod: bytes
    instance: bytes


def get_instance_alpn(instance: bytes) -> str:
    """Return an ALPN name that only one relay selects. So a caller recognizes it a round trip before its HELLO."""
    return f"{ALPN}/{instance.hex()}"


class Request(NamedTuple):
    """The payload of OPEN. ``turn`` counts the stream's earlier lanes, and ``instance`` is that of the first one."""

    stream_id: bytes
    instance: bytes
    turn: int
    received: int
    outage_s: int
    """The outage that the stream must survive, if that is longer than usual."""
    is_known: bool
    """Whether the serving relay has ever answered. Until then, the first OPEN may have been lost."""
    is_http: bool
    key: str
    client: str
    """The client's address, for session affinity."""

    def encode(self) -> bytes:
        """Return the payload."""
        return REQUEST.pack(*self[:-2]) + f"{self.key} {self.client}".encode()


def parse_request(payload: bytes) -> Request:
    """Return the request of an OPEN, or raise ProtocolError."""
    text = payload[REQUEST.size :].decode("latin-1")
    key, space, client = text.partition(" ")
    if not (space and text.isascii() and text.isprintable()):
        raise ProtocolError("malformed request")
    return Request._make((*REQUEST.unpack_from(payload), key, client))


def parse_hello(payload: bytes) -> Hello:
    """Return the fields of a HELLO, or raise ProtocolError."""
    if len(payload) != HELLO_FIELDS.size:
        raise ProtocolError("malformed greeting")
    return Hello._make(HELLO_FIELDS.unpack(payload))


def parse_positions(layout: struct.Struct, payload: bytes) -> tuple[int, ...]:
    """Return the numbers of a CREDIT or a RESUMED, or raise ProtocolError."""
    if len(payload) != layout.size:
        raise ProtocolError("malformed position")
    return layout.unpack(payload)


def parse_reason(payload: bytes) -> Reason:
    """Return the reason of a RESET. One that a later release has added counts as a cut."""
    try:
        return Reason(payload.decode("ascii"))
    except ValueError:
        return Reason.CUT


def encode(kind: int, payload: bytes = b"") -> bytes:
    """Return a frame."""
    return HEADER.pack(kind << 24 | len(payload)) + payload


class FrameParser:
    """Splits the bytes of one lane. It passes a DATA frame on in parts as they arrive, and so holds almost nothing."""

    def __init__(self) -> None:
        self._rest = b""
        self._missing_data = 0

    def parse(self, data: bytes) -> Iterator[tuple[int, bytes]]:
        """Yield the kind and the payload of each frame that these bytes complete, or raise ProtocolError."""
        data = self._rest + data
        position = 0
        while position < len(data):
            if self._missing_data:
                part = data[position : position + self._missing_data]
                position += len(part)
                self._missing_data -= len(part)
                yield DATA, part
                continue
            start = position + HEADER.size
            if start > len(data):
                break
            kind = data[position]
            length = HEADER.unpack_from(data, position)[0] & 0xFFFFFF
            if kind == DATA:
                position = start
                self._missing_data = length
            elif not OPEN <= kind <= RETIRE or length > MAX_CONTROL_BYTES:
                raise ProtocolError("malformed frame")
            elif start + length > len(data):
                break
            else:
                position = start + length
                yield kind, data[start:position]
        self._rest = data[position:]
