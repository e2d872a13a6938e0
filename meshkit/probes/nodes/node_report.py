"""Collect the faults, figures and verdicts of probes from every node for renderers."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from meshkit.probes.evaluation import expect
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.nodes import node_faults
from meshkit.probes.nodes.node_faults import Fault, join_names
from meshkit.probes.nodes.node_results import LOST, NODE, PEERS, ZONE, Node, NodeResults

NO_ZONE = "(none)"


@dataclass(frozen=True)
class NodeVerdict:
    """Whether the probes of a row meet an expectation, and the observed value."""

    condition: str
    is_met: bool
    observed: str


@dataclass(frozen=True)
class NodeRow:
    """The figures of the probes from the node or zone ``name`` to a target.

    ``covers_failures`` is whether an expectation specifies which of these probes may fail.
    """

    cluster: str
    name: str
    target: str
    sent: int
    failed: int
    loss: float
    median_s: float | None
    p99_s: float | None
    verdicts: tuple[NodeVerdict, ...] = ()
    covers_failures: bool = False


@dataclass(frozen=True)
class NodeReport:
    """Results of probes from every node. ``nodes`` and ``missing`` have the nodes or the error of each cluster.

    ``by`` is ``node`` or ``zone``, and selects the rows. ``began`` and ``ended`` are Unix seconds.
    """

    by: str
    nodes: Mapping[str, tuple[Node, ...]]
    faults: tuple[Fault, ...] = ()
    rows: tuple[NodeRow, ...] = ()
    missing: Mapping[str, str] = field(default_factory=dict)
    notes: tuple[str, ...] = ()
    federation: str = ""
    began: float = 0.0
    ended: float = 0.0

    @property
    def is_complete(self) -> bool:
        """Whether all clusters have results, and no node is untested for a reason that can hide a fault."""
        for nodes in self.nodes.values():
            if all(node.untested for node in nodes) or any(node.untested in LOST for node in nodes):
                return False
        return not self.missing

    @property
    def has_failures(self) -> bool:
        """Whether an expectation isn't met, or there is a fault that no expectation covers."""
        is_met = all(verdict.is_met for row in self.rows for verdict in row.verdicts)
        return not is_met or bool(self.list_unexpected_faults())

    @property
    def succeeded(self) -> bool:
        """Whether the results are complete and have no failures."""
        return self.is_complete and not self.has_failures

    def list_unexpected_faults(self) -> list[Fault]:
        """Return the faults at targets where no expectation specifies which probes may fail."""
        covered = {_get_target(row) for row in self.rows if row.covers_failures}
        return [fault for fault in self.faults if not _list_targets(fault) <= covered]

    def list_allowed_faults(self) -> list[Fault]:
        """Return the faults at targets where the expectations allow the failures, and are all met."""
        allowed = {_get_target(row) for row in self.rows if row.covers_failures}
        allowed -= {_get_target(row) for row in self.rows if not all(verdict.is_met for verdict in row.verdicts)}
        return [fault for fault in self.faults if _list_targets(fault) <= allowed]

    def list_unmet(self, row: NodeRow) -> list[str]:
        """Return the expectations that a row misses. A row that is part of an unexpected fault misses ``reachable``."""
        unmet = [verdict.condition for verdict in row.verdicts if not verdict.is_met]
        if row.loss and not row.covers_failures:
            for fault in self.faults:
                if _get_target(row) in _list_targets(fault) and row.name in self._list_row_names(fault):
                    return [*unmet, expect.REACHABLE]
        return unmet

    def _list_row_names(self, fault: Fault) -> set[str]:
        """Return the nodes or the zones whose rows can contain a fault's probes."""
        names = {*fault.nodes, *fault.peers}
        if self.by == NODE:
            return names
        is_incoming = PEERS in fault.targets  # the zones of the senders count these probes
        return {node.zone or NO_ZONE for node in self.nodes[fault.cluster] if is_incoming or node.name in names}


def _get_target(row: NodeRow) -> tuple[str, str]:
    return row.cluster, PEERS if row.target.startswith(f"{ZONE} ") else row.target


def _list_targets(fault: Fault) -> set[tuple[str, str]]:
    targets = (PEERS,) if fault.peers else fault.targets
    return {(fault.cluster, target) for target in targets}


def create_report(results: Sequence[NodeResults], by: str = NODE, conditions: Sequence[str] = ()) -> NodeReport:
    """Evaluate the results of clusters. ``conditions`` apply in addition to the results' own expectations."""
    faults: list[Fault] = []
    rows: list[NodeRow] = []
    for given in results:
        part = replace(given, by=by)
        found = node_faults.find_faults(part)
        faults += found
        rows += list_rows(part, found, conditions)
    nodes = {part.cluster: tuple(part.nodes) for part in results}
    return NodeReport(by, nodes, tuple(node_faults.add_causes(faults)), tuple(rows))


def list_rows(results: NodeResults, faults: Sequence[Fault], conditions: Sequence[str] = ()) -> Iterator[NodeRow]:
    """Yield the figures of each node or zone for each target."""
    for (name, label, target), summaries in _group_summaries(results, faults).items():
        merged = Summary(summaries[0].series, summaries[0].begin, 0.0)
        for summary in summaries:
            merged.merge(summary)
        texts = (*results.expected.get(target, ()), *conditions)
        verdicts = expect.evaluate(merged, [condition for text in texts for condition in expect.parse(text)])
        yield NodeRow(
            cluster=results.cluster,
            name=name,
            target=label,
            sent=merged.sent,
            failed=merged.failed,
            loss=merged.loss or 0.0,
            median_s=merged.median_s,
            p99_s=merged.latency.quantile(0.99),
            verdicts=tuple(NodeVerdict(each.condition, each.is_met, each.observed) for each in verdicts),
            covers_failures=any(each.covers_failures for each in verdicts),
        )


def _group_summaries(results: NodeResults, faults: Sequence[Fault]) -> dict[tuple[str, str, str], list[Summary]]:
    """Return the summaries by row, column and target.

    A healthy node's probes to a broken node count for the broken one, which would otherwise spoil its peers' rows.
    """
    zones = {node.name: node.zone or NO_ZONE for node in results.nodes}
    broken = {name for fault in faults if PEERS in fault.targets for name in fault.nodes}
    found = defaultdict(list)
    for summary in results.list_current():
        source = summary.series.source
        target = summary.series.destination
        peer = summary.series.service
        if results.by == ZONE:
            found[zones[source], node_faults.describe_group(ZONE, zones[peer]) if peer else target, target].append(
                summary
            )
        else:
            found[peer if peer in broken and source not in broken else source, target, target].append(summary)
    return found


def describe_untested(nodes: Sequence[Node]) -> Iterator[tuple[str, str]]:
    """Yield a sign and a text for each reason why nodes are not tested. Name a group that is untested as a whole."""
    by_reason = defaultdict(list)
    for node in nodes:
        if node.untested:
            by_reason[node.untested].append(node)
    for code, found in by_reason.items():
        names = [node.name for node in found]
        whole = [str(group) for group in node_faults.list_groups(nodes) if group.members == set(names)][:1]
        place = f" (all of {whole[0]})" if whole and code in LOST else ""
        yield "?" if code in LOST else "~", f"not tested: {join_names(names)}{place}: {found[0].why_untested}"
