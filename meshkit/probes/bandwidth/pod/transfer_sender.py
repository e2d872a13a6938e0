"""Send data on several connections and pings on another one, and collect the receiver's reports.

The sender first opens all connections, and retries while a new load balancer or intention may not work yet. No data
is sent before the receiver has shown its secret. The rate comes from what the receiver reports after the warm-up,
and the pings show the latency under that load.
"""

from __future__ import annotations

import hmac
import math
import os
import selectors
import socket
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from typing import Any

from meshkit.probes.bandwidth.pod import transfer_sockets

CONNECT_TIMEOUT_S = 10.0
RETRY_S = 0.25
NO_ROUTE_STATUSES = (b"200", b"403")
"""The responses of a mesh probe whose chart has no route to the receiver."""


class TransferError(Exception):
    """A failure with a ``kind`` that selects the hint: ``not_connected``, ``foreign``, ``broken`` or ``no_data``."""

    def __init__(self, kind: str, text: str) -> None:
        super().__init__(text)
        self.kind = kind


@dataclass(frozen=True)
class Target:
    """The receiver. ``patience_s`` is how long a new load balancer or intention may take to work."""

    host: str
    port: int
    sender_secret: str = field(repr=False)
    receiver_secret: str = field(repr=False)
    patience_s: float


@contextmanager
def connect(target: Target, kinds: Sequence[str]) -> Iterator[list[socket.socket]]:
    """Yield a non-blocking connection for each kind, or raise TransferError."""
    until = time.monotonic() + target.patience_s
    while True:
        with ExitStack() as opened:
            try:
                connections = [_open(target, kind, opened) for kind in kinds]
                for connection in connections:
                    _check_response(target, connection)
            except (OSError, TransferError) as error:
                if time.monotonic() >= until:
                    kind = error.kind if isinstance(error, TransferError) else "not_connected"
                    raise TransferError(kind, describe_error(error)) from error
            else:
                yield connections
                return
        time.sleep(RETRY_S)


def describe_error(error: Exception) -> str:
    """Return the reason of an error, without its number."""
    text = str(getattr(error, "strerror", "") or error)
    return text[:1].lower() + text[1:]


def _open(target: Target, kind: str, opened: ExitStack) -> socket.socket:
    connection = opened.enter_context(socket.create_connection((target.host, target.port), CONNECT_TIMEOUT_S))
    transfer_sockets.reset_on_close(connection)
    if kind == transfer_sockets.PING:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.sendall(transfer_sockets.create_request(target.sender_secret, kind))
    return connection


def _check_response(target: Target, connection: socket.socket) -> None:
    head = b""
    while transfer_sockets.END_OF_HEAD not in head and len(head) < transfer_sockets.MAX_HEAD_BYTES:
        part = connection.recv(transfer_sockets.MAX_HEAD_BYTES)
        if not part:
            raise TransferError("not_connected", "the connection was closed without a response")
        head += part
    if not hmac.compare_digest(
        transfer_sockets.get_header(head, transfer_sockets.SECRET_HEADER), target.receiver_secret.encode()
    ):
        kind = "foreign" if head[9:12] in NO_ROUTE_STATUSES else "not_connected"
        raise TransferError(kind, "another program responded instead of the receiver")
    connection.setblocking(False)  # noqa: FBT003 - it takes no keywords


CHUNK_BYTES = 1 << 20
WARM_UP_SHARE = 0.2
"""The first part of a test, which doesn't count because TCP starts slowly."""

DRAIN_S = 5.0
"""Longest wait for the data that is still in buffers, which would slow down the next test."""

FIRST_CREDIT_BYTES = 128 << 10
CREDIT_S = 0.5
CREDIT_ROUND_TRIPS = 4


@dataclass(frozen=True)
class Test:
    """The caps of one test. ``max_in_flight`` limits the bytes in the buffers of proxies, and is 0 without proxies."""

    seconds: float
    max_bytes: int
    max_in_flight: int = 0
    rtt_s: float = 0.0


@dataclass
class _Stream:
    """A data connection. ``credit`` is how many bytes may be in flight."""

    credit: float
    sent: int = 0
    arrived: int = 0
    period_began: float = 0.0
    arrived_before: int = 0


@dataclass(frozen=True)
class _Snapshot:
    at: float
    busy_s: float
    counters: dict[str, int]


