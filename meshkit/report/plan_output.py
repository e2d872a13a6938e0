"""Convert the plans and results of ``federate``, ``up``, ``down`` and ``upgrade`` to text and JSON-ready data.

A plan is a list of steps with their changes, and each change is one line with a sign for its action. Other commands
print their changes in the same form.

Some plans show more. ``federate --adopt`` first compares the Consul installations. ``up`` and ``down`` have a table
of the clusters with their cost. ``upgrade`` lists the datacenters in the order of the upgrade.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict
from typing import Any

from meshkit.base.errors import MeshkitError
from meshkit.base.model.changes import (
    READ_ONLY,
    Change,
    ComparedFact,
    DatacenterUpgrade,
    Deletion,
    ProvisionedCluster,
    StepResult,
    format_deletions,
)
from meshkit.base.model.federation import Federation, host_port
from meshkit.base.model.federation_state import Deadline
from meshkit.base.platforms.platform_catalog import get_platform
from meshkit.base.process import invocation
from meshkit.report.formatting import NOTHING, Table, table
from meshkit.report.status_output import deadline_as_json, describe_deadline

SIGNS = {"create": "+", "update": "~", "replace": "~", "delete": "-", "keep": "=", "await": "…", "verify": "?"}

Steps = Sequence[tuple[str, Sequence[Change]]]


def clusters_as_table(federation: Federation, places: Mapping[str, tuple[str, str]]) -> Table:
    """Return a row for each datacenter. ``places`` contains the region and the API server's URL by datacenter."""
    rows = []
    for dc in federation.datacenters:
        found = get_platform(dc.platform)
        title = found.title if found else NOTHING
        region, server = places[dc.name]
        rows.append((dc.name, dc.context, title, region or NOTHING, server or NOTHING))
    return ("datacenter", "context", "cloud", "region", "api server"), rows


def as_text(federation: Federation, steps: Steps) -> str:
    """Return the plan as text, with a line for each change. Changes are grouped by step."""
    lines = [f"federation {federation.name}: {_list_datacenters(federation)}"]
    for name, changes in steps:
        if changes:
            lines += [f"{name}:", *(f"  {describe_change(change)}" for change in changes)]
    if all(change.action in READ_ONLY for _, changes in steps for change in changes):
        lines.append("nothing to change")
    return "\n".join(lines)


def as_json(federation: Federation, steps: Steps) -> dict[str, Any]:
    """Return the plan as JSON-ready data."""
    return {
        "federation": federation.name,
        "primary": federation.primary.name,
        "datacenters": [dc.name for dc in federation.datacenters],
        "steps": [{"name": name, "changes": _as_json(changes)} for name, changes in steps],
    }


def result_as_text(
    federation: Federation,
    results: Sequence[StepResult],
    addresses: Mapping[str, str],
    deadline: Deadline | None = None,
) -> str:
    """Return text with the result, the gateways' addresses, and commands that users can run next."""
    lines = [f"federation {federation.name} is ready after {sum(r.seconds for r in results):.1f} s"]
    for dc in federation.datacenters:
        role = "primary" if dc.primary else "secondary"
        lines.append(f"  {dc.name:<12} {role:<10} gateway {host_port(addresses.get(dc.name, '?'), dc.gateway_port)}")
    if deadline:
        lines.append(f"  {invocation.complete_hint(describe_deadline(deadline))}")
    if not federation.pairs:
        return "\n".join([*lines, invocation.complete_hint("next: add another cluster with meshkit federate CONTEXT")])
    lines.append("  verified the mesh between all datacenters")
    return "\n".join([*lines, invocation.complete_hint("next: meshkit status; meshkit check; meshkit expose --help")])


def result_as_json(
    federation: Federation,
    results: Sequence[StepResult],
    addresses: Mapping[str, str],
    deadline: Deadline | None = None,
) -> dict[str, Any]:
    """Return the result as JSON-ready data, with the duration of each step in seconds."""
    return {
        "federation": federation.name,
        "primary": federation.primary.name,
        "datacenters": [
            {"name": dc.name, "context": dc.context, "gateway": {"address": addresses.get(dc.name, "")}}
            for dc in federation.datacenters
        ],
        "steps": [{"name": r.name, "seconds": round(r.seconds, 3), "changes": _as_json(r.changes)} for r in results],
        "seconds": round(sum(r.seconds for r in results), 3),
        "deadline": deadline_as_json(deadline),
    }


