"""Define the results of a connectivity test."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from meshkit.base.model.changes import Change
from meshkit.base.model.federation_state import Verdict


@dataclass(frozen=True)
class Outcome:
    """The result of one step. ``source`` calls ``destination``. Both are empty for a step in all clusters.

    ``code`` is for ``meshkit explain``. ``evidence`` is JSON-ready data for a bug report.
    """

    verdict: Verdict
    detail: str
    hint: str = ""
    code: str = ""
    step: str = ""
    source: str = ""
    destination: str = ""
    seconds: float = 0.0
    evidence: Mapping[str, Any] = field(default_factory=dict, repr=False)

    @property
    def direction(self) -> str:
        """Return a text such as ``aks to eks``, or an empty string."""
        return f"{self.source} to {self.destination}" if self.source else ""

    @property
    def passed(self) -> bool:
        """Return whether the step ran, and found at most a warning."""
        return self.verdict in ("pass", "warn")


@dataclass(frozen=True)
class ConnectivityReport:
    """The result of a connectivity test. ``changes`` is its plan, and ``file`` the path of the written report."""

    federation: str
    steps: tuple[Outcome, ...]
    changes: tuple[Change, ...] = field(repr=False)
    environment: Mapping[str, Any] = field(default_factory=dict, repr=False)
    file: str = ""

    @property
    def passed(self) -> bool:
        """Return whether all steps ran and found at most warnings. A dry run never passes."""
        return bool(self.steps) and all(each.passed for each in self.steps)
