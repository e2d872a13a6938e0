"""Send data on several connections and pings on another one, and collect the receiver's reports."""

from __future__ import annotations

import math
import os
import selectors
import socket
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from meshkit.probes.bandwidth.pod import kernel, wire
from meshkit.probes.bandwidth.pod.connections import TransferError, describe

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
                raise TransferError("broken", describe(error)) from error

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
            "path": kernel.describe_path(next(iter(self._streams))),
            **summarize_reports(self._reports, self._test.seconds, is_capped=not self._left),
        }

    def _take_snapshot(self) -> _Snapshot:
        return _Snapshot(time.monotonic(), kernel.read_busy_s(), kernel.read_counters(list(self._streams)))

    def _load(self, until: float) -> None:
        while (now := time.monotonic()) < until and self._left:
            if now >= self._ping_at:
                self._rtts[now] = None
                self._ping.sendall(wire.PING_FORMAT.pack(now))
                self._ping_at = now + wire.TICK_S
                self._has_data += map(kernel.has_unsent_data, self._streams)
            self._poll(min(until, self._ping_at) - now, is_sending=True)

    def _drain(self, until: float) -> None:
        while time.monotonic() < until:
            if None not in self._rtts.values() and all(each.arrived >= each.sent for each in self._streams.values()):
                return
            self._poll(wire.TICK_S, is_sending=False)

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
        form = wire.PING_FORMAT if connection is self._ping else wire.REPORT_FORMAT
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
        has_stalled = wanted - at > 2 * wire.TICK_S  # the receiver reports only new bytes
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
