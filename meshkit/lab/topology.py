"""Define the names, addresses and folders of lab clusters, their zones and their nodes.

Each cluster has a network namespace with its control plane and load balancers. A single node shares that namespace.
Several nodes have their own namespaces, and the cluster's namespace routes between them. As between clouds, other
clusters can't reach pods by default. This machine reaches all clusters directly, without the delay of the emulated WAN.

Commands name a cluster, a zone or a node in the same way. Each is a ``Place``, and can be the end of a link.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from meshkit.base.errors import UsageError

MAX_CLUSTERS = 40
"""Maximum number of clusters. The address ranges allow 50, but most machines have too little memory for them."""

MAX_NODES = 20
"""Maximum number of nodes in a cluster. Each node needs about 100 MB without its pods."""

ZONES = "abc"
"""Last letters of the zones' names."""

HOST_ADDRESS = "10.99.0.254"
"""This machine's address on the link to each cluster."""

POD_RANGES = ("10.144.0.0/12", "10.160.0.0/11")
"""Address ranges that contain the pods of all clusters, and no Services."""

IMAGES_NAME = "images"
RESERVED = frozenset({"wan", IMAGES_NAME})
"""Names that clusters can't have, because the emulated WAN and the shared images use these names."""

_NAME = re.compile(r"[a-z]([-a-z0-9]{0,18}[a-z0-9])?")


@dataclass(frozen=True)
class Cluster:
    """A lab cluster. ``name`` is also its kubeconfig context, and ``index`` (1 to MAX_CLUSTERS) sets its addresses.

    ``creator`` identifies the program that created the cluster, and is empty for ``meshkit lab up``.
    """

    name: str
    index: int
    creator: str = ""
    node_count: int = 1

    @property
    def has_zones(self) -> bool:
        """Return whether the cluster has several nodes, which are separate from the control plane."""
        return self.node_count > 1

    @property
    def nodes(self) -> tuple[Node, ...]:
        """Return the cluster's nodes."""
        numbers = range(1, self.node_count + 1) if self.has_zones else (0,)
        return tuple(Node(self, number) for number in numbers)

    @property
    def namespace(self) -> str:
        """Return the name of the cluster's network namespace."""
        return f"meshkit-{self.name}"

    @property
    def address(self) -> str:
        """Return the IP address of the API server and the load balancers."""
        return f"10.99.{self.index}.1"

    @property
    def node_cidr(self) -> str:
        """Return the address range of the API server and the nodes."""
        return f"10.99.{self.index}.0/24"

    @property
    def service_prefix(self) -> str:
        """Return the first two octets of the cluster's Service addresses, such as ``10.101``."""
        return f"10.{100 + self.index}"

    @property
    def service_cidr(self) -> str:
        """Return the cluster's address range for Services."""
        return f"{self.service_prefix}.0.0/16"

    @property
    def pod_cidr(self) -> str:
        """Return the cluster's address range for pods."""
        return f"10.{150 + self.index}.0.0/16"

    @property
    def folder(self) -> Path:
        """Return the folder with the cluster's keys, data and logs."""
        return lab_folder() / self.name


@dataclass(frozen=True)
class Node:
    """A node of a lab cluster. A single node has ``number`` 0, and the name, address and folder of its cluster."""

    cluster: Cluster
    number: int = 0

    @property
    def name(self) -> str:
        """Return the node's name in Kubernetes, such as ``aks-2``."""
        return f"{self.cluster.name}-{self.number}" if self.number else self.cluster.name

    @property
    def zone(self) -> str:
        """Return the node's zone, such as ``aks-b``. A single node has no zone."""
        return f"{self.cluster.name}-{ZONES[(self.number - 1) % len(ZONES)]}" if self.number else ""

    @property
    def namespace(self) -> str:
        """Return the name of the node's network namespace."""
        return f"meshkit-{self.name}"

    @property
    def address(self) -> str:
        """Return the node's IP address."""
        return f"10.99.{self.cluster.index}.{100 + self.number}" if self.number else self.cluster.address

    @property
    def pod_cidr(self) -> str:
        """Return the node's address range for pods."""
        return f"10.{150 + self.cluster.index}.{self.number}.0/24"

    @property
    def folder(self) -> Path:
        """Return the folder with the node's images, pods and logs."""
        return self.cluster.folder / "nodes" / self.name if self.number else self.cluster.folder


def lab_folder() -> Path:
    """Return the real path of the lab's folder: ``MESHKIT_LAB_DIR`` or /var/lib/meshkit-lab."""
    return Path(os.environ.get("MESHKIT_LAB_DIR") or "/var/lib/meshkit-lab").resolve()


def cache_folder() -> Path:
    """Return the folder for tools and images: ``MESHKIT_CACHE_DIR`` or XDG_CACHE_HOME/meshkit."""
    if folder := os.environ.get("MESHKIT_CACHE_DIR"):
        return Path(folder)
    return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "meshkit"


def check_name(name: str) -> str:
    """Return ``name`` if a lab cluster can have this name. Otherwise raise UsageError."""
    if name in RESERVED:
        raise UsageError(f"lab clusters can't have the reserved name {name!r}", hint="choose another name")
    if not _NAME.fullmatch(name):
        raise UsageError(
            f"invalid name for a lab cluster: {name!r}",
            hint="start with a letter, add up to 19 lowercase letters, digits and dashes, and don't end with a dash: "
            "meshkit lab up aks eks",
        )
    return name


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


def find_place(name: str, clusters: Sequence[Cluster]) -> Place:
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
    return EVERYTHING in {a, b} or not set(find_place(a, clusters).nodes).isdisjoint(find_place(b, clusters).nodes)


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
