"""Define the measurements that a trace compares with its request, and when a result counts."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Literal, NamedTuple

from meshkit.diagnosis.trace.common.sockets import Sockets
from meshkit.diagnosis.trace.plain.pod.messages import Attempt

MIN_SAMPLES = 3
"""How often a delay or a loss must occur before it counts."""


class Variation(StrEnum):
    """A request that differs from the traced request in one way."""

    LARGE = "with a large header"
    SMALL_PACKETS = "with a large header in small packets"
    OTHER_PORT = "to other ports"
    UNUSED_PORT = "to an unused port of the pod"
    OTHER_HOST = "with the host name localhost"
    OTHER_SCHEME = "with TLS switched on or off"
    OTHER_ADDRESS = "to the address in DNS, without hosts file and search list"
    NO_SERVER_NAME = "without a TLS server name"
    PROXY_PROTOCOL = "with a PROXY protocol header"
    VERIFIED = "with certificate verification"
    IDLE = "on an idle connection"
    LOW_RATE = "at a low rate"
    SECOND = "while another connection is open"


class Origin(NamedTuple):
    """A temporary pod that repeats a failed request: on the source's node, on another, or in the other cluster."""

    kind: Literal["pod", "node", "cluster", "destination node", "proxy node"]
    text: str


class NameServer(NamedTuple):
    """One of the pod's DNS servers, or one pod behind the DNS Service."""

    text: str
    is_pod: bool = False


@dataclass
class Inside:
    """A destination pod's sockets before and after the requests, and its responses through a port forward."""

    before: Sockets | None = None
    after: Sockets | None = None
    statuses: set[int] = field(default_factory=set)
    error: str = ""
    answer: Attempt | None = None
    scheme: str = ""
    """The scheme with which the pod gave that answer."""
    without_prefix: Attempt | None = None
    """The answer to the URL path without the prefix of the route's rule."""

    def count(self, counter: str) -> int:
        """Return how much a counter of the kernel rose during the requests."""
        if not self.before or not self.after:
            return 0
        return self.after.counters.get(counter, 0) - self.before.counters.get(counter, 0)


def summarize(results: Sequence[object]) -> str:
    """Return how often each result occurred."""
    return summarize_counts(Counter(map(str, results)))


def summarize_counts(counts: Counter[str]) -> str:
    """Return each result with its share of all results."""
    return ", ".join(f"{text} ({count} of {counts.total()})" for text, count in counts.items())
