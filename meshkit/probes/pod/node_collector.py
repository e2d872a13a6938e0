"""Collect the results of a cluster's scheduled node agents, and tell each agent what to probe.

Only the collector calls the API server. It accepts a report only with the UID of an agent's pod, and only for that
pod's node. It also serves the metrics, in which each node has two series for each target, whatever its number of
peers.
"""

from __future__ import annotations

import json
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from meshkit.base.errors import MeshkitError
from meshkit.base.pod import keeper_addresses, pod_kubernetes, prometheus
from meshkit.base.pod.log import ProgramError
from meshkit.base.pod.pod_server import create_json_page, create_server, create_text_page
from meshkit.base.pod.prometheus import Labels, MetricFamily
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.nodes import node_faults, node_report, node_results
from meshkit.probes.nodes.node_faults import Fault
from meshkit.probes.nodes.node_plans import NodePlan
from meshkit.probes.nodes.node_report import NodeReport, NodeRow
from meshkit.probes.nodes.node_results import NODE, SILENT, STARTING, ZONE, Node, NodeResults
from meshkit.probes.pod import gateway_targets
from meshkit.probes.pod.node_protocol import CONTROL_PORT, METRICS_PORT, create_json_server
from meshkit.probes.pod.periodic_tasks import PeriodicTask
from meshkit.probes.probe import Probe, add_labels, group_labels, parse_probe


def list_families(results: NodeResults) -> list[MetricFamily]:
    """Return the faults, the figures of each node or zone, and the untested nodes."""
    own = (("src_cluster", results.cluster),)
    faults = node_faults.find_faults(results)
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


MIN_LIST_S = 5.0
LISTED_PER_S = 20.0
"""Nodes and pods that the collector reads per second, on average. With 1,000 nodes, it lists them every 50 s."""

MIN_REPORT_S = 2.0
MAX_REPORT_S = 10.0
REPORTS_PER_S = 50.0
SILENT_S = 15.0
"""Seconds after the second missed report at which an agent counts as silent."""

ListObjects = Callable[[str, str], Iterator[Mapping[str, Any]]]
"""A function that yields the objects at a path of the API that match a label selector."""


