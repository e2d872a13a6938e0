"""Add a federation's desired state, its state directory and Consul clients to a session."""

from __future__ import annotations

import difflib
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import ClassVar

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.model.exposure import Place
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Consul
from meshkit.clusters.backends.clock import SystemClock
from meshkit.clusters.node_states import NodeStates
from meshkit.clusters.pod_problems import PodRules
from meshkit.clusters.session import Session
from meshkit.mesh.federation.pod_rules import CONSUL_PODS, is_mesh_pod
from meshkit.mesh.federation.state.state_directory import State


@dataclass(frozen=True, kw_only=True)
class Context(Session[Datacenter]):
    """The session of a federation, whose clusters are its datacenters.

    ``consul`` connects to any of a datacenter's servers that has a leader, and ``server`` to the server in a given pod.
    ``resolve`` returns the addresses of a host name, or nothing if it does not resolve.
    """

    noun: ClassVar[str] = "datacenters"

    federation: Federation
    state: State
    consul: Callable[[str], Consul]
    server: Callable[[str, str], Consul]
    resolve: Callable[[str], tuple[str, ...]]
    clusters: tuple[Datacenter, ...] = field(init=False)
    leader: str = field(init=False)
    pod_rules: PodRules = CONSUL_PODS
    nodes: NodeStates = field(default_factory=lambda: NodeStates(SystemClock(), is_mesh_pod), compare=False)
    """What the Kubernetes clients know about lost nodes."""
    empty: set[str] = field(default_factory=set, compare=False)
    """The datacenters that this run has installed with new volumes, and that can't have replicated any data yet."""
    skipped: dict[Place, MeshkitError] = field(default_factory=dict, compare=False)
    """The namespaces whose proxies this run could not update, with the reasons."""
    list_team_namespaces: Callable[[str], frozenset[str]] = field(default=lambda _: frozenset(), compare=False)
    """Ask a datacenter's observer for the namespaces to which the team's role limits the user."""
    acquire_lease: Callable[[], None] = field(default=lambda: None, compare=False)
    """Raise MeshkitError if another run is changing the federation.

    Call this function before changing the state directory, or relying on temporary objects that other runs delete.
    """

    def __post_init__(self) -> None:
        super().__post_init__()
        object.__setattr__(self, "clusters", self.federation.datacenters)
        object.__setattr__(self, "leader", next((dc.name for dc in self.clusters if dc.primary), ""))

    def with_order(self, canary: str, parallel: int) -> Context:
        """Return a context with the user's order for rollouts, or raise UsageError."""
        names = [dc.name for dc in self.clusters]
        if canary and canary not in names:
            raise UsageError(
                f"--canary: federation {self.federation.name} has no datacenter {canary}",
                hint=f"use one of: {', '.join(names)}",
            )
        if parallel < 1:
            raise UsageError(f"--parallel: {parallel} is out of range", hint="use 1 or more")
        return replace(self, canary=canary, parallel=parallel)

    def limit_to(self, *datacenters: Datacenter) -> Context:
        """Return a context with only these datacenters. Its waits watch pods in their namespaces."""
        return replace(self, federation=replace(self.federation, datacenters=datacenters))


def find_datacenter(context: Context, name: str) -> Datacenter:
    """Return a datacenter by name, or raise UsageError with a suggestion."""
    found = {dc.name: dc for dc in context.federation.datacenters}
    if name not in found:
        near = difflib.get_close_matches(name, found, 1)
        hint = f"use {near[0]}" if near else f"use one of these datacenters: {', '.join(found)}"
        raise UsageError(f"federation {context.federation.name} has no datacenter {name}", hint=hint)
    return found[name]
