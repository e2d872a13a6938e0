"""Choose the nodes that send probes, and the templates of these probes.

A user can name clusters, zones or single nodes. A few other nodes then probe too, so that the named ones can be
compared with them. All nodes of a cluster get the same templates, from which ``node_plans`` creates their probes.
"""

from __future__ import annotations

import difflib
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from itertools import zip_longest

from meshkit.base.errors import ForbiddenError, UsageError
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.session import AnySession
from meshkit.probes.mechanisms.tcp import TcpTarget
from meshkit.probes.nodes import node_plans, node_results
from meshkit.probes.nodes.node_faults import join_names
from meshkit.probes.nodes.node_results import Node
from meshkit.probes.pod import agent_responder
from meshkit.probes.probe import Probe
from meshkit.probes.probe_spec import LAYER_PROBES, ProbeSpec

REFERENCES = 6
"""Number of other nodes that are tested with the selected ones, as their peers and for comparison."""

Nodes = Mapping[str, Sequence[Node]]
"""Nodes by cluster."""


def read_nodes(session: AnySession, cluster: Cluster, reserved: Collection[str] = ()) -> list[Node]:
    """Return a cluster's nodes, without agents. Agents may not tolerate the ``reserved`` taints."""
    try:
        items = session.kube[cluster.name].list("Node", only=node_results.NODE_FIELDS)
    except ForbiddenError as error:
        hint = "ask a cluster administrator for a ClusterRole that may list nodes"
        raise ForbiddenError("no permission to list nodes", hint=hint, scope=cluster.name) from error
    return [node_results.parse_node(item, reserved) for item in items]


def find_named(word: str, nodes: Nodes) -> dict[str, list[Node]]:
    """Return the nodes with this name or in this zone, by cluster."""
    found = {name: [node for node in some if word and word in (node.name, node.zone)] for name, some in nodes.items()}
    return {name: some for name, some in found.items() if some}


def require_named(word: str, nodes: Nodes) -> dict[str, list[Node]]:
    """Return the nodes like ``find_named``. Raise UsageError if there are none."""
    if found := find_named(word, nodes):
        return found
    zones = sorted({node.zone for some in nodes.values() for node in some if node.zone})
    names = [node.name for some in nodes.values() for node in some]
    near = difflib.get_close_matches(word, [*names, *zones], n=3)
    choices = near or [*zones, *names]
    hint = f"use a name such as {join_names(choices, 'or')}" if choices else "select a cluster that has nodes"
    raise UsageError(f"{word}: not a node or a zone of {join_names(list(nodes), 'or')}", hint=hint)


def add_references(selected: Collection[Node], nodes: Sequence[Node]) -> list[Node]:
    """Return the selected nodes, and a few others."""
    others = spread([node for node in nodes if node not in selected and not node.untested], REFERENCES)
    return [node for node in nodes if node in selected or node in others]


def spread(nodes: Sequence[Node], number: int) -> list[Node]:
    """Return at most ``number`` nodes, from as many zones as possible."""
    zones = defaultdict(list)
    for node in nodes:
        zones[node.zone].append(node)
    return [node for row in zip_longest(*zones.values()) for node in row if node][:number]


Addresses = Mapping[str, Sequence[tuple[str, int]]]
"""The hosts and ports at which nodes reach other clusters, by cluster."""


def create_templates(spec: ProbeSpec, source: str, addresses: Addresses, *, crossing_s: float = 0.0) -> list[Probe]:
    """Return the templates of an entry for the nodes of the cluster ``source``.

    ``crossing_s`` is the shortest interval of the probes that go to other clusters, each of which takes a NAT port.
    """
    if spec.kind != LAYER_PROBES:
        return [node_plans.create_template(spec, spec.name, spec.create_target())]
    others = [name for name in addresses if name != source and name in (spec.destinations or addresses)]
    crossing = replace(spec, every_s=max(spec.every_s, crossing_s))
    return [
        *node_plans.create_own_templates(spec, agent_responder.PORT),
        *(
            node_plans.create_template(crossing, name, TcpTarget(*address))
            for name in others
            for address in addresses[name]
        ),
    ]