def _list_datacenters(federation: Federation) -> str:
    """Return the names of all datacenters as text, such as ``aks (primary), eks``."""
    return ", ".join(f"{dc.name} (primary)" if dc.primary else dc.name for dc in federation.datacenters)


def describe_change(change: Change) -> str:
    """Return a change as a line of a plan."""
    where = f"{change.datacenter}: " if change.datacenter else ""
    why = f" ({change.why})" if change.why else ""
    return f"{SIGNS[change.action]} {where}{change.action} {change.what}{why}"


def _as_json(changes: Iterable[Change]) -> list[dict[str, str]]:
    return [asdict(change) for change in changes]


def comparison_as_table(contexts: Sequence[str], facts: Sequence[ComparedFact]) -> Table:
    """Return a table that compares Consul installations. ``✘`` marks differences that prevent the adoption."""
    return ["", "fact", *contexts], [["✘" if each.differs else "", each.fact, *each.values] for each in facts]


def comparison_as_text(federation: Federation, consequences: Sequence[str]) -> Iterator[str]:
    """Yield lines with the federation that the adoption creates, and with the consequences of the adoption."""
    yield f"adoption creates federation {federation.name}: {_list_datacenters(federation)}"
    for line in consequences:
        yield f"  {line}"


def comparison_as_json(
    contexts: Sequence[str],
    facts: Sequence[ComparedFact],
    problems: Sequence[MeshkitError],
    consequences: Sequence[str],
) -> dict[str, Any]:
    """Return the comparison of Consul installations as JSON-ready data."""
    return {
        "contexts": list(contexts),
        "facts": [
            {"fact": each.fact, "values": dict(zip(contexts, each.values, strict=True)), "differs": each.differs}
            for each in facts
        ],
        "possible": not problems,
        "problems": [{"message": problem.message, "hint": problem.hint} for problem in problems],
        "consequences": list(consequences),
    }


HOURS_PER_MONTH = 730


def provisioning_as_text(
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


def upgrade_as_text(
    federation: Federation, upgrades: Sequence[DatacenterUpgrade], rotations: Sequence[Change] = ()
) -> Iterator[str]:
    """Yield the upgrade plan as lines of text, with the datacenters in the order of the upgrade."""
    yield f"upgrade of federation {federation.name}:"
    for each in upgrades:
        yield f"  {'=' if each.is_done else '~'} {each.datacenter.name}: {_describe_upgrade(each)}"
    if rotations:
        yield from describe_rotations(rotations)
    elif all(each.is_done for each in upgrades):
        yield "nothing to change"


def upgrade_as_json(
    federation: Federation, upgrades: Sequence[DatacenterUpgrade], rotations: Sequence[Change] = (), *, done: bool
) -> dict[str, Any]:
    """Return the upgrade plan as JSON-ready data. ``done`` is whether the upgrade has finished."""
    return {
        "federation": federation.name,
        "done": done,
        "datacenters": [
            {
                "name": each.datacenter.name,
                "from": {"consul": each.before.consul, "chart": each.before.chart},
                "stops": [{"consul": stop.consul, "chart": stop.chart or each.before.chart} for stop in each.stops],
                "to": {"consul": each.target.consul, "chart": each.target.chart or each.before.chart},
                "up_to_date": each.is_done,
            }
            for each in upgrades
        ],
        "rotations": [asdict(each) for each in rotations],
    }


def _describe_upgrade(each: DatacenterUpgrade) -> str:
    if each.is_done:
        return f"already runs Consul {each.before.consul}"
    route = (*each.stops, each.target)
    chart = f", chart {each.before.chart} to {' to '.join(stop.chart for stop in route)}" if each.target.chart else ""
    return f"Consul {each.before.consul or 'unknown'} to {' to '.join(stop.consul for stop in route)}{chart}"


def describe_rotations(changes: Sequence[Change]) -> Iterator[str]:
    """Yield the lines about the secrets that need replacing."""
    yield "secrets that the old versions may have leaked:"
    for change in changes:
        place = f" in {change.datacenter}" if change.datacenter else ""
        why = f" ({change.why})" if change.why else ""
        yield f"  {change.action} {change.what}{place}{why}"