class NodeCollector:
    """Holds the nodes and each agent's latest report. ``settings`` is the chart's nodes.json."""

    def __init__(
        self, settings: Mapping[str, Any], list_objects: ListObjects, now: Callable[[], float] = time.monotonic
    ) -> None:
        self._settings = settings
        self._list_objects = list_objects
        self._now = now
        self._templates = [parse_probe(entry) for entry in settings["probes"]]
        self._lock = threading.Lock()
        self._nodes: Sequence[Node] = ()
        self._plan = NodePlan((), ())
        self._names: dict[str, str] = {}
        self._reports: dict[str, tuple[float, list[Summary] | None]] = {}
        """The time and the summaries of each pod's last report. A new pod has the time when it was first listed."""

    def follow_gateways(self, addresses: Mapping[str, keeper_addresses.Address]) -> None:
        """Use these addresses of gateways from the next refresh."""
        self._templates = [gateway_targets.update_address(template, addresses) for template in self._templates]

    def refresh(self) -> float:
        """Read the nodes and the agents' pods. Return the seconds until the next call."""
        reserved = self._settings.get("reserved_taints") or ()
        try:
            nodes = [node_results.parse_node(item, reserved) for item in self._list_objects("/api/v1/nodes", "")]
            path = f"/api/v1/namespaces/{self._settings['namespace']}/pods"
            pods = [_trim_pod(pod) for pod in self._list_objects(path, self._settings["selector"])]
        except ProgramError as error:
            raise MeshkitError(f"can't list the nodes and their agents: {error}") from error
        nodes = node_results.add_agents(nodes, pods)
        running = {node.pod: node.name for node in nodes if node.pod}
        names = {pod["metadata"]["uid"]: name for pod in pods if (name := running.get(pod["metadata"]["name"]))}
        plan = NodePlan(nodes, self._templates)
        with self._lock:
            self._nodes = nodes
            self._plan = plan
            self._names = names
            self._reports = {uid: self._reports.get(uid, (self._now(), None)) for uid in names}
        return max(MIN_LIST_S, len(nodes) / LISTED_PER_S)

    def receive(self, report: Mapping[str, Any]) -> dict[str, Any]:
        """Store an agent's report, and return its probes. Raise PermissionError for an unknown pod."""
        with self._lock:
            name = self._names.get(report["id"])
            if name is None:
                raise PermissionError
            probes = self._plan.list_probes(name)
            planned = {probe.series for probe in probes}
            summaries = {each.series: each for each in map(Summary.from_json, report["summaries"])}
            self._reports[report["id"]] = self._now(), [summaries[each] for each in summaries if each in planned]
        return {"probes": [probe.as_json() for probe in probes], "again_s": self._get_report_s()}

    def list_metrics(self) -> list[prometheus.MetricFamily]:
        """Return the metrics of all nodes."""
        results = self.get_results()
        return add_user_labels(list_families(results), results.cluster, self._templates)

    def get_results(self) -> NodeResults:
        """Return the latest results. A node whose agent hasn't reported lately is untested."""
        oldest = self._now() - 2 * self._get_report_s() - SILENT_S
        with self._lock:
            reports = {self._names[uid]: report for uid, report in self._reports.items()}
            listed = self._nodes
        nodes = []
        summaries: list[Summary] = []
        for node in listed:
            at, found = reports.get(node.name, (oldest, None))
            if node.untested:
                nodes.append(node)
            elif at < oldest:
                nodes.append(replace(node, untested=SILENT))
            elif found is None:
                nodes.append(replace(node, untested=STARTING))
            else:
                nodes.append(node)
                summaries += found
        expected = {template.series.destination: template.expect for template in self._templates}
        return NodeResults(
            cluster=self._settings["cluster"],
            nodes=nodes,
            summaries=summaries,
            expected=expected,
            by=self._settings["by"],
        )

    def _get_report_s(self) -> float:
        shortest_s = min(template.interval_s for template in self._templates)
        wanted_s = min(max(5 * shortest_s, MIN_REPORT_S), MAX_REPORT_S)
        return max(wanted_s, len(self._nodes) / REPORTS_PER_S)


def serve(config: Path) -> int:
    """Run a collector until it receives SIGTERM."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    api = pod_kubernetes.ApiClient(pod_kubernetes.find_server())
    settings = json.loads(config.read_bytes())
    collector = NodeCollector(settings, lambda path, selector: api.list_objects(path, labelSelector=selector))

    def refresh() -> float:
        if settings.get("mesh"):
            collector.follow_gateways(_read_addresses(api, settings["namespace"]))
        return collector.refresh()

    refresh()  # the pod is ready only if it may read the nodes
    PeriodicTask("nodes", refresh, MAX_REPORT_S).start()
    reports = create_json_server("", CONTROL_PORT, {}, collector.receive)
    threading.Thread(target=reports.serve_forever, name="reports", daemon=True).start()
    one_at_a_time = threading.Lock()  # each evaluation of many nodes needs much memory

    def format_metrics() -> str:
        with one_at_a_time:
            return prometheus.format_metrics(collector.list_metrics())

    server = create_server("", METRICS_PORT, {"/metrics": lambda _: create_text_page(format_metrics())})
    server.local_pages = {"/results": lambda _: create_json_page(collector.get_results().as_json())}
    server.serve_forever()
    return 0


def _read_addresses(api: pod_kubernetes.ApiClient, namespace: str) -> dict[str, keeper_addresses.Address]:
    try:
        found = api.find(f"/api/v1/namespaces/{namespace}/configmaps/{keeper_addresses.CONFIG_MAP}")
    except ProgramError as error:
        raise MeshkitError(f"can't read the addresses of the mesh gateways: {error}") from error
    return keeper_addresses.get_addresses(found or {})


def _trim_pod(pod: Mapping[str, Any]) -> dict[str, Any]:
    """Return a pod without its large parts."""
    metadata = {key: value for key, value in pod["metadata"].items() if isinstance(value, str)}
    return {"metadata": metadata, "spec": {"nodeName": node_results.get_node_name(pod)}, "status": pod.get("status")}
