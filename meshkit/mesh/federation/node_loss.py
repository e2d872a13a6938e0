"""Find the lost nodes of a federation, and end a change that can't finish without them.

Pods on a lost node never become ready, so a wait for them would run into its timeout with a misleading error. ``watch``
ends such waits early, and names the node. Before servers restart, ``require_servers`` checks that none is already lost.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from functools import partial

from meshkit.base.errors import CombinedError, DeadlineError, MeshkitError, UnreachableError
from meshkit.base.events import Note
from meshkit.base.kubernetes import kubectl
from meshkit.base.model.exposure import Place
from meshkit.base.model.federation import Datacenter
from meshkit.base.model.federation_state import LostNode, describe_lost_nodes, merge_lost_nodes
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.clusters.concurrent_calls import call_all
from meshkit.clusters.node_states import list_lost_nodes
from meshkit.mesh.consul.consul_names import MESH_SELECTOR, SERVER_SELECTOR
from meshkit.mesh.federation.context import PROXY_SELECTOR, Context

READ_S = 10.0
CHECK_S = 10.0
PATIENCE_S = 60.0
"""Seconds for which a change waits for a lost node. Kubernetes gives a node 50 s."""

Lost = Mapping[str, tuple[LostNode, ...]]


class NodeLostError(MeshkitError):
    """A change needs pods on a node that doesn't respond."""

    exit_code = UnreachableError.exit_code
    code = "node_unreachable"


def list_mesh_pods(context: Context, datacenter: Datacenter) -> list[Manifest]:
    """Return the pods of Consul and of the mesh probe."""
    return list(context.kube[datacenter.name].list("Pod", datacenter.namespace, selector=MESH_SELECTOR))


def list_proxy_pods(context: Context, datacenters: Iterable[str]) -> dict[Place, list[Manifest]]:
    """Return the pods of the exposures' proxies by namespace. Omit namespaces that can't be read."""

    def read(place: Place) -> list[Manifest]:
        return list(context.kube[place.datacenter].list("Pod", place.namespace, selector=PROXY_SELECTOR))

    names = set(datacenters)
    places = {place for each in context.federation.all_exposures for place in (*each.servers, *each.callers)}
    return call_all({place: partial(read, place) for place in sorted(places) if place.datacenter in names}, READ_S)[0]


def find(context: Context, datacenters: Iterable[Datacenter]) -> Lost:
    """Return the lost nodes with pods of the mesh, by datacenter. Omit what can't be read."""

    def read(dc: Datacenter) -> tuple[LostNode, ...]:
        try:
            pods = list_mesh_pods(context, dc)
        except UnreachableError:
            return ()
        except MeshkitError:  # a team may have rights only in its own namespaces
            pods = []
        proxies = list_proxy_pods(context, [dc.name]).values()
        return merge_lost_nodes(node for each in (pods, *proxies) for node in list_lost_nodes(each))

    found, _ = call_all({dc.name: partial(read, dc) for dc in datacenters}, READ_S)
    return {name: nodes for name, nodes in found.items() if nodes}


def report(context: Context, lost: Lost, consequence: str) -> None:
    """Print a note for each datacenter with lost nodes."""
    for name, nodes in lost.items():
        context.observe(Note(f"{describe_lost_nodes(nodes)}; {consequence}", name))


def require_servers(context: Context, datacenter: Datacenter, action: str) -> None:
    """Raise NodeLostError if a Consul server is on a lost node. ``action`` is what would then stop other servers.

    A StatefulSet with parallel pod management restarts a healthy pod even if another one is down.
    """
    context.nodes.doubt(datacenter.name)
    pods = context.kube[datacenter.name].list("Pod", datacenter.namespace, selector=SERVER_SELECTOR)
    if nodes := list_lost_nodes(pods):
        detail = f"did not {action}, because Consul can lose its quorum if another server stops"
        raise _create_error(context, {datacenter.name: nodes}, detail)


@contextmanager
def watch(context: Context) -> Iterator[Context]:
    """Yield a context whose waits end if a node stays lost. Name lost nodes in the errors that they can explain."""
    try:
        yield replace(context, interrupt=_Patience(context).check)
    except (UnreachableError, DeadlineError, CombinedError) as error:
        known = _list_known(context)
        for dc in known:
            context.nodes.doubt(dc.name)
        if not (lost := find(context, known)):
            raise
        parts = error.errors if isinstance(error, CombinedError) else (error,)
        others = (each.detail if isinstance(each, NodeLostError) else each.message for each in parts)
        raise _create_error(context, lost, "\n".join(filter(None, dict.fromkeys(others)))) from error


def _list_known(context: Context) -> list[Datacenter]:
    """Return the datacenters whose pods this run has seen. Reading an unreachable cluster would delay the error."""
    return [dc for dc in context.clusters if context.nodes.has_nodes(dc.name)]


def _create_error(context: Context, lost: Lost, detail: str) -> NodeLostError:
    first, *more = sorted(lost)
    node = lost[first][0].name
    text = "; ".join(
        [describe_lost_nodes(lost[first]), *(f"{name}: {describe_lost_nodes(lost[name])}" for name in more)]
    )
    command = f"{kubectl(context.get_cluster(first).context)} describe node {node}"
    hint = f"start or replace the node, then run the command again. Check the node with: {command}"
    return NodeLostError(text, hint=hint, detail=detail, scope=first)


class _Patience:
    """The time for which each node has been lost. Thread-safe, because the waits of all datacenters share it."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._lock = threading.Lock()
        self._next_s = 0.0
        self._lost: Lost = {}
        self._since: dict[tuple[str, str], float] = {}

    def check(self) -> None:
        """Raise NodeLostError if a node has been lost for PATIENCE_S, or if Kubernetes has given it that time."""
        clock = self._context.clock
        with self._lock:
            if clock.monotonic() >= self._next_s:
                self._update()
                self._next_s = clock.monotonic() + CHECK_S
            is_reported = any(node.is_reported for nodes in self._lost.values() for node in nodes)
            if is_reported or any(clock.monotonic() - since >= PATIENCE_S for since in self._since.values()):
                raise _create_error(self._context, self._lost, "")

    def _update(self) -> None:
        context = self._context
        calls = {dc.name: partial(list_mesh_pods, context, dc) for dc in _list_known(context)}
        found = {name: list_lost_nodes(pods) for name, pods in call_all(calls, READ_S)[0].items()}
        lost = {name: nodes for name, nodes in found.items() if nodes}
        new = {name: nodes for name, nodes in lost.items() if name not in self._lost}
        report(context, new, "the command can't finish without these pods")
        keys = [(name, node.name) for name, nodes in lost.items() for node in nodes]
        self._since = {key: self._since.get(key, context.clock.monotonic()) for key in keys}
        self._lost = lost
