"""Examine a federation in depth, with traces of all its paths."""

from __future__ import annotations

from meshkit.api.operation_results import CheckReport
from meshkit.base import denials
from meshkit.diagnosis.health import federation_issues
from meshkit.mesh.federation.context import Context


def examine(context: Context) -> CheckReport:
    """Run all checks, trace all paths and check every service."""
    found = federation_issues.examine(context, follow_up=True)
    if not found.is_complete:
        # The names of the parts include the codes of skipped checks, which would read like findings.
        denials.require_none(("all that the checks need", reason) for _, reason in found.unavailable)
    return CheckReport(found.healthy, found.issues, deep=found)
