"""Add to a federation's state where its pods run: the lost nodes of proxies, and replicas that are not spread.

The same pods show the proxies' images. ``observe`` leaves all this out, because waits call it every few seconds, and
clusters can have many nodes.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from meshkit.base.model.federation_state import DatacenterState, FederationState
from meshkit.base.model.nodes import Crowding, Group, merge_lost
from meshkit.clusters import spreading
from meshkit.clusters.backends.base.kube import Manifest
from meshkit.clusters.concurrent_calls import call_all
from meshkit.clusters.lost_pods import list_lost_nodes
from meshkit.mesh.consul.names import GATEWAY_SELECTOR, SERVER_SELECTOR
from meshkit.mesh.consul.running_envoys import list_envoys
from meshkit.mesh.federation import node_loss
from meshkit.mesh.federation.context import Context, find_datacenter


def add(context: Context, state: FederationState) -> FederationState:
    """Return the state with the lost nodes and the images of proxies, and with the replicas that are not spread."""
    readable = [dc.name for dc in state.datacenters if not dc.error]
    proxies: dict[str, list[list[Manifest]]] = {dc.name: [] for dc in state.datacenters}
    for place, pods in node_loss.list_proxy_pods(context, readable).items():
        proxies[place.datacenter].append(pods)
    datacenters = [_add_proxies(context, dc, proxies[dc.name]) for dc in state.datacenters]
    calls = {dc.name: partial(_find_crowding, context, dc, proxies[dc.name]) for dc in datacenters if not dc.error}
    found, _ = call_all(calls)
    return replace(state, datacenters=tuple(replace(dc, crowding=found.get(dc.name)) for dc in datacenters))


def _add_proxies(context: Context, dc: DatacenterState, proxies: Sequence[Sequence[Manifest]]) -> DatacenterState:
    if not proxies:
        return dc
    more = (node for pods in proxies for node in list_lost_nodes(pods))
    envoys = list_envoys(find_datacenter(context, dc.name), (pod for pods in proxies for pod in pods))
    return replace(dc, lost_nodes=merge_lost((*dc.lost_nodes, *more)), envoys=(*dc.envoys, *envoys))


def _find_crowding(
    context: Context, dc: DatacenterState, proxies: Sequence[Sequence[Manifest]]
) -> tuple[Crowding, ...]:
    kube = context.kube[dc.name]
    nodes = spreading.read_nodes(kube, lost={node.name for node in dc.lost_nodes})
    if len(nodes.nodes) <= 1:
        return ()
    groups: list[tuple[Group, Sequence[Manifest]]] = [
        ("servers", kube.list("Pod", dc.namespace, selector=SERVER_SELECTOR)),
        ("gateways", kube.list("Pod", dc.namespace, selector=GATEWAY_SELECTOR)),
    ]
    groups += [("proxies", pods) for pods in proxies]
    return tuple(filter(None, (nodes.find_crowding(group, pods) for group, pods in groups)))
