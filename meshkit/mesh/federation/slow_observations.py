"""Read the parts of a federation's state that ``observe`` leaves out, because waits call it every few seconds.

- Where the pods run: the lost nodes of proxies, and replicas that are not spread. Clusters can have many nodes. The
  same pods show the proxies' images.
- Which servers have full volumes. Consul's API doesn't report this, and its log shows failed writes but no recovery.
  Small writes can still succeed in the free pages of Raft's database, so a quiet log doesn't show that there is room.
- Whether servers refuse requests without a token. This finds holes by their behavior, whatever the version or the
  settings are. Every server gets the requests, because each has its own cache of certificates and its own settings.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import chain
from time import monotonic

from meshkit.base import denials
from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.events import Note
from meshkit.base.kubernetes import get_claim_names, get_name, is_ready
from meshkit.base.model.federation import Datacenter
from meshkit.base.model.federation_state import Crowding, DatacenterState, FullVolume, ReplicaGroup, merge_lost_nodes
from meshkit.clusters import spreading
from meshkit.clusters.backends.client_protocols import AnonymousRequest, Kube, Manifest
from meshkit.clusters.concurrent_calls import call_all, call_each
from meshkit.clusters.node_states import get_lost_node, list_lost_nodes
from meshkit.clusters.spreading import ClusterNodes
from meshkit.mesh.checks.access_checks import Answer
from meshkit.mesh.consul.consul_names import GATEWAY_SELECTOR, SERVER_CONTAINER, SERVER_SELECTOR
from meshkit.mesh.consul.mesh_images import list_envoys
from meshkit.mesh.federation import node_loss
from meshkit.mesh.federation.context import Context, find_datacenter


def read_nodes(context: Context, datacenters: Iterable[Datacenter]) -> dict[str, ClusterNodes]:
    """Return the nodes by datacenter. Omit those that can't be read."""
    return context.try_each(lambda dc: spreading.read_nodes(context.kube[dc.name], lost=()), datacenters)[0]


def add_placement(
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


DATA_FOLDER = "/consul/data"
NO_SPACE = ("no space left on device", "disk quota exceeded")
WRITERS = ("raft", "snapshot", DATA_FOLDER)
"""Words that tell a failed write from the limit of inotify, which has the same error."""

HISTORY_S = 900.0
CURRENT_S = 60.0
"""A server that can't write at all logs an error at each election, every 2 s in a measurement with Consul 1.14."""

FULL_PERCENT = 95
EXEC_TIMEOUT_S = 3.0


def read_volumes(context: Context, dc: Datacenter) -> tuple[FullVolume, ...] | MeshkitError:
    """Return a datacenter's full volumes, or why they are unknown."""
    try:
        return find_full_volumes(context.kube[dc.name], dc.namespace)
    except MeshkitError as error:
        return error


def add_volumes(dc: DatacenterState, found: tuple[FullVolume, ...] | MeshkitError) -> DatacenterState:
    """Return a datacenter's state with the result of ``read_volumes``, unless its whole cluster can't be read."""
    if dc.error:
        return dc
    return replace(dc, volumes_error=found.text) if isinstance(found, MeshkitError) else replace(dc, full_volumes=found)


def find_full_volumes(kube: Kube, namespace: str) -> tuple[FullVolume, ...]:
    """Return the full volumes of a cluster's servers. Raise MeshkitError if their logs can't be read."""
    pods = [pod for pod in kube.list("Pod", namespace, selector=SERVER_SELECTOR) if not get_lost_node(pod)]
    return tuple(filter(None, call_each(partial(_examine_volume, kube, namespace), pods)))


def _examine_volume(kube: Kube, namespace: str, pod: Manifest) -> FullVolume | None:
    name = get_name(pod)
    if not _has_failed_write(kube.history(name, namespace, SERVER_CONTAINER, HISTORY_S)):
        return None
    volume = FullVolume(name, claim=next(iter(get_claim_names(pod)), ""))
    if _has_failed_write(kube.history(name, namespace, SERVER_CONTAINER, CURRENT_S)):
        return volume
    used = _read_used_percent(kube, namespace, name)
    if used is None:  # a server that exits at its start logs nothing until its next start
        return replace(volume, is_certain=not is_ready(pod))
    return volume if used >= FULL_PERCENT else None


def _has_failed_write(log: str) -> bool:
    errors = (line for line in log.splitlines() if any(text in line for text in NO_SPACE))
    return any(word in line for line in errors for word in WRITERS)


def _read_used_percent(kube: Kube, namespace: str, pod: str) -> int | None:
    """Return how full the volume is, or None if the user or the container can't run df."""
    try:
        with kube.exec(pod, namespace, SERVER_CONTAINER, ("df", "-P", DATA_FOLDER)) as execution:
            output = b" ".join(execution.lines(monotonic() + EXEC_TIMEOUT_S, lambda: False))
    except MeshkitError:
        return None
    found = re.search(rb" (\d{1,3})% ", output)
    return int(found[1]) if found else None


REQUESTS: tuple[AnonymousRequest, ...] = ("tokens", "snapshot", "catalog write", "certificate")
PRIMARY_REQUESTS: tuple[AnonymousRequest, ...] = ("intention write", "bootstrap")
"""Secondaries would pass the write on to the primary, and they have no ACL bootstrap."""


def read_anonymous_answers(context: Context) -> tuple[Answer, ...]:
    """Return the answers of all ready servers, or nothing for a user without Consul's management token."""
    answers = tuple(chain.from_iterable(call_each(partial(_ask_datacenter, context), context.clusters)))
    denial = next((each.error for each in answers if denials.is_denial(each.error)), None)
    if denial and not any(each.is_accepted for each in answers):
        context.observe(Note(f"not testing that Consul requires a token: {denial.text}"))
        return ()
    return answers


def _ask_datacenter(context: Context, dc: Datacenter) -> list[Answer]:
    try:
        pods = context.kube[dc.name].list("Pod", dc.namespace, selector=SERVER_SELECTOR)
    except MeshkitError as error:
        return [Answer(dc.name, "", request, error=error) for request in _list_requests(dc)]
    # A server that isn't ready can't answer. Other checks report it.
    servers = [get_name(pod) for pod in pods if is_ready(pod)]
    if not servers:
        unready = UnreachableError("no Consul server is ready", scope=dc.name)
        return [Answer(dc.name, "", request, error=unready) for request in _list_requests(dc)]
    return list(chain.from_iterable(call_each(lambda server: list(_ask_server(context, dc, server)), servers)))


def _ask_server(context: Context, dc: Datacenter, server: str) -> Iterator[Answer]:
    """Send the requests over one connection. Stop if the server is unavailable, because each one would time out."""
    error: MeshkitError | None = None
    for request in _list_requests(dc):
        is_accepted = False
        if not isinstance(error, UnreachableError):
            try:
                is_accepted = context.server(dc.name, server).accepts_without_token(request)
                error = None
            except MeshkitError as failure:
                error = failure
        yield Answer(dc.name, server, request, is_accepted, error)


def _list_requests(dc: Datacenter) -> tuple[AnonymousRequest, ...]:
    return (*REQUESTS, *PRIMARY_REQUESTS) if dc.primary else REQUESTS
