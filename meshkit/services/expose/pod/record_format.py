"""Define the entries of the page ``/requests``, and choose which requests get one.

An entry is one proxy's view of a request or connection. Busy ports are sampled, so that the agent's work doesn't grow
with the traffic, and an entry's weight is the number of requests that it stands for.

At level N, Envoy logs one of 4**N requests. A request's ID starts with its port's two levels, and the random rest
decides. So both proxies log the same requests, and a busy port takes nothing from the others.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from typing import Literal, NamedTuple

PAGE = "/requests"

Side = Literal["calling", "serving"]
Outcome = Literal["ok", "failed", "abandoned", "slow"]
Stage = Literal["", "caller", "calling proxy", "between", "serving proxy", "application"]


class Verdict(NamedTuple):
    """How a request has ended. The stage is empty if only the other proxy can tell it."""

    outcome: Outcome = "ok"
    stage: Stage = ""
    reason: str = ""


class Entry(NamedTuple):
    """A request or a connection. The page omits the fields that have their defaults."""

    key: str
    side: Side
    at: float
    duration_s: float
    kind: Literal["request", "connection", "unused"] = "request"
    """``unused`` is a connection that its caller has ended without sending a byte."""
    outcome: Outcome = "ok"
    stage: Stage = ""
    reason: str = ""
    age_s: float = 0.0
    weight: float = 1.0
    id: str = ""
    """The same text in both proxies. Proxies of 0.4.0 have none for TCP."""
    datacenter: str = ""
    """The datacenter of the other proxy."""
    downstream: str = ""
    upstream: str = ""
    """The IP addresses of the previous and of the next hop."""
    method: str = ""
    path: str = ""
    status: int = 0
    grpc_status: int = 0
    trace_id: str = ""
    request_bytes: int = 0
    response_bytes: int = 0
    wait_s: float = 0.0
    """How long the proxy waited for the answer, without the usual round trip to the other proxy."""
    delay_s: float = 0.0
    """The unusual part of that time."""

    def with_verdict(self, verdict: Verdict) -> Entry:
        """Return the entry with an outcome, a stage and a reason."""
        return self._replace(outcome=verdict.outcome, stage=verdict.stage, reason=verdict.reason)


SAMPLED_IDS = ("", "[0-3]", "0", "0[0-3]", "00", "00[0-3]", "000")
"""For each level, how the hexadecimal digits of a logged request start."""

PORT_LINES_PER_S = 50
SAMPLE_LINES_PER_S = 16
"""Above the first rate, a port's good requests are reduced to the second. A line costs the agent about 0.2 ms."""

TOTAL_LINES_PER_S = 500
CALM_READINGS = 3
"""A level falls only after this many readings, because each change rewrites Envoy's routes."""


class Levels(NamedTuple):
    """A port's levels for all requests, and for those that fail or take long."""

    usual: int = 0
    notable: int = 0


class Sampling(NamedTuple):
    """The levels of the busy ports. ``overall`` also limits many ports or callers together, and requests without ID."""

    ports: Mapping[str, Levels] = {}
    overall: int = 0


def get_weight(level: int) -> int:
    """Return the number of requests that one logged request stands for."""
    return 1 << 2 * level


def choose_level(rate: float, limit: float) -> int:
    """Return the lowest level at which a rate stays within a limit."""
    highest = len(SAMPLED_IDS) - 1
    return next((level for level in range(highest) if rate <= limit * get_weight(level)), highest)


class Sampler:
    """Derives the levels from the recent rates."""

    def __init__(self) -> None:
        self._wanted: list[Sampling] = [Sampling()] * CALM_READINGS
        self._usual = defaultdict[str, float](float)
        self._notable = defaultdict[str, float](float)
        self._lines = 0

    def count_lines(self, number: int) -> None:
        """Count lines that Envoy would log without the overall limit."""
        self._lines += number

    def count_requests(self, key: str, number: float, *, is_notable: bool) -> None:
        """Count requests to an imported port."""
        self._usual[key] += number
        self._notable[key] += number if is_notable else 0

    def decide(self, seconds: float) -> Sampling:
        """Return the levels after a reading, which covers this time."""
        limit = PORT_LINES_PER_S * seconds
        busy = {
            key: Levels(choose_level(number, SAMPLE_LINES_PER_S * seconds), choose_level(self._notable[key], limit))
            for key, number in self._usual.items()
            if number > limit
        }
        self._wanted = [*self._wanted[1:], Sampling(busy, choose_level(self._lines, TOTAL_LINES_PER_S * seconds))]
        self._usual.clear()
        self._notable.clear()
        self._lines = 0
        ports: dict[str, Levels] = {}
        for key, levels in (item for each in self._wanted for item in each.ports.items()):
            known = ports.get(key, levels)
            ports[key] = Levels(max(known.usual, levels.usual), max(known.notable, levels.notable))
        # The overall limit affects quiet ports too, so it waits until the ports' own levels have had an effect.
        return Sampling(ports, overall=min(each.overall for each in self._wanted))
