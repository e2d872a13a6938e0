"""Format the results of probes from every node as text, JSON, JUnit and CSV."""

from __future__ import annotations

import csv
import io
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

from meshkit.base.model.thresholds import MAX_LOSS
from meshkit.probes.evaluation.expect import HAS_RESULTS
from meshkit.probes.nodes import node_faults
from meshkit.probes.nodes.node_faults import Fault, join_names
from meshkit.probes.nodes.node_report import NodeReport, NodeRow, describe_untested
from meshkit.probes.nodes.node_results import DNS, LOST, NODE, PEERS, Node
from meshkit.report import formatting
from meshkit.report.formatting import NOTHING, count, format_duration, format_share, format_time
from meshkit.report.junit_xml import Case, write_junit
from meshkit.report.probes.probe_formats import format_number, format_text

SHOWN_ROWS = 12
SHOWN_TARGETS = 8
CSV_COLUMNS = ("cluster", "name", "target", "sent", "failed", "loss", "p50_s", "p99_s", "unmet")

Grid = tuple[list[str], dict[str, dict[str, NodeRow]]]
"""The targets of a cluster, and the rows of each node or zone by target."""


def as_text(report: NodeReport, *, details: bool = False) -> str:
    """Return a table for each cluster and the findings. Without ``details``, a large table has only its worst rows."""
    tables = [table for cluster in report.nodes if (table := _create_table(report, cluster, details=details))]
    return "\n\n".join([*tables, "\n".join(list_remarks(report))])


def list_remarks(report: NodeReport) -> Iterator[str]:
    """Yield the lines for faults, unmet expectations, untested nodes and notes, each with a sign."""
    allowed = report.list_allowed_faults()
    for fault in report.faults:
        yield f"{'!' if fault.causes or fault in allowed else '✘'} {fault.cluster}: {fault.text}"
        yield from (f"  {line}" for line in fault.remarks)
    yield from (f"✘ {line}" for line in describe_unmet(report))
    yield from (f"✘ {name}: no results: {why}" for name, why in sorted(report.missing.items()))
    failing = {fault.cluster for fault in report.faults}
    failing |= {row.cluster for row in report.rows if not all(verdict.is_met for verdict in row.verdicts)}
    for cluster, nodes in report.nodes.items():
        tested = [node for node in nodes if not node.untested]
        if tested and cluster not in failing:
            yield f"✔ {cluster}: found no fault on {describe_nodes(tested)}"
        yield from (f"{mark} {cluster}: {text}" for mark, text in describe_untested(nodes))
    verdicts = [verdict for row in report.rows for verdict in row.verdicts]
    if verdicts and not report.has_failures:
        yield f"✔ all {report.by}s meet {', '.join(dict.fromkeys(verdict.condition for verdict in verdicts))}"
    yield from (f"~ {note}" for note in report.notes)


def describe_nodes(nodes: Sequence[Node]) -> str:
    """Return the numbers of nodes and zones, such as ``50 nodes in 3 zones``."""
    zones = len({node.zone for node in nodes if node.zone})
    return count(len(nodes), "node") + (f" in {count(zones, 'zone')}" if zones else "")


def describe_unmet(report: NodeReport) -> Iterator[str]:
    """Yield one line for all nodes or zones of a cluster that miss an expectation at a target."""
    unmet = defaultdict(list)
    for row in report.rows:
        for verdict in row.verdicts:
            if not verdict.is_met:
                unmet[row.cluster, row.target, verdict.condition].append((row.name, verdict.observed))
    for (cluster, target, condition), found in unmet.items():
        names = [name for name, _ in found]
        tested = [node for node in report.nodes[cluster] if not node.untested]
        explained = list(node_faults.explain_nodes(names, tested)) if report.by == NODE else []
        common = f" (all with {explained[0].group})" if len(explained) == 1 and explained[0].group else ""
        example = found[0][1] if len(found) == 1 else f"{found[0][0]} has {found[0][1]}"
        yield f"{cluster}: {join_names(names)}{common} to {target}: expected {condition}, but {example}"


def create_grid(report: NodeReport, cluster: str) -> Grid:
    """Return a cluster's figures. Its own targets come first, and the rows with the highest loss."""
    rows: dict[str, dict[str, NodeRow]] = defaultdict(dict)
    for row in report.rows:
        if row.cluster == cluster:
            rows[row.name][row.target] = row
    names = {target for found in rows.values() for target in found}
    targets = sorted(names, key=lambda name: (not name.startswith((PEERS, "zone ")), name != DNS, name))
    order = sorted(rows, key=lambda name: (-max(_get_notable_loss(row) for row in rows[name].values()), name))
    return targets, {name: rows[name] for name in order}


def format_cell(row: NodeRow | None) -> str:
    """Return a row's median latency, and its loss if there is any."""
    if row is None:
        return NOTHING
    if row.failed == row.sent:
        return "down"
    return format_duration(row.median_s) + (f", {format_share(row.loss)} loss" if row.loss else "")


def _get_notable_loss(row: NodeRow) -> float:
    return row.loss if row.loss > MAX_LOSS else 0.0


