"""Define the entries of the page ``/requests``, each with one proxy's view of a request or connection."""

from __future__ import annotations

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
    """The same text in both proxies. TCP has no place for one."""
    datacenter: str = ""
    """The datacenter of the other proxy."""
    downstream: str = ""
    upstream: str = ""
    """The IP addresses of the previous and of the next hop."""
    method: str = ""
    path: str = ""
    status: int = 0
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
