"""Simulate the network of a cluster's nodes, for the real plan and the real evaluation of probes from every node."""

from __future__ import annotations

import math
import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Any

from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.node_control import node_selection
from meshkit.probes.nodes import node_plans
from meshkit.probes.nodes.node_results import DNS, PEERS, Node, NodeResults, compact_summary
from meshkit.probes.probe import Probe
from meshkit.probes.probe_spec import ProbeSpec
from meshkit.probes.sample import Sample, Series
from meshkit.probes.specs.probe_request import parse_pace

GATEWAYS = {"eks": [("192.0.2.1", 443)], "gke": [("192.0.2.2", 443)]}

# Background loss: the maximum of a healthy node and of a path between nodes, and that of the link to other clusters.
NODE_LOSS = 0.003
PATH_LOSS = 0.002
WAN_LOSS = 0.005

# The share of healthy nodes that drop everything for a moment, and the length of that moment.
STALLING = 0.02
STALL_S = 0.05

GetLoss = Callable[[Node, Node | str], float]
"""A function that returns the share of round trips that a fault loses between a node and a peer or a target."""


def create_nodes(number: int) -> list[Node]:
    """Return nodes in three zones and four pools, with two kernels and two images that coincide with neither."""
    return [
        Node(
            name=f"aks-{place}",
            zone="abc"[place % 3],
            pool=f"pool-{place % 4}",
            kernel="6.8" if place % 5 else "5.15",
            image="ubuntu-24" if place % 7 else "ubuntu-22",
            address=f"10.0.{place // 250}.{place % 250 + 1}",
        )
        for place in range(number)
    ]


def break_node(name: str, loss: float) -> GetLoss:
    """Return a fault that loses a share of all round trips from and to one node."""
    return lambda here, there: loss if name in (here.name, getattr(there, "name", "")) else 0.0


@dataclass(frozen=True)
class Network:
    """Nodes with a fault, and with background loss from ``seed``. Latencies need time, and matter only for memory."""

    nodes: Sequence[Node]
    get_loss: GetLoss
    seed: int = 0
    has_latencies: bool = False

    def measure(self, duration_s: float) -> NodeResults:
        """Return the results of a run at the default rate."""
        numbers = random.Random(self.seed)  # noqa: S311 - a simulation
        pace = parse_pace(from_nodes=True)
        templates = node_selection.create_templates(ProbeSpec("layers", every_s=pace.interval_s), "aks", GATEWAYS)
        plan = node_plans.NodePlan(self.nodes, templates)
        by_name = {node.name: node for node in self.nodes}
        noise = {
            name: numbers.uniform(0, NODE_LOSS) + (STALL_S / duration_s if numbers.random() < STALLING else 0.0)
            for name in by_name
        }
        summaries = []
        for node in self.nodes:
            for probe in plan.list_probes(node.name):
                target = probe.series.destination
                peer = probe.series.service
                usual = noise[node.name] + noise.get(peer, 0.0)
                usual += numbers.uniform(0, PATH_LOSS) if target in (PEERS, DNS) else WAN_LOSS
                loss = self.get_loss(node, by_name.get(peer, target))
                summaries.append(self._summarize(probe, duration_s, 1 - (1 - usual) * (1 - loss), numbers))
        return NodeResults("aks", self.nodes, summaries)

    def _summarize(self, probe: Probe, duration_s: float, loss: float, numbers: random.Random) -> Summary:
        """Return a probe's summary. TCP sends a lost packet again, so that only two losses in a row fail."""
        sent = round(duration_s / probe.interval_s)
        lost = _count_events(sent, loss, numbers)
        failed = lost if probe.series.destination == DNS else _count_events(lost, loss, numbers)
        summary = Summary.from_json(_create_latencies(sent)) if self.has_latencies else Summary(probe.series, 0.0, 0.0)
        summary.series = probe.series
        summary.reasons = {reason: n for reason, n in (("ok", sent - failed), ("timeout_connect", failed)) if n}
        summary.resent = lost - failed
        return summary


def _count_events(trials: int, share: float, numbers: random.Random) -> int:
    """Return a binomial random number, by skipping from one event to the next."""
    if share >= 1:
        return trials
    events = 0
    place = 0
    while (place := place + 1 + int(math.log(1 - numbers.random()) / math.log(1 - share))) <= trials:
        events += 1
    return events


@cache
def _create_latencies(sent: int) -> dict[str, Any]:
    """Return what an agent sends for this many round trips with much jitter."""
    numbers = random.Random(0)  # noqa: S311 - a simulation
    summary = Summary(Series("", "", "", ""), 0.0, 0.0)
    for _ in range(sent):
        rtt_s = numbers.lognormvariate(math.log(0.001), 0.5)
        summary.add(Sample(phases={"connect": rtt_s}, rtt_s=rtt_s, rtt_source="kernel"))
    return compact_summary(summary).as_json()