class Sender:
    """Runs one test. Without ``data`` connections, it measures only the latency. ``announce`` gets its phases."""

    def __init__(
        self, test: Test, ping: socket.socket, data: Sequence[socket.socket], announce: Callable[[str], None]
    ) -> None:
        self._test = test
        self._ping = ping
        self._announce = announce
        self._streams = {each: _Stream(FIRST_CREDIT_BYTES if test.max_in_flight else math.inf) for each in data}
        self._payload = memoryview(os.urandom(CHUNK_BYTES))  # a VPN can't compress it
        self._selector = selectors.DefaultSelector()
        self._unread = dict.fromkeys((ping, *data), b"")
        self._left = test.max_bytes
        self._ping_at = 0.0
        self._has_data: list[bool] = []
        self._rtts: dict[float, float | None] = {}
        self._reports: dict[float, tuple[int, float]] = {}

    def run(self) -> dict[str, Any]:
        """Return the results, or raise TransferError."""
        with self._selector:
            for connection in self._unread:
                self._selector.register(connection, selectors.EVENT_READ)
            try:
                return self._measure()
            except OSError as error:
                raise TransferError("broken", describe_error(error)) from error

    def _measure(self) -> dict[str, Any]:
        start = self._take_snapshot()
        self._load(start.at + WARM_UP_SHARE * self._test.seconds)
        warm = self._take_snapshot()
        self._has_data.clear()
        self._announce("warm")
        self._load(start.at + self._test.seconds)
        end = self._take_snapshot()
        self._announce("stopped")
        if not self._left and end.at - warm.at < warm.at - start.at:
            warm = start  # too little is left after the warm-up
        self._drain(end.at + DRAIN_S)
        now = time.monotonic()
        # A ping without a response has taken at least until now.
        rtts = [now - at if rtt is None else rtt for at, rtt in self._rtts.items() if at >= warm.at]
        if not self._streams:
            return {"rtts": rtts}
        if not self._reports:
            raise TransferError("no_data", "the connections opened, but no data arrived")
        return {
            "rtts": rtts,
            "sent_bytes": self._test.max_bytes - self._left,
            "is_capped": not self._left,
            "sender_busy": (end.busy_s - warm.busy_s) / (end.at - warm.at),
            "starved": self._has_data.count(False) / len(self._has_data) if self._has_data else None,
            "tcp": {name: value - warm.counters[name] for name, value in end.counters.items()},
            "path": transfer_sockets.describe_path(next(iter(self._streams))),
            **summarize_reports(self._reports, self._test.seconds, is_capped=not self._left),
        }

    def _take_snapshot(self) -> _Snapshot:
        return _Snapshot(
            time.monotonic(), transfer_sockets.read_busy_s(), transfer_sockets.read_counters(list(self._streams))
        )

    def _load(self, until: float) -> None:
        while (now := time.monotonic()) < until and self._left:
            if now >= self._ping_at:
                self._rtts[now] = None
                self._ping.sendall(transfer_sockets.PING_FORMAT.pack(now))
                self._ping_at = now + transfer_sockets.TICK_S
                self._has_data += map(transfer_sockets.has_unsent_data, self._streams)
            self._poll(min(until, self._ping_at) - now, is_sending=True)

    def _drain(self, until: float) -> None:
        while time.monotonic() < until:
            if None not in self._rtts.values() and all(each.arrived >= each.sent for each in self._streams.values()):
                return
            self._poll(transfer_sockets.TICK_S, is_sending=False)

    def _poll(self, timeout_s: float, *, is_sending: bool) -> None:
        for connection, stream in self._streams.items():
            can_send = is_sending and self._get_room(stream) > 0
            self._selector.modify(connection, selectors.EVENT_READ | (selectors.EVENT_WRITE if can_send else 0))
        for key, events in self._selector.select(timeout_s):
            if isinstance(key.fileobj, socket.socket):
                if events & selectors.EVENT_READ:
                    self._read(key.fileobj)
                if events & selectors.EVENT_WRITE:
                    self._write(key.fileobj)

    def _get_room(self, stream: _Stream) -> int:
        return int(min(CHUNK_BYTES, self._left, stream.credit - (stream.sent - stream.arrived)))

    def _write(self, connection: socket.socket) -> None:
        stream = self._streams[connection]
        try:
            size = connection.send(self._payload[: self._get_room(stream)])
        except BlockingIOError:
            return
        stream.sent += size
        self._left -= size

    def _read(self, connection: socket.socket) -> None:
        part = connection.recv(CHUNK_BYTES >> 4)
        if not part:
            raise TransferError("broken", "the connection was closed")
        form = transfer_sockets.PING_FORMAT if connection is self._ping else transfer_sockets.REPORT_FORMAT
        data = self._unread[connection] + part
        whole = len(data) - len(data) % form.size
        self._unread[connection] = data[whole:]
        for fields in form.iter_unpack(data[:whole]):
            if connection is self._ping:
                self._rtts[fields[0]] = time.monotonic() - fields[0]
            else:
                arrived, total, at, busy_s = fields
                self._reports[at] = (total, busy_s)
                self._add_credit(self._streams[connection], arrived, at)

    def _add_credit(self, stream: _Stream, arrived: int, at: float) -> None:
        """Allow as many bytes in flight as arrive in several round trips, so that the credit doesn't limit the rate.

        Without a credit, each proxy would buffer megabytes for each connection, and a small gateway could run out of
        memory.
        """
        stream.arrived = arrived
        if self._test.max_in_flight:
            wanted = max(stream.credit, FIRST_CREDIT_BYTES + arrived - stream.arrived_before)
            stream.credit = min(wanted, self._test.max_in_flight / len(self._streams))
            if at - stream.period_began > CREDIT_S + CREDIT_ROUND_TRIPS * self._test.rtt_s:
                stream.period_began = at
                stream.arrived_before = arrived


def summarize_reports(reports: dict[float, tuple[int, float]], seconds: float, *, is_capped: bool) -> dict[str, float]:
    """Return what arrived after the warm-up. ``reports`` has the bytes and busy seconds by the receiver's time."""
    times = sorted(reports)
    length_s = min(seconds, times[-1] - times[0]) if is_capped else seconds
    ends = []
    for wanted in (times[0] + WARM_UP_SHARE * length_s, times[0] + length_s):
        at = max(each for each in times if each <= wanted + 1e-6)
        has_stalled = wanted - at > 2 * transfer_sockets.TICK_S  # the receiver reports only new bytes
        ends.append((wanted if has_stalled else at, *reports[at]))
    (began_s, bytes_before, busy_before_s), (ended_s, bytes_after, busy_after_s) = ends
    measured_s = ended_s - began_s
    arrived = bytes_after - bytes_before
    busy_s = busy_after_s - busy_before_s
    return {
        "measured_s": measured_s,
        "arrived_bytes": arrived,
        "receiver_busy": busy_s / measured_s if measured_s else 0.0,
    }
