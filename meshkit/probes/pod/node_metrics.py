"""Create the metrics of a cluster's nodes. Each node has two series for each target, whatever its number of peers."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from meshkit.base.pod.prometheus import Labels, MetricFamily
from meshkit.probes.labels import add_labels
from meshkit.probes.nodes import diagnosis, node_report
from meshkit.probes.nodes.fault import Fault
from meshkit.probes.nodes.inventory import NODE, ZONE
from meshkit.probes.nodes.node_report import NodeReport, NodeRow
from meshkit.probes.nodes.results import NodeResults
from meshkit.probes.probe import Probe, group_labels


def list_families(results: NodeResults) -> list[MetricFamily]:
    """Return the faults, the figures of each node or zone, and the untested nodes."""
    own = (("src_cluster", results.cluster),)
    faults = diagnosis.find_faults(results)
    zones = {node.name: node.zone for node in results.nodes}

    def get_labels(name: str) -> Labels:
        place = (("src_zone", name),) if results.by == ZONE else (("src_zone", zones[name]), ("src_node", name))
        return *own, *place

    report = NodeReport(results.by, {}, tuple(faults), tuple(node_report.list_rows(results, faults)))
    allowed = report.list_allowed_faults()
    culprits = _list_culprits([fault for fault in faults if fault not in allowed])
    rows = [((*get_labels(row.name), ("target", row.target)), row) for row in report.rows]
    untested = [
        ((*own, ("src_zone", node.zone), ("src_node", node.name), ("reason", node.untested)), 1)
        for node in results.nodes
        if node.untested
    ]
    return [
        MetricFamily(
            "meshkit_node_fault_loss_ratio",
            "gauge",
            "Share of the probes that a culprit loses.",
            list({(*own, *labels): loss for labels, loss in culprits}.items()),
        ),
        MetricFamily(
            "meshkit_node_loss_ratio",
            "gauge",
            "Share of the latest probes that failed or lost a packet.",
            [(labels, row.loss) for labels, row in rows],
        ),
        MetricFamily(
            "meshkit_node_latency_seconds",
            "gauge",
            "Median latency of the latest probes.",
            [(labels, row.median_s) for labels, row in rows if row.median_s is not None],
        ),
        MetricFamily(
            "meshkit_node_expectation_met",
            "gauge",
            "Whether the latest probes meet an expectation.",
            list(_list_verdicts(rows).items()),
        ),
        MetricFamily("meshkit_node_untested", "gauge", "Nodes that are not tested, with the reason.", untested),
        MetricFamily("meshkit_nodes_tested", "gauge", "Nodes with results.", [(own, len(zones) - len(untested))]),
    ]


def add_user_labels(families: Sequence[MetricFamily], cluster: str, templates: Sequence[Probe]) -> list[MetricFamily]:
    """Return all metrics with the labels of their entries, and a metric from which alerts copy these labels."""
    added: dict[Labels, Labels] = {
        (("src_cluster", cluster), ("target", series.destination)): labels
        for series, labels in group_labels(templates).items()
    }
    info = MetricFamily("meshkit_node_labels", "gauge", "1 for each target with labels.", [(key, 1) for key in added])
    return list(add_labels([*families, info], added))


def _list_verdicts(rows: Sequence[tuple[Labels, NodeRow]]) -> dict[Labels, int]:
    return {
        (*labels, ("expectation", verdict.condition)): int(verdict.is_met)
        for labels, row in rows
        for verdict in row.verdicts
    }


def _list_culprits(faults: Sequence[Fault]) -> Iterator[tuple[Labels, float]]:
    """Yield each culprit with each target. Leave out faults that result from others."""
    for fault in faults:
        if not fault.causes:
            culprits = fault.nodes if fault.scope == NODE else (fault.name,)
            for name in culprits:
                for target in fault.targets:
                    yield (("scope", fault.scope), ("culprit", name), ("target", target)), fault.loss
