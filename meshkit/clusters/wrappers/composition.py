"""Put the wrappers around the clients. A call passes them from left to right.

Kubernetes: approval of deletions, leases, lost nodes, observer, shared reads.
Helm:       approval of deletions, leases.
Consul:     lease, reconnection (only for the page), failover (only with several servers).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field

from meshkit.base.model.changes import Approvals
from meshkit.clusters.backends.client_protocols import Consul, Helm, Kube
from meshkit.clusters.backends.observer_client import ObserverClient
from meshkit.clusters.node_states import NodeStates
from meshkit.clusters.wrappers.fallback_paths import FailoverConsul, NodeAwareKube, ObservedKube, ReconnectingConsul
from meshkit.clusters.wrappers.shared_reads import SharingKube
from meshkit.clusters.wrappers.write_guards import GuardedHelm, GuardedKube, LeasedConsul, LeasedHelm, LeasedKube


@dataclass(frozen=True, kw_only=True)
class Guards:
    """What a client checks. Each of ``leases`` acquires a lease or raises MeshkitError.

    Without ``approvals``, the client refuses to delete any data.
    """

    approvals: Approvals = field(default_factory=Approvals)
    leases: tuple[Callable[[], None], ...] = ()
    nodes: NodeStates | None = None
    observers: Callable[[str], ObserverClient] | None = None

    def add(self, other: Guards) -> Guards:
        """Return guards with the other's approvals, and with everything else from both."""
        return Guards(
            approvals=other.approvals,
            leases=self.leases + other.leases,
            nodes=other.nodes or self.nodes,
            observers=other.observers or self.observers,
        )


def guard_kube(kube: Kube, cluster: str, guards: Guards) -> Kube:
    """Return a guarded client. ``cluster`` is the cluster's name in plans. Earlier approvals no longer apply."""
    kube = kube.unguarded if isinstance(kube, GuardedKube) else SharingKube(kube)
    if guards.observers:
        kube = ObservedKube(kube, guards.observers(cluster))
    if guards.nodes:
        kube = NodeAwareKube(kube, guards.nodes.get(cluster))
    for require in guards.leases:
        kube = LeasedKube(kube, require)
    return GuardedKube(kube, cluster, guards.approvals)


def guard_helm(helm: Helm, cluster: str, guards: Guards, open_kube: Callable[[], Kube]) -> Helm:
    """Return a guarded client, like ``guard_kube``. The guard reads the cluster with ``open_kube``."""
    if isinstance(helm, GuardedHelm):
        helm = helm.unguarded
    for require in guards.leases:
        helm = LeasedHelm(helm, require)
    return GuardedHelm(helm, cluster, guards.approvals, open_kube)


def guard_consul(consul: Consul, require_lease: Callable[[], None]) -> Consul:
    """Return a client whose writes need a lease."""
    return LeasedConsul(consul, require_lease)


def add_failover(consul: Consul, find_other: Callable[[], Consul | None]) -> Consul:
    """Return a client that changes to the server from ``find_other`` after a request has failed."""
    return FailoverConsul(consul, find_other)


def connect_on_use(connect: Callable[[ExitStack], Consul], stack: ExitStack) -> Consul:
    """Return a client that connects on first use and after errors. Its last connection closes with ``stack``."""
    consul = ReconnectingConsul(connect)
    stack.callback(consul.close)
    return consul


class GuardedKubes(Mapping[str, Kube]):
    """Guarded Kubernetes clients by cluster. If ``clients`` are guarded already, ``Guards.add`` joins the guards."""

    _clients: Mapping[str, Kube]
    _guards: Guards

    def __init__(self, clients: Mapping[str, Kube], guards: Guards) -> None:
        if isinstance(clients, GuardedKubes):
            guards = clients._guards.add(guards)  # noqa: SLF001 - the same class
            clients = clients._clients  # noqa: SLF001
        self._clients = clients
        self._guards = guards

    def __getitem__(self, name: str) -> Kube:
        return guard_kube(self._clients[name], name, self._guards)

    def __iter__(self) -> Iterator[str]:
        return iter(self._clients)

    def __len__(self) -> int:
        return len(self._clients)


class GuardedHelms:
    """A function that returns a cluster's guarded Helm client. It joins guards like ``GuardedKubes``."""

    _open_helm: Callable[[str], Helm]
    _guards: Guards

    def __init__(self, open_helm: Callable[[str], Helm], kube: Mapping[str, Kube], guards: Guards) -> None:
        if isinstance(open_helm, GuardedHelms):
            guards = open_helm._guards.add(guards)  # noqa: SLF001 - the same class
            open_helm = open_helm._open_helm  # noqa: SLF001
        self._open_helm = open_helm
        self._kube = kube
        self._guards = guards

    def __call__(self, name: str) -> Helm:
        """Return the client for the cluster with this name."""
        return guard_helm(self._open_helm(name), name, self._guards, lambda: self._kube[name])
