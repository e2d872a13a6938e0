"""Convert the plan and the result of ``meshkit federate`` to text and JSON-ready data.

A plan is a list of steps with their changes, and each change is one line with a sign for its action. Other commands
print their changes in the same form. ``federate --adopt`` first shows a comparison of the Consul installations.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import asdict
from typing import Any

from meshkit.base.errors import MeshkitError
from meshkit.base.model.changes import READ_ONLY, Change, ComparedFact, StepResult
from meshkit.base.model.federation import Federation, host_port
from meshkit.base.model.federation_state import Deadline
from meshkit.base.platforms.platform_catalog import get_platform
from meshkit.base.process import invocation
from meshkit.report.formatting import NOTHING, Table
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
