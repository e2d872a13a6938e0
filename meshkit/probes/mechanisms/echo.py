"""Exchange data twice over one TCP connection to an echo service.

Through a sidecar, the first exchange includes opening connections to the gateways and the TLS handshake with the other
sidecar. The first exchange is the phase ``setup``. The second exchange is the phase ``reply`` and the round-trip time,
measured in user space, because kernel timestamps would end at the local sidecar.
"""

from __future__ import annotations

import os
from collections.abc import Generator
from dataclasses import dataclass
from time import monotonic
from typing import Any, ClassVar

from meshkit.probes.mechanisms.probe_connections import TcpStream, connect
from meshkit.probes.reasons import ProbeFailed, format_one_line, quote_start
from meshkit.probes.sample import Sample
from meshkit.probes.transport.probe_loop import Steps, Wait
from meshkit.probes.transport.probe_resources import ProbeResources

LENGTH = 32
FIRST = b"\xff"
"""First byte of the data. No HTTP request starts with it, so a service for echo and HTTP can answer immediately."""


@dataclass(frozen=True)
class EchoTarget:
    """The host and port of an echo service (RFC 862)."""

    host: str
    port: int
    mechanism: ClassVar[str] = "echo"

    def observe(self, resources: ProbeResources, record: Sample) -> Steps:
        """Connect, and exchange data twice."""
        stream = TcpStream((yield from connect(resources, record, self.host, self.port)))
        # The kernel's round-trip time ends at the first peer, which is often a local sidecar.
        record.rtt_s = None
        record.rtt_source = ""
        try:
            record.enter("setup")
            yield from _exchange(stream)
            record.enter("reply")
            begin = monotonic()
            yield from _exchange(stream)
            record.set_round_trip(monotonic() - begin, "user", resources.loop.get_event_age_s())
            record.leave()
        finally:
            stream.close()


def _exchange(stream: TcpStream) -> Generator[Wait, Any, None]:
    """Send random bytes, and wait for the same bytes."""
    sent = FIRST + os.urandom(LENGTH - 1)
    received = b""
    yield from stream.send(sent)
    while len(received) < LENGTH:
        part = yield from stream.receive()
        if not part:
            raise ProbeFailed("closed", "the echo service or a proxy closed the connection")
        received += part
        if not sent.startswith(received):
            raise ProbeFailed(
                "reply_garbage", format_one_line(f"expected an echo, received {quote_start(received, 200)}")
            )
