"""Trace the path to a target with TCP or ICMP, and optionally find the path MTU.

Packets with all hop limits are sent at once, and unanswered packets are sent again. Facts are stored immediately, so
that a trace that times out still shows the routers that answered.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Generator
from dataclasses import dataclass
from time import monotonic
from typing import Any, ClassVar

from meshkit.probes.mechanisms import mtu
from meshkit.probes.mechanisms.syns import SynSender
from meshkit.probes.reasons import OK, ProbeFailed
from meshkit.probes.sample import Sample
from meshkit.probes.transport import packet_timestamps
from meshkit.probes.transport.icmp_sockets import NONCE_LENGTH, Ping
from meshkit.probes.transport.loop import WAIT_FOR_KEY, Steps, Wait
from meshkit.probes.transport.names import Address
from meshkit.probes.transport.probe_resources import ProbeResources

METHODS = ("tcp", "icmp")
TRIES = 2
WAIT_S = 1.0
SIZE = 32
MAX_HOPS = 64

Send = Callable[[int], Ping]


@dataclass(frozen=True)
class PathTarget:
    """A host, the port for TCP traces, and whether to find the path MTU with ICMP."""

    host: str
    port: int = 443
    method: str = "tcp"
    max_hops: int = 20
    mtu: bool = False
    mechanism: ClassVar[str] = "path"

    def __post_init__(self) -> None:
        if self.method not in METHODS:
            raise ValueError(f"path: method must be tcp or icmp, not {self.method!r}")
        if not 1 <= self.max_hops <= MAX_HOPS:
            raise ValueError(f"path: max_hops must be from 1 to {MAX_HOPS}, not {self.max_hops}")

    def observe(self, resources: ProbeResources, record: Sample) -> Steps:
        """Trace the path, then find the MTU."""
        if sys.platform != "linux":
            raise ProbeFailed("not_permitted", "path probes need the raw sockets of Linux")
        address = yield from resources.resolve(record, self.host, self.port)
        record.enter("trace")
        yield from self._trace(resources, record, address)
        if self.mtu:
            record.enter("mtu")
            found = yield from mtu.search(resources, address)
            record.answers = (*(record.answers or ()), found)
        record.leave()

    def _trace(self, resources: ProbeResources, record: Sample, address: Address) -> Generator[Wait, Any, None]:
        key = object()
        if self.method == "tcp":
            syns = SynSender(resources.loop, address, key)
            try:
                yield from self._rounds(record, syns.send, key)
            finally:
                syns.close()
            return
        pings = resources.pings(address[0])
        nonce = os.urandom(NONCE_LENGTH)
        sent = list[Ping]()

        def send(hops: int) -> Ping:
            sent.append(pings.send(address, SIZE, hops=hops, key=key, nonce=nonce))
            return sent[-1]

        try:
            yield from self._rounds(record, send, key)
        finally:
            for ping in sent:
                pings.cancel(ping)

    def _rounds(self, record: Sample, send: Send, key: Any) -> Generator[Wait, Any, None]:
        """Send packets with all hop limits, up to ``TRIES`` times, until the target and all routers have answered."""
        answers: dict[int, Ping] = {}
        end = self.max_hops
        for _ in range(TRIES):
            waiting = {hops: send(hops) for hops in range(1, end + 1) if hops not in answers}
            until = monotonic() + WAIT_S
            while True:
                answers |= {hops: ping for hops, ping in waiting.items() if ping.reason}
                end = min((hops for hops, ping in answers.items() if ping.reason != "ttl_exceeded"), default=end)
                last_answer = max((hops for hops in answers if hops <= end), default=0)
                record.answers = tuple(_format_hop(hops, answers.get(hops)) for hops in range(1, last_answer + 1))
                if all(hops in answers for hops in range(1, end + 1)) or monotonic() >= until:
                    break
                yield WAIT_FOR_KEY, key, until
        last = answers.get(end)
        if last is None or last.reason == "ttl_exceeded":
            raise ProbeFailed("timeout_reply", f"no answer from the target within {self.max_hops} hops")
        if last.reason != OK:
            raise ProbeFailed(last.reason, f"response from {last.reporter} at hop {end}")
        packet_timestamps.record_round_trip(record, last.sent, last.stamps[0], last.received, last.stamps[1])


def _format_hop(number: int, ping: Ping | None) -> str:
    """Format a hop as in the output of traceroute."""
    if ping is None:
        return f"{number} *"
    measured = Sample()
    packet_timestamps.record_round_trip(measured, ping.sent, ping.stamps[0], ping.received, ping.stamps[1])
    took = "" if measured.rtt_s is None else f" {measured.rtt_s * 1e3:.1f} ms"
    return f"{number} {ping.reporter}{took}"
