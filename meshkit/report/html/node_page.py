"""Show the zones and nodes of a cluster with their faults, in a report and on the live page."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from meshkit.base.model.thresholds import MAX_LOSS
from meshkit.probes.nodes.node_faults import Fault
from meshkit.probes.nodes.node_report import NO_ZONE, NodeReport, NodeRow, describe_untested
from meshkit.probes.nodes.node_results import LOST, NODE, Node
from meshkit.report.formatting import NOTHING, count, format_time
from meshkit.report.html.markup import (
    Content,
    Markup,
    badge,
    bullets,
    finding,
    findings,
    join,
    render_page,
    section,
    sign,
    table,
    tag,
)
from meshkit.report.probes import node_formats

MAX_NODES = 200
"""Maximum number of nodes in a table. Those with problems come first."""

WORST_FIRST = "✘?!✔~"


def as_html(report: NodeReport) -> str:
    """Return a report as one file."""
    title = f"{report.federation or 'clusters'} by {report.by}"
    mark, verdict = ("✘", "faults found") if report.has_failures else ("✔", "no fault found")
    if not report.has_failures and not report.is_complete:
        mark = "!"
        verdict = "some nodes have no results"
    lines = [
        *node_formats.describe_unmet(report),
        *(f"{name}: no results: {why}" for name, why in report.missing.items()),
    ]
    return render_page(
        title,
        f"probes from nodes · {format_time(report.ended)}",
        title,
        badge(mark, verdict),
        section("Problems", bullets(lines)),
        [section(f"Cluster {name}", create_cluster(report, name)) for name in report.nodes],
        section("Notes", bullets(report.notes)),
    )


def create_cluster(report: NodeReport, cluster: str, notice: Content = None) -> Markup:
    """Return a cluster's faults, zones and nodes, below an optional notice."""
    return tag("div", notice, _list_faults(report, cluster), _create_tables(report, cluster), class_="stack")


def _list_faults(report: NodeReport, cluster: str) -> Markup:
    """Return a cluster's faults, and its untested nodes."""
    items = [
        finding(_get_sign(report, fault), fault.culprit, fault.text, details="; ".join(fault.remarks))
        for fault in report.faults
        if fault.cluster == cluster
    ]
    items += [finding(mark, "untested", line) for mark, line in describe_untested(report.nodes[cluster])]
    return findings(items)


def _create_tables(report: NodeReport, cluster: str) -> Markup:
    """Return a table of a cluster's zones, and one of its nodes. The figures are in the one that ``by`` names."""
    targets, rows = node_formats.create_grid(report, cluster)
    marks = _get_marks(report, cluster, is_probed=bool(rows))
    nodes = sorted(report.nodes[cluster], key=lambda node: (WORST_FIRST.index(marks[node.name]), node.zone, node.name))
    zones: dict[str, list[Node]] = defaultdict(list)
    for node in nodes:
        zones[node.zone or NO_ZONE].append(node)
    of_nodes, of_zones = (targets, []) if report.by == NODE else ([], targets)
    zone_rows = [
        (
            _mark(marks[members[0].name], name),
            count(len(members), "node"),
            _count_problems([marks[node.name] for node in members]),
            *(_cell(rows.get(name, {}).get(target)) for target in of_zones),
        )
        for name, members in sorted(zones.items())
    ]
    node_rows = [
        (
            _mark(marks[node.name], node.name),
            node.zone or NOTHING,
            *(_cell(rows.get(node.name, {}).get(target)) for target in of_nodes),
            node.pool or NOTHING,
            node.kernel or NOTHING,
            node.image or NOTHING,
        )
        for node in nodes[:MAX_NODES]
    ]
    hidden = len(nodes) - MAX_NODES
    return join(
        table(("zone", "size", "problems", *of_zones), zone_rows),
        table(("node", "zone", *of_nodes, "pool", "kernel", "image"), node_rows),
        tag("p", f"Not shown: {count(hidden, 'more node')}.", class_="soft") if hidden > 0 else None,
    )


def _get_marks(report: NodeReport, cluster: str, *, is_probed: bool) -> dict[str, str]:
    """Return the sign of each node."""
    marks = {}
    for node in report.nodes[cluster]:
        if node.untested in LOST:
            marks[node.name] = "?"
        elif is_probed and not node.untested:
            marks[node.name] = "✔"
        else:
            marks[node.name] = "~"
    for fault in sorted(report.faults, key=lambda fault: _get_sign(report, fault) == "✘"):
        if fault.cluster == cluster:
            marks |= dict.fromkeys((*fault.nodes, *fault.peers), _get_sign(report, fault))
    return marks


def _get_sign(report: NodeReport, fault: Fault) -> str:
    return "!" if fault.causes or fault in report.list_allowed_faults() else "✘"


def _mark(mark: str, name: str) -> Content:
    return [sign(mark), " ", name]


def _count_problems(marks: Sequence[str]) -> str:
    found = {"failing": marks.count("✘"), "affected": marks.count("!"), "without results": marks.count("?")}
    return ", ".join(f"{number} {state}" for state, number in found.items() if number) or "none"


def _cell(row: NodeRow | None) -> Content:
    return tag("span", node_formats.format_cell(row), class_="bad" if row and row.loss > MAX_LOSS else "")
