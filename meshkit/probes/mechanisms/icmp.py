"""Send an ICMP echo request, like ping."""

from __future__ import annotations

from dataclasses import dataclass
from typing import ClassVar

from meshkit.probes.reasons import OK, ProbeFailed
from meshkit.probes.sample import Sample
from meshkit.probes.transport import timed_sockets
from meshkit.probes.transport.icmp_sockets import MAX_SIZE, MIN_SIZE
from meshkit.probes.transport.probe_loop import WAIT_FOR_KEY, Steps
from meshkit.probes.transport.probe_resources import ProbeResources
from meshkit.probes.transport.probe_route import DirectRoute


@dataclass(frozen=True)
class IcmpTarget:
    """A host name or address, and the payload size in bytes. ``ttl`` is 0 for the system's default."""

    host: str
    size: int = 56
    route: DirectRoute | None = None
    ttl: int = 0
    dont_fragment: bool = False
    mechanism: ClassVar[str] = "icmp"

    def __post_init__(self) -> None:
        if not MIN_SIZE <= self.size <= MAX_SIZE:
            raise ValueError(f"icmp: size must be from {MIN_SIZE} to {MAX_SIZE}, not {self.size}")

    def observe(self, resources: ProbeResources, record: Sample) -> Steps:
        """Send a request, and wait for the reply or an ICMP error."""
        address = yield from resources.resolve(record, self.host, 0, self.route)
        record.enter("reply")
        source = self.route.source if self.route else ""
        pings = resources.pings(address[0], dont_fragment=self.dont_fragment, source=source)
        ping = pings.send(address, self.size, hops=self.ttl)
        try:
            if not ping.reason:
                yield WAIT_FOR_KEY, ping, 0.0
        finally:
            pings.cancel(ping)
        if ping.reason != OK:
            raise ProbeFailed(ping.reason, f"response from {ping.reporter}")
        timed_sockets.record_round_trip(record, ping.sent, ping.stamps[0], ping.received, ping.stamps[1])
        record.leave()
