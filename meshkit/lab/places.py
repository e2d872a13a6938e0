"""Find the clusters, zones and nodes that the lab's commands name."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from meshkit.base.errors import UsageError
from meshkit.lab.topology import Cluster, Node

EVERYTHING = "*"
"""Name of the other end of a link that connects a node or a zone with all addresses."""


@dataclass(frozen=True)
class Place:
    """A cluster, a zone or a node, with the nodes that it contains."""

    name: str
    cluster: Cluster
    nodes: tuple[Node, ...]

    @property
    def is_cluster(self) -> bool:
        """Return whether the place is a whole cluster, with its control plane and load balancers."""
        return self.name == self.cluster.name


def list_places(clusters: Sequence[Cluster]) -> Iterator[Place]:
    """Yield each cluster, followed by its zones and nodes if it has several nodes."""
    for cluster in clusters:
        yield Place(cluster.name, cluster, cluster.nodes)
        if cluster.has_zones:
            for zone in dict.fromkeys(node.zone for node in cluster.nodes):
                yield Place(zone, cluster, tuple(node for node in cluster.nodes if node.zone == zone))
            yield from (Place(node.name, cluster, (node,)) for node in cluster.nodes)


def find(name: str, clusters: Sequence[Cluster]) -> Place:
    """Return the cluster, zone or node with this name, or raise UsageError."""
    known = {place.name: place for place in list_places(clusters)}
    if name in known:
        return known[name]
    owner = known.get(name.rpartition("-")[0])
    if owner and owner.is_cluster and owner.cluster.has_zones:
        names = [place.name for place in list_places([owner.cluster]) if not place.is_cluster]
        raise UsageError(
            f"the lab cluster {owner.name} has no node or zone {name!r}, only {', '.join(names)}",
            hint="list the nodes and their zones: meshkit lab status",
        )
    existing = f", only {', '.join(cluster.name for cluster in clusters)}" if clusters else ""
    if any(cluster.has_zones for cluster in clusters) or owner:
        raise UsageError(
            f"the lab has no cluster, zone or node {name!r}", hint="list the clusters and nodes: meshkit lab status"
        )
    raise UsageError(f"the lab has no cluster {name!r}{existing}", hint=f"start the cluster: meshkit lab up {name}")


def have_common_node(a: str, b: str, clusters: Sequence[Cluster]) -> bool:
    """Return whether two ends of links have a node in common."""
    return EVERYTHING in {a, b} or not set(find(a, clusters).nodes).isdisjoint(find(b, clusters).nodes)


def check_link(a: Place, b: Place | None) -> None:
    """Raise UsageError unless the lab can change the link between two places. None stands for all addresses."""
    if b is None:
        if a.is_cluster:
            raise UsageError(
                f"the link of the cluster {a.name} needs a second end",
                hint="name both ends, or only a node or a zone. To list them, run: meshkit lab status",
            )
        return
    if a == b:
        raise UsageError(
            "a link needs two different ends", hint="name another end. To list the names, run: meshkit lab status"
        )
    if a.is_cluster or b.is_cluster:
        return
    if a.cluster != b.cluster:
        raise UsageError(
            f"{a.name} and {b.name} have no link of their own, because load balancers are between their clusters",
            hint=f"name a whole cluster as one end, such as {b.cluster.name} instead of {b.name}",
        )
    if set(a.nodes) & set(b.nodes):
        raise UsageError(
            f"{a.name} and {b.name} have no link, because the node is in the zone",
            hint=f"name {a.cluster.name} instead of {b.name}, which stands for the rest of the cluster",
        )
