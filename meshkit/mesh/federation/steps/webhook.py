"""Limit the pod webhook of an installed chart to pods that ask for a sidecar.

Helm does that too, but only after preflight and only until a datacenter fails. This step comes first and skips clusters
that it can't read, because a webhook without conditions may be blocking all pods of a cluster right now.
"""

from __future__ import annotations

from meshkit.base.model.changes import Change
from meshkit.mesh.federation.charts.choice import get_chart
from meshkit.mesh.federation.context import Context


def plan(context: Context) -> tuple[Change, ...]:
    """Return a change for each cluster in which all pods depend on the webhook."""
    return get_chart(context.federation).webhook.plan(context)


def act(context: Context) -> None:
    """Add the conditions to the webhooks."""
    get_chart(context.federation).webhook.act(context)
