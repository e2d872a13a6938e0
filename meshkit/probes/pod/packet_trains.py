"""Count the packets that a link loses, by sending trains of tiny packets over the connections of network probes.

A train needs no further connection, and so no further port of a NAT. Each packet is a TCP segment with one byte, and
the bytes are the start of a TLS record that never ends. So the remote kernel acknowledges them, while the gateway or
the agent only waits. The local kernel counts the segments that it had to send again, and those that then arrived
twice (RFC 2883). The difference is the loss in this direction, which a mere delay doesn't raise.

A train begins with a short part, and one packet of the full size that shows whether the link silently drops large
packets. It goes on only while the link may be lossy. All of this needs Linux 4.19.
"""

from __future__ import annotations

import socket
import struct
import sys
from collections.abc import Callable, Generator
from contextlib import suppress
from time import monotonic, time
from typing import Any, NamedTuple

from meshkit.base.model.thresholds import HEAVY_LOSS
from meshkit.probes.outages.packet_loss import TRAIN_PAUSE_S, LossScore, PacketCount
from meshkit.probes.sample import Sample
from meshkit.probes.transport.probe_loop import WAIT_FOR_KEY, Expired, Loop, Steps, Wait

SHORT_TRAIN = 80
"""With a loss of 5%, 98% of these trains lose a packet. With 1%, more than half of them do."""
LONG_TRAIN = 880
IN_FLIGHT = 40
"""The most unacknowledged packets, so that a train fills no queue."""
TRAIN_S = 4.5
"""The longest time for a train. An agent waits 5 s for a request, and Envoy 15 s for a ClientHello."""
MIN_PAUSE_S = 0.02

RECORD_HEADER = b"\x16\x03\x01\x3f\xff"
"""The header of a TLS handshake record with 16,383 bytes (RFC 8446, 5.1)."""
LARGE_BYTES = 1460
"""The payload that fills a packet of 1,500 bytes."""
LARGE_ATTEMPTS = 4

ESTABLISHED = 1
TCP_INFO = struct.Struct("=B15xI8xI36xI28xI16xQ28xI56xI")
"""The fields of ``Counters`` in struct tcp_info of linux/tcp.h."""


class Counters(NamedTuple):
    """What the kernel knows about a connection. ``acknowledged`` counts bytes and the SYN."""

    state: int
    mss: int
    acknowledged_out_of_order: int
    rtt_us: int
    resent: int
    acknowledged: int
    data_packets: int
    duplicates: int


def read_counters(connection: Any) -> Counters:
    """Return a connection's counters, also after its end. Raise OSError if the system lacks them."""
    if sys.platform == "linux":
        info = connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, TCP_INFO.size)
        if len(info) == TCP_INFO.size:
            return Counters(*TCP_INFO.unpack(info))
    raise OSError("the kernel doesn't count duplicate packets")


class Train:
    """The packets on one connection."""

    def __init__(self, connection: Any) -> None:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._connection = connection
        self._began = time()
        self._first = read_counters(connection)
        self._queued = 0
        self._before_large: PacketCount | None = None
        self._passes_large: bool | None = None

    def count(self) -> PacketCount:
        """Return the packets so far. The repetitions of a large packet that has not arrived are no loss."""
        if self._before_large and not self._passes_large:
            return self._before_large._replace(passes_large=self._passes_large)
        now = read_counters(self._connection)
        lost = max(0, now.resent - self._first.resent - now.duplicates)
        return PacketCount(self._began, sent=now.data_packets, lost=lost, passes_large=self._passes_large)

    def send(self, packets: int) -> Steps:
        """Send more packets, and wait for their acknowledgments."""
        end = self._queued + packets
        while (delivered := self._read_open().acknowledged - self._first.acknowledged) < end:
            while self._queued < min(end, delivered + IN_FLIGHT):
                self._queue(RECORD_HEADER[self._queued : self._queued + 1] or b"\0")
            yield self._pause()
        if self.count().lost:
            yield self._pause()  # the report of a duplicate follows the acknowledgment

    def send_large(self) -> Steps:
        """Send a large packet. Raise ConnectionError if it keeps vanishing, although a later small one has arrived."""
        before = self._read_open()
        self._before_large = self.count()
        self._queue(bytes(min(before.mss, LARGE_BYTES)))
        self._queue(b"\0")
        while (now := self._read_open()).acknowledged == before.acknowledged:
            if now.acknowledged_out_of_order and now.resent - before.resent >= LARGE_ATTEMPTS:
                self._passes_large = False
                raise ConnectionError("the link drops large packets")
            yield self._pause()
        self._passes_large = True

    def _queue(self, data: bytes) -> None:
        self._queued += self._connection.send(data, socket.MSG_EOR)  # keeps the kernel from joining packets

    def _read_open(self) -> Counters:
        counters = read_counters(self._connection)
        if counters.state != ESTABLISHED:
            raise ConnectionError("the peer has closed the connection")
        return counters

    def _pause(self) -> Wait:
        return WAIT_FOR_KEY, self, monotonic() + max(read_counters(self._connection).rtt_us * 1e-6, MIN_PAUSE_S)


class PacketTrains:
    """Sends the trains of one path, and passes their results to ``sink``."""

    def __init__(self, loop: Loop, sink: Callable[[PacketCount], None]) -> None:
        self._loop = loop
        self._sink = sink
        self._score = LossScore()
        self._due = 0.0

    def take(self, connection: Any) -> None:
        """Close a probe's connection, after a train if one is due."""
        now = monotonic()
        if now < self._due:
            connection.close()
            return
        self._due = now + TRAIN_PAUSE_S
        self._loop.spawn_background(self._run(connection), Sample(), now + TRAIN_S, lambda _: None)

    def _run(self, connection: Any) -> Steps:
        try:
            count = yield from self._send(Train(connection))
        except OSError:  # the kernel is too old
            return
        finally:
            connection.close()
        self._score.add(count)
        self._sink(count)

    def _send(self, train: Train) -> Generator[Wait, Any, PacketCount]:
        """Return the result of a train. Its packets also count if it ends early."""
        with suppress(OSError, Expired):
            yield from train.send(SHORT_TRAIN)
            lost = train.count().lost
            if lost < HEAVY_LOSS * SHORT_TRAIN:  # otherwise, chance could drop all attempts
                yield from train.send_large()
            if lost or self._score.value:
                yield from train.send(LONG_TRAIN - SHORT_TRAIN)
        return train.count()
