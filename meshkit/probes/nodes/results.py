"""Hold the results of one cluster's nodes, and convert them to and from JSON."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field, fields, replace
from typing import Any

from meshkit.probes import series
from meshkit.probes.evaluation.stats import Sketch
from meshkit.probes.evaluation.summary import Summary
from meshkit.probes.nodes.inventory import NODE, Node

# The names of the targets in a node's own cluster. They contain a space, so that no cluster can have them.
PEERS = series.PEERS
DNS = "cluster DNS"


@dataclass(frozen=True)
class NodeResults:
    """The nodes of a cluster and their agents' summaries. ``expected`` has the expectations by target."""

    cluster: str
    nodes: Sequence[Node]
    summaries: Sequence[Summary] = ()
    expected: Mapping[str, Sequence[str]] = field(default_factory=dict)
    by: str = NODE

    def list_current(self) -> Iterator[Summary]:
        """Yield the summaries between agents that still run. A node that left the cluster is not a fault."""
        tested = {node.name for node in self.nodes if not node.untested}
        peers = {(node.name, node.address) for node in self.nodes if node.is_peer}
        for summary in self.summaries:
            series = summary.series
            has_target = series.destination != PEERS or (series.service, series.probe) in peers
            if summary.sent and series.source in tested and has_target:
                yield summary

    def as_json(self) -> dict[str, Any]:
        """Return the results as a JSON object."""
        return {
            "cluster": self.cluster,
            "nodes": [asdict(node) for node in self.nodes],
            "summaries": [summary.as_json() for summary in self.summaries],
            "expected": dict(self.expected),
            "by": self.by,
        }

    @classmethod
    def from_json(cls, data: Mapping[str, Any]) -> NodeResults:
        """Create results from a JSON object. Raise KeyError, TypeError, ValueError or AttributeError."""
        known = [each.name for each in fields(Node)]
        return cls(
            cluster=str(data["cluster"]),
            nodes=[Node(**{key: str(node[key]) for key in known if key in node}) for node in data["nodes"]],
            summaries=[Summary.from_json(summary) for summary in data["summaries"]],
            expected={str(target): tuple(map(str, texts)) for target, texts in data["expected"].items()},
            by=str(data["by"]),
        )


def compact(summary: Summary) -> Summary:
    """Return a summary with only one distribution, within 0.5%. Thousands of exact ones would need too much memory."""
    latency = summary.latency
    pairs = latency.get_coarse_buckets()
    coarse = replace(latency, buckets=dict(zip(pairs[::2], pairs[1::2], strict=True)))
    if summary.latency_of == "total":
        return replace(summary, rtt=Sketch(), total=coarse)
    return replace(summary, rtt=coarse, total=Sketch(), phases={})
