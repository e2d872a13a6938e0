"""Send a datagram to a UDP echo service (RFC 862), and wait for the echo."""

from __future__ import annotations

import os
from dataclasses import dataclass
from typing import ClassVar

from meshkit.probes.reasons import ProbeFailed, format_one_line, quote_start
from meshkit.probes.sample import Sample
from meshkit.probes.transport.datagram import Datagram
from meshkit.probes.transport.probe_loop import Steps
from meshkit.probes.transport.probe_resources import ProbeResources
from meshkit.probes.transport.probe_route import DirectRoute

MARK = b"meshkit-udp-echo"
ID_LENGTH = 16
MIN_SIZE = len(MARK) + ID_LENGTH
MAX_SIZE = 65507


@dataclass(frozen=True)
class UdpTarget:
    """The host and port of an echo service, and the payload size in bytes."""

    host: str
    port: int
    size: int = 64
    route: DirectRoute | None = None
    mechanism: ClassVar[str] = "udp"

    def __post_init__(self) -> None:
        if not MIN_SIZE <= self.size <= MAX_SIZE:
            raise ValueError(f"udp: size must be from {MIN_SIZE} to {MAX_SIZE}, not {self.size}")

    def observe(self, resources: ProbeResources, record: Sample) -> Steps:
        """Send a datagram, and wait for its echo. Ignore other senders and late echoes of earlier probes."""
        address = yield from resources.resolve(record, self.host, self.port, self.route)
        record.enter("reply")
        payload = (MARK + os.urandom(ID_LENGTH)).ljust(self.size, b"\x00")
        datagram = Datagram(address, self.route)
        try:
            datagram.send(payload)
            while True:
                data, other = yield from datagram.receive()
                if data == payload and not other:
                    break
                if not other and not _is_earlier(data, payload):
                    raise ProbeFailed(
                        "reply_garbage", format_one_line(f"expected an echo, received {quote_start(data, 80)}")
                    )
            datagram.measure(record)
            record.leave()
        finally:
            datagram.close()


def _is_earlier(data: bytes, payload: bytes) -> bool:
    """Return whether the data is an echo for another probe that used the same source port."""
    return data.startswith(MARK) and len(data) == len(payload) and data[:MIN_SIZE] != payload[:MIN_SIZE]
