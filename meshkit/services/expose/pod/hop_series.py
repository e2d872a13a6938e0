"""Define the page ``/hops``, on which a proxy reports its test connections to gateways and to other proxies."""

from __future__ import annotations

from typing import TypedDict

PAGE = "/hops"
CALLING = "calling"
SERVING = "serving"

# How a test connection can go wrong. Each text completes "3 of 100 connections".
REFUSED = "were refused"
UNANSWERED = "timed out"
RESET = "were reset or closed"
SILENT = "opened, but got no answer"
DAMAGED = "got a damaged answer"
RESENT = "lost a packet"


class Series(TypedDict):
    """The test connections to one address."""

    faults: dict[str, int]
    times_s: list[float]
    """How long each connection without a fault waited for its answer."""
    rtt_s: float
    """The shortest round trip that the kernel has measured, or 0."""


class HopsPage(TypedDict):
    """The series by ``HOST:PORT``. ``hop_tester.run`` describes the groups."""

    proxies: dict[str, Series]
    gateways: dict[str, Series]
    through: dict[str, Series]
    pods: dict[str, Series]
    back: dict[str, Series]
