"""Define the type of captured packets."""

from __future__ import annotations

from typing import NamedTuple

OUTGOING = 4
"""The type of outgoing packets (PACKET_OUTGOING in linux/if_packet.h). Incoming packets have the types 0 to 3."""


class Point(NamedTuple):
    """The place in a host at which a packet was recorded. It is not exact if the file doesn't name the interface."""

    place: tuple[object, ...]
    is_exact: bool


class Packet(NamedTuple):
    """A packet that starts with its IP header.

    ``data`` may be truncated, and ``size`` is the original length in bytes. ``outgoing`` is whether the capturing host
    sent the packet, or None if unknown. ``point`` is known for packets from files.
    """

    time_ns: int
    outgoing: bool | None
    size: int
    data: bytes
    point: Point | None = None
