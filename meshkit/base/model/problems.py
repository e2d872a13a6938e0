"""Define a problem and its severity. Health checks and the causes of traces both yield problems."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Literal

Severity = Literal["error", "suspected", "warning", "note"]
MOST_SEVERE_FIRST: tuple[Severity, ...] = ("error", "suspected", "warning", "note")
BREAKING: frozenset[Severity] = frozenset({"error", "suspected"})
"""The severities that make a result unhealthy."""

Hop = Literal[
    "lookup",
    "source sidecar",
    "source gateway",
    "network",
    "destination gateway",
    "destination sidecar",
    "service",
    "control plane",
    "source pod",
    "dns",
    "egress policy",
    "load balancer",
    "ingress policy",
    "destination pod",
    "application",
]


@dataclass(frozen=True)
class Problem:
    """One thing that a check or a cause has detected.

    ``hop``, ``severity``, ``fix`` and ``code`` override the values of the check or the cause.
    """

    text: str
    datacenter: str = ""
    hop: Hop | None = None
    names: Mapping[str, str] = field(default_factory=dict, hash=False)
    """Values for the placeholders in the fix."""
    severity: Severity | None = None
    fix: str = ""
    code: str = ""
    subject: str = ""
    """What is affected, such as an exposure. A check's problems without a subject are listed by datacenter."""
    destination: str = ""
    """The other end of an affected path from ``datacenter``."""
    since: float = 0.0
    """When the problem began in Unix seconds, or 0 if that is unknown."""
    is_unreadable: bool = False
    """Whether data could not be read, so that the subject may be healthy or broken."""
    caused_by: tuple[str, ...] = ()
    """The checks whose failure explains this problem, in addition to those in ``Check.caused_by``."""
    is_partial: bool = False
    """Whether other replicas still do the work, so that the problem explains no other one."""


Problems = Iterator[Problem]
