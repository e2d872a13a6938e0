"""Create the packets of TLS connections to a mesh gateway, truncated as in a capture. scapy would take minutes."""

from __future__ import annotations

import ssl
import struct
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cache
from itertools import chain, count, cycle, islice

from meshkit.diagnosis.capture.packet_headers import ACK, FIN, SYN
from meshkit.diagnosis.capture.pod.captured_packets import Packet

PORT = 8443
CLIENT = 0xC6120000
SERVER = 0xC6130001
"""Addresses in 198.18.0.0/15, which is reserved for benchmarks (RFC 2544)."""

NAME = "backend.default.aks.internal.11111111-2222-3333-4444-555555555555.consul"
HEADERS = struct.Struct("!BxH4xBB2xIIHHIIBBH4x")
MSS = 1400
CONCURRENT = 100
INTERVAL_NS = 20_000
Truncated = tuple[bytes, int]
"""The start of a packet, and its whole length."""


def create_long(packets: int) -> Iterator[Truncated]:
    """Return the packets of 100 concurrent connections that stay open."""
    connections = [_Connection(number).talk(packets) for number in range(CONCURRENT)]
    return islice(map(next, cycle(connections)), packets)


def create_short(packets: int) -> Iterator[Truncated]:
    """Return the packets of connections with 10 packets each."""
    return islice(chain.from_iterable(_Connection(number).talk(1) for number in count()), packets)


def add_times(packets: Iterable[Truncated]) -> list[Packet]:
    """Return the packets as a capture at the server has them."""
    return [
        Packet(number * INTERVAL_NS, outgoing=head[20:22] == PORT.to_bytes(2), size=size, data=head)
        for number, (head, size) in enumerate(packets, 1)
    ]


class _Connection:
    def __init__(self, number: int) -> None:
        self._ends = {True: (CLIENT + 1 + number // 20_000, 40_000 + number % 20_000), False: (SERVER, PORT)}
        self._sequences = {True: 1000, False: 5000}

    def talk(self, requests: int) -> Iterator[Truncated]:
        yield self._send(SYN, by_client=True)
        yield self._send(SYN | ACK, by_client=False)
        yield self._send(ACK, by_client=True)
        yield self._send(ACK, by_client=True, size=len(_create_hello()), kept=_create_hello())
        for _ in range(requests):
            yield self._send(ACK, by_client=False, size=MSS)
            yield self._send(ACK, by_client=True, size=200)
            yield self._send(ACK, by_client=False)
        yield self._send(FIN | ACK, by_client=True)
        yield self._send(FIN | ACK, by_client=False)
        yield self._send(ACK, by_client=True)

    def _send(self, flags: int, *, by_client: bool, size: int = 0, kept: bytes = b"") -> Truncated:
        source, source_port = self._ends[by_client]
        destination, destination_port = self._ends[not by_client]
        acknowledged = self._sequences[not by_client] if flags & ACK else 0
        ip = (0x45, HEADERS.size + size, 64, 6, source, destination)
        tcp = (source_port, destination_port, self._sequences[by_client], acknowledged, 0x50, flags, 65_535)
        self._sequences[by_client] += size + bool(flags & (SYN | FIN))
        return HEADERS.pack(*ip, *tcp) + kept, HEADERS.size + size


@cache
def _create_hello() -> bytes:
    sent = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(ssl.MemoryBIO(), sent, server_hostname=NAME).do_handshake()
    return sent.read()
