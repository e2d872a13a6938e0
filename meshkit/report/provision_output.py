"""Convert the plans and results of ``meshkit up`` and ``meshkit down`` to text."""

from __future__ import annotations

from collections.abc import Sequence

from meshkit.base.model.changes import Change, Deletion, ProvisionedCluster, format_deletions
from meshkit.report.formatting import NOTHING, table
from meshkit.report.plan_output import describe_change

HOURS_PER_MONTH = 730


def as_text(
    clusters: Sequence[ProvisionedCluster],
    deletions: Sequence[Deletion],
    others: Sequence[Change] = (),
    *,
    with_new_resources: bool = False,
) -> str:
    """Return the deletions, a table of the clusters, the changes to existing clusters, other changes, and the cost."""
    rows = [
        (
            it.datacenter,
            it.action,
            it.cloud,
            it.region or NOTHING,
            it.account or NOTHING,
            ", ".join(it.nodes) or NOTHING,
            f"{it.usd_per_hour:.2f}{'+' if it.unpriced_sizes else ''}",
        )
        for it in clusters
    ]
    lines = [table(("datacenter", "action", "cloud", "region", "account", "nodes", "usd/hour"), rows)] if rows else []
    for it in clusters:
        if it.why:
            lines.append(f"! {it.datacenter}: {it.action} the cluster and lose its data, because {it.why}")
        if with_new_resources or it.action == "update":
            lines += map(describe_change, it.changes)
    return "\n".join(
        filter(None, (*format_deletions(deletions), *lines, *map(describe_change, others), format_cost(clusters)))
    )


def sum_cost(clusters: Sequence[ProvisionedCluster]) -> float:
    """Return US dollars per hour for the clusters that remain."""
    return round(sum((it.usd_per_hour for it in clusters if it.action != "delete"), 0.0), 2)


def format_cost(clusters: Sequence[ProvisionedCluster]) -> str:
    """Return a line with the cost, or an empty string if the clusters are free."""
    cost = sum_cost(clusters)
    sizes = sorted({size for it in clusters for size in it.unpriced_sizes})
    unknown = f" and without nodes of size {', '.join(sizes)}, whose price is unknown" if sizes else ""
    text = f"${cost:.2f} per hour (${cost * HOURS_PER_MONTH:.0f} per month) at US list prices, without traffic"
    return f"estimated cost: {text}{unknown}" if cost else ""
