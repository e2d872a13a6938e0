"""Add to a federation's state where its pods run: the lost nodes of proxies, and replicas that are not spread.

The same pods show the proxies' images. ``observe`` leaves all this out, because waits call it every few seconds, and
clusters can have many nodes.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial

from meshkit.base.model.federation import Datacenter
from meshkit.base.model.federation_state import Crowding, DatacenterState, ReplicaGroup, merge_lost_nodes
from meshkit.clusters import spreading
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.clusters.concurrent_calls import call_all
from meshkit.clusters.node_states import list_lost_nodes
from meshkit.clusters.spreading import ClusterNodes
from meshkit.mesh.consul.consul_names import GATEWAY_SELECTOR, SERVER_SELECTOR
from meshkit.mesh.consul.mesh_images import list_envoys
from meshkit.mesh.federation import node_loss
from meshkit.mesh.federation.context import Context, find_datacenter


def read_nodes(context: Context, datacenters: Iterable[Datacenter]) -> dict[str, ClusterNodes]:
    """Return the nodes by datacenter. Omit those that can't be read."""
    return context.try_each(lambda dc: spreading.read_nodes(context.kube[dc.name], lost=()), datacenters)[0]


def add(
    context: Context, states: Sequence[DatacenterState], nodes: Mapping[str, ClusterNodes]
) -> list[DatacenterState]:
    """Return the states with the lost nodes and the images of proxies, and with the replicas that are not spread."""
    readable = [dc.name for dc in states if not dc.error]
    proxies: dict[str, list[list[Manifest]]] = {dc.name: [] for dc in states}
    for place, pods in node_loss.list_proxy_pods(context, readable).items():
        proxies[place.datacenter].append(pods)
    datacenters = [_add_proxies(context, dc, proxies[dc.name]) for dc in states]
    calls = {
        dc.name: partial(_find_crowding, nodes[dc.name], dc, proxies[dc.name])
        for dc in datacenters
        if not dc.error and dc.name in nodes
    }
    found, _ = call_all(calls)
    return [replace(dc, crowding=found.get(dc.name)) for dc in datacenters]


def _add_proxies(context: Context, dc: DatacenterState, proxies: Sequence[Sequence[Manifest]]) -> DatacenterState:
    if not proxies:
        return dc
    more = (node for pods in proxies for node in list_lost_nodes(pods))
    envoys = list_envoys(find_datacenter(context, dc.name), (pod for pods in proxies for pod in pods))
    return replace(dc, lost_nodes=merge_lost_nodes((*dc.lost_nodes, *more)), envoys=(*dc.envoys, *envoys))


def _find_crowding(
    nodes: ClusterNodes, dc: DatacenterState, proxies: Sequence[Sequence[Manifest]]
) -> tuple[Crowding, ...]:
    kube = nodes.kube
    nodes = replace(nodes, lost={node.name for node in dc.lost_nodes})
    if len(nodes.nodes) <= 1:
        return ()
    groups: list[tuple[ReplicaGroup, Sequence[Manifest]]] = [
        ("servers", kube.list("Pod", dc.namespace, selector=SERVER_SELECTOR)),
        ("gateways", kube.list("Pod", dc.namespace, selector=GATEWAY_SELECTOR)),
    ]
    groups += [("proxies", pods) for pods in proxies]
    return tuple(filter(None, (nodes.find_crowding(group, pods) for group, pods in groups)))
