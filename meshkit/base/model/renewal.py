"""Describe how long a federation works without a command."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime


@dataclass(frozen=True)
class Deadline:
    """The time in UTC at which the mesh stops, unless you run ``command`` before. ``subject`` is what expires."""

    at: datetime
    subject: str
    command: str


@dataclass(frozen=True)
class RenewalState:
    """When a datacenter's server certificates end, and what keeps its keeper from renewing them."""

    deadline: Deadline | None = None
    keeper_problem: str = ""
    lacks_certificates: bool = False


def find_first(*deadlines: Deadline | None) -> Deadline | None:
    """Return the first deadline, or None if any is unknown."""
    known = [each for each in deadlines if each]
    return min(known, key=lambda each: each.at, default=None) if len(known) == len(deadlines) else None
