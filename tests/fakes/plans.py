"""Approve deletions for tests that call the steps of a command without its plan."""

from __future__ import annotations

from collections.abc import Sequence

from meshkit.base.model.changes import Approvals, Deletion
from meshkit.base.model.federation import Datacenter
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.removal import teardown
from meshkit.probes.control import schedule_release


class Everything(Approvals):
    """Approvals for any deletion."""

    def __contains__(self, deletion: Deletion) -> bool:
        return True


def for_removal(context: Context, datacenters: Sequence[Datacenter] = ()) -> Context:
    """Approve the plan for the removal of these datacenters (default: all), and return the context."""
    context.approvals.add(teardown.list_deletions(context, datacenters or context.clusters))
    return context


def for_schedule(context: Context) -> Context:
    """Approve the plan for the removal of the schedule, and return the context."""
    context.approvals.add(schedule_release.list_deletions(context))
    return context
