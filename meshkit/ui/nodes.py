"""Read the zones and nodes of a cluster for the page."""

from __future__ import annotations

import math
from collections.abc import Callable

from meshkit.clusters.cluster import Cluster
from meshkit.clusters.session import AnySession
from meshkit.probes.node_control import collector_reader, selection
from meshkit.probes.nodes import node_report
from meshkit.probes.nodes.inventory import NODE
from meshkit.probes.nodes.node_report import NodeReport

READ_PER_S = 20.0
"""Nodes whose results the page reads per second, on average."""


class NodeReader:
    """Reads a cluster's collector. Without one, it lists only the nodes, at most once in ``list_s`` seconds."""

    def __init__(self, session: AnySession, cluster: Cluster, now: Callable[[], float], list_s: float) -> None:
        self._session = session
        self._cluster = cluster
        self._now = now
        self._list_s = list_s
        self._last = NodeReport(NODE, {})
        self._due = -math.inf

    def read(self) -> NodeReport:
        """Return a report with this cluster only."""
        if self._now() >= self._due:
            if results := collector_reader.read_results(self._session, self._cluster):
                self._last = node_report.create_report([results], results.by)
                self._due = self._now() + len(results.nodes) / READ_PER_S
            else:
                nodes = selection.read_nodes(self._session, self._cluster)
                self._last = NodeReport(NODE, {self._cluster.name: tuple(nodes)})
                self._due = self._now() + self._list_s
        return self._last
