"""Send one UDP request and receive its answer, with kernel timestamps and ICMP errors.

On Linux, the socket is not connected, so that it also receives answers from other addresses. Other systems report ICMP
errors only to connected sockets.
"""

from __future__ import annotations

import socket
import sys
from collections.abc import Generator
from typing import Any

from meshkit.probes.reasons import ProbeFailed
from meshkit.probes.sample import Sample
from meshkit.probes.transport import timed_sockets
from meshkit.probes.transport.host_names import Address
from meshkit.probes.transport.probe_loop import READ, Wait
from meshkit.probes.transport.probe_route import DirectRoute
from meshkit.probes.transport.timed_sockets import bind_source, create_socket

MAX_SIZE = 65535


class Datagram:
    """A UDP socket for one request. Close it after use."""

    def __init__(self, address: Address, route: DirectRoute | None = None) -> None:
        family, self._target = address
        self._socket = create_socket(family, socket.SOCK_DGRAM)
        self._sent_stamp = self._stamp = 0
        self._sent = self._received = timed_sockets.read_clocks()
        try:
            if route and route.source:
                bind_source(self._socket, route.source)
            if sys.platform == "linux":
                timed_sockets.enable_timestamps(self._socket)
                timed_sockets.enable_error_queue(self._socket)
            else:
                # By default, macOS sends at most 9,216 bytes (net.inet.udp.maxdgram).
                self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, MAX_SIZE)
                self._socket.connect(self._target)
        except BaseException:
            self._socket.close()
            raise

    def close(self) -> None:
        """Close the socket."""
        self._socket.close()

    def send(self, data: bytes) -> None:
        """Send the request. Raise OSError if the kernel rejects it."""
        self._sent = timed_sockets.read_clocks()
        try:
            if sys.platform == "linux":
                self._socket.sendto(data, self._target)
            else:
                self._socket.send(data)
        except BlockingIOError as error:
            raise ProbeFailed("internal", "the send buffer is full") from error
        self._read_reports()

    def receive(self) -> Generator[Wait, Any, tuple[bytes, str]]:
        """Return the next datagram and its sender (empty for the target). Raise ProbeFailed for an ICMP error."""
        while True:
            yield self._socket.fileno(), READ, 0.0
            self._read_reports()
            message = timed_sockets.receive(self._socket, MAX_SIZE)
            if message is None:
                continue
            self._received = timed_sockets.read_clocks()
            self._stamp = message.stamp
            same = tuple(message.address[:2]) == tuple(self._target[:2])
            return message.data, "" if same else str(message.address[0])

    def measure(self, record: Sample) -> None:
        """Record the round trip from the request to the last received datagram."""
        timed_sockets.record_round_trip(record, self._sent, self._sent_stamp, self._received, self._stamp)

    def _read_reports(self) -> None:
        while (message := timed_sockets.receive_report(self._socket, 0)) is not None:
            report = message.report
            if report is not None and report.reason:
                raise ProbeFailed(report.reason, f"ICMP error from {report.reporter}" if report.reporter else "")
            self._sent_stamp = message.stamp
