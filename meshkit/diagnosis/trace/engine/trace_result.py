"""Define the result of a trace, which is the same for all kinds of paths."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from meshkit.base.model.problems import Hop
from meshkit.diagnosis.trace.engine.cause import Finding

Verdict = Literal["healthy", "degraded", "broken", "unknown"]
HopVerdict = Literal["passes", "broken", "degraded", "not reached", "unknown"]
Tested = Literal["application", "proxy", "connection", "nothing"]


@dataclass(frozen=True)
class HopResult:
    """The result for one hop. ``took_s`` is None if no time was measured."""

    hop: Hop
    verdict: HopVerdict
    took_s: float | None
    detail: str


@dataclass(frozen=True)
class PathService:
    """A Kubernetes Service on a path. ``member`` is the hostname in a name of the form MEMBER.SERVICE, or empty."""

    context: str
    namespace: str
    name: str
    port: int
    member: str = ""


@dataclass(frozen=True)
class Diagnosis:
    """The result of a trace. ``cause`` explains why ``first_broken`` fails."""

    route: str
    verdict: Verdict
    hops: tuple[HopResult, ...]
    first_broken: Hop | None
    cause: Finding | None
    other_findings: tuple[Finding, ...]
    observations: tuple[str, ...]
    unavailable: tuple[tuple[str, str], ...]
    took_s: float
    tag: str = ""
    via: str = ""
    """How a path without a federation was tested: ``ephemeral``, ``stand-in`` or ``objects``."""
    candidates: tuple[str, ...] = ()
    """Possible causes that the evidence doesn't set apart."""
    tested: Tested = "application"
    """How far the test went. ``proxy`` means that a proxy responded in place of the application."""
    differences: tuple[str, ...] = ()
    """The smallest differences between requests that work and requests that fail."""
    log_lines: tuple[str, ...] = ()
    """The lines in the log of a proxy or of the failing pod that concern the failed requests."""
    recent_changes: tuple[str, ...] = ()
    """The recent warnings of the path's pods, and the objects on a failing path that changed recently."""
    recent_outages: tuple[str, ...] = ()
    """The outages that scheduled probes recently recorded on the path."""
    services: tuple[PathService, ...] = ()
    """The Services that a path without a federation leads through, in order."""
    log_pod: str = ""
    """The pod whose log has the ``log_lines``, or an empty string if they are from a proxy."""
    watch: tuple[str, ...] = ()
    """The totals and the events of the whole watch."""
    limit: str = ""
    """What a trace without a failure leaves open."""
    has_failing_callers: bool = False
    """Whether so many real requests fail that a working test request doesn't change the verdict."""

    @property
    def log_source(self) -> str:
        """The proxy or the pod whose log has the ``log_lines``."""
        return f"pod {self.log_pod}" if self.log_pod else "the proxy"
