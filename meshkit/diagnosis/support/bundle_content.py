"""Define the content of a support bundle, and remove the secrets from it.

A ``Bundle`` has its files before the redaction. Known secrets come from the state directory, from logins and from
Kubernetes Secrets in the federation's namespaces. Other values are also removed if they look like secrets. Certificates
are kept, because certificates are public.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime

from meshkit.base import redaction, secret_patterns
from meshkit.base.model.federation_state import FederationState
from meshkit.base.redaction import KnownSecrets
from meshkit.diagnosis.trace.issues import DoctorReport
from meshkit.probes.probe_report import ProbeReport
from meshkit.services.expose.requests.request_listing import RequestReport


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
    requests: RequestReport | None = None


class Redactor:
    """Replace secrets in texts, and count the replaced secrets by name."""

    def __init__(self, known: Mapping[str, str]) -> None:
        self.counts: Counter[str] = Counter()
        self._known = KnownSecrets(known)

    def clean(self, text: str) -> str:
        """Return the text with each secret replaced by its name."""
        text = redaction.replace_remembered(self._known.replace(text, self._mark), self._mark)
        return secret_patterns.replace(text, self._mark)

    def _mark(self, name: str) -> str:
        self.counts[name] += 1
        return redaction.format_mark(name)
