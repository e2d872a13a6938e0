"""Select the problems that ``meshkit expose list`` prints below its table."""

from __future__ import annotations

from collections.abc import Sequence

from meshkit.base.model.federation_state import ListedProblem
from meshkit.diagnosis.trace.exposed.exposed_findings import NOT_ISOLATED
from meshkit.services.expose.pod.proxy_names import DRAINED, NO_PODS
from meshkit.services.expose.pod.status_page import REASONS

IN_TABLE = frozenset({NOT_ISOLATED, REASONS[DRAINED], REASONS[NO_PODS]})
"""The warnings that a column of the table already shows."""


def select(problems: Sequence[ListedProblem]) -> list[ListedProblem]:
    """Return the problems that the table doesn't explain, with the warnings last."""
    errors = [each for each in problems if each.severity != "warning"]
    warnings = [each for each in problems if each.severity == "warning" and each.code not in IN_TABLE]
    return [*errors, *warnings]
