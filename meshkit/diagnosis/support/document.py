"""Define the content of a support bundle before secrets are redacted."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime

from meshkit.base.model.federation_state import FederationState
from meshkit.diagnosis.trace.issues import DoctorReport
from meshkit.probes.probe_report import ProbeReport


@dataclass(frozen=True)
class File:
    """A file in a support bundle. ``path`` has forward slashes on all operating systems."""

    path: str
    title: str
    text: str


@dataclass(frozen=True)
class UnavailableItem:
    """Data that could not be read for a support bundle, and the reason."""

    place: str
    why: str


@dataclass(frozen=True)
class Bundle:
    """The content of a support bundle. A field is None if its data could not be collected."""

    federation: str
    made_at: datetime
    since_s: float
    state: FederationState | None
    examination: DoctorReport | None
    outcome: ProbeReport | None
    files: tuple[File, ...]
    gaps: tuple[UnavailableItem, ...]
