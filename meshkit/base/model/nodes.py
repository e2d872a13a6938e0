"""Define nodes that don't respond, and replicas that one failure would stop together."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Literal

MAX_NAMES = 5
"""Maximum number of nodes or pods that a message names."""

Group = Literal["servers", "gateways", "proxies"]


@dataclass(frozen=True)
class LostNode:
    """A node that doesn't respond, with the pods of the mesh on it.

    ``zone`` is empty if the node has none, or if the user may not read nodes. ``is_reported`` is whether Kubernetes
    already reports the node as NotReady.
    """

    name: str
    zone: str = ""
    is_reported: bool = False
    pods: tuple[str, ...] = ()

    def __str__(self) -> str:
        return f"node {self.name} in zone {self.zone}" if self.zone else f"node {self.name}"


@dataclass(frozen=True)
class Crowding:
    """Replicas that all run on one node or in one zone, although they could use others.

    ``pod`` is a replica that can move, or empty if moving one is unsafe. ``claims`` keep that pod where it is.
    """

    group: Group
    namespace: str
    replicas: int
    domain: Literal["node", "zone"]
    name: str
    pod: str = ""
    claims: tuple[str, ...] = ()


def merge_lost(nodes: Iterable[LostNode]) -> tuple[LostNode, ...]:
    """Return each node once with all its pods, sorted by name."""
    merged: dict[str, LostNode] = {}
    for node in nodes:
        known = merged.get(node.name, node)
        merged[node.name] = replace(node, pods=tuple(sorted({*known.pods, *node.pods})))
    return tuple(merged[name] for name in sorted(merged))


def describe_lost(nodes: Sequence[LostNode]) -> str:
    """Return a message such as ``node aks-2 in zone b doesn't respond (pods: consul-server-1)``."""
    parts = []
    for zone in sorted({node.zone for node in nodes}):
        names = [node.name for node in nodes if node.zone == zone]
        noun = "node" if len(names) == 1 else "nodes"
        parts.append(f"{noun} {_list_names(names)}" + (f" in zone {zone}" if zone else ""))
    verb = "doesn't" if len(nodes) == 1 else "don't"
    text = f"{' and '.join(parts)} {verb} respond"
    pods = sorted(pod for node in nodes for pod in node.pods)
    return f"{text} (pods: {_list_names(pods)})" if pods else text


def _list_names(names: Sequence[str]) -> str:
    more = len(names) - MAX_NAMES
    return ", ".join(names[:MAX_NAMES]) + (f" and {more:,} more" if more > 0 else "")