def _create_table(report: NodeReport, cluster: str, *, details: bool) -> str:
    targets, rows = create_grid(report, cluster)
    if not rows:
        return ""
    names = list(rows) if details else list(rows)[:SHOWN_ROWS]
    shown = targets if details else targets[:SHOWN_TARGETS]
    zones = {node.name: node.zone for node in report.nodes[cluster]}
    has_zones = report.by == NODE and any(zones.values())
    head = [f"{report.by} of {cluster}", *(["zone"] if has_zones else []), *shown]
    lines = []
    for name in names:
        zone = [zones[name] or NOTHING] if has_zones else []
        cells = [format_cell(rows[name].get(target)) for target in shown]
        lines.append([name, *zone, *cells])
    hidden = [(len(rows) - len(names), f"more {report.by}"), (len(targets) - len(shown), "more target")]
    more = " and ".join(count(*each) for each in hidden if each[0])
    return formatting.table(head, lines) + (f"\n{more}; to list all, use --output csv" if more else "")


def as_json(report: NodeReport) -> dict[str, Any]:
    """Return the report as data. Times are RFC 3339 in UTC, durations are seconds, and losses are shares."""
    return {
        "federation": report.federation,
        "by": report.by,
        "began": format_time(report.began),
        "ended": format_time(report.ended),
        "succeeded": report.succeeded,
        "complete": report.is_complete,
        "faults": [_fault_as_json(fault) for fault in report.faults],
        "nodes": [_node_as_json(cluster, node) for cluster, nodes in report.nodes.items() for node in nodes],
        "rows": [_row_as_json(row) for row in report.rows],
        "missing": dict(report.missing),
        "notes": list(report.notes),
    }


def _fault_as_json(fault: Fault) -> dict[str, Any]:
    names = ("cluster", "scope", "name", "text", "is_down", "sent", "lost", "loss", "reason", "direction")
    lists = ("nodes", "peers", "targets", "alternatives", "causes")
    return {name: getattr(fault, name) for name in names} | {name: list(getattr(fault, name)) for name in lists}


def _node_as_json(cluster: str, node: Node) -> dict[str, Any]:
    attributes = {name: getattr(node, name) for name in ("name", "zone", "pool", "kernel", "image", "untested")}
    return {"cluster": cluster, **attributes, "why_untested": node.why_untested}


def _row_as_json(row: NodeRow) -> dict[str, Any]:
    figures = {name: getattr(row, name) for name in ("cluster", "name", "target", "sent", "failed", "loss")}
    return figures | {"p50_s": row.median_s, "p99_s": row.p99_s, "expectations": [vars(v) for v in row.verdicts]}


def as_junit(report: NodeReport) -> str:
    """Return a test suite for each cluster, with a case for each node and each expectation."""
    return write_junit(f"probes by {report.by}", _list_cases(report), format_time(report.began))


def _list_cases(report: NodeReport) -> Iterator[Case]:
    for cluster, nodes in report.nodes.items():
        faults = [fault for fault in report.list_unexpected_faults() if fault.cluster == cluster]
        for node in nodes:
            case = Case(suite=cluster, class_name=node.name, name="has no fault")
            if texts := [fault.text for fault in faults if node.name in fault.nodes]:
                yield replace(case, outcome="failure", message=texts[0], text="\n".join(texts))
            elif node.untested:
                yield replace(case, outcome="error" if node.untested in LOST else "skipped", message=node.why_untested)
            else:
                yield case
        for row in (row for row in report.rows if row.cluster == cluster):
            for verdict in row.verdicts:
                case = Case(suite=cluster, class_name=f"{row.name} to {row.target}", name=verdict.condition)
                yield case if verdict.is_met else replace(case, outcome="failure", message=verdict.observed)
    for cluster, why in sorted(report.missing.items()):
        yield Case(suite="clusters", class_name="clusters", name=f"{cluster} has results", outcome="error", message=why)


def as_csv(report: NodeReport) -> str:
    """Return one line for each node or zone and each target, and for each cluster and node without results."""
    text = io.StringIO()
    writer = csv.writer(text)
    writer.writerow(CSV_COLUMNS)
    for row in report.rows:
        names = map(format_text, (row.cluster, row.name, row.target))
        figures = map(format_number, (row.loss, row.median_s, row.p99_s))
        writer.writerow((*names, row.sent, row.failed, *figures, format_text(", ".join(report.list_unmet(row)))))
    for cluster, node in _list_missing(report):
        writer.writerow((format_text(cluster), format_text(node), "", 0, 0, "", "", "", HAS_RESULTS))
    return text.getvalue()


def _list_missing(report: NodeReport) -> Iterator[tuple[str, str]]:
    """Yield the cluster and the name of each node that makes the results incomplete. A whole cluster has no node."""
    yield from ((cluster, "") for cluster in sorted(report.missing))
    for cluster, nodes in report.nodes.items():
        is_untested = all(node.untested for node in nodes)
        yield from ((cluster, node.name) for node in nodes if is_untested or node.untested in LOST)
