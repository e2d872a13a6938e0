"""Define the ``Context`` that all procedures of a federation share.

A context is a session whose clusters are the datacenters. It adds the desired state, the state directory and clients
for Consul. It is frozen, so a procedure that needs fewer datacenters or another timeout works with a copy.

Its waits watch the pods that they depend on. ``ConsulPodRules`` tells them which failures of Consul's pods are
normal, and which settings fix the others.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import ClassVar

from meshkit.base.config.wording import find_closest
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.kubernetes import get_labels
from meshkit.base.model.exposure import PROXY_LABELS, Place
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Consul, Manifest
from meshkit.clusters.backends.clock import SystemClock
from meshkit.clusters.node_states import NodeStates
from meshkit.clusters.pod_problems import PodRules
from meshkit.clusters.session import Session
from meshkit.mesh.consul.consul_names import INJECTOR
from meshkit.mesh.federation.state_directory import State
from meshkit.probes.control.agent_names import AGENT_CONTAINER, PROBE_RELEASE

PROXY_SELECTOR = ",".join(f"{key}={value}" for key, value in PROXY_LABELS.items())
MESH_PODS = (
    *({"app": "consul", "component": name} for name in ("server", "mesh-gateway", "connect-injector")),
    {"app": "mesh-probe", "release": PROBE_RELEASE},
    PROXY_LABELS,
)
"""The labels of the pods that commands connect to or wait for."""

MEMORY_VALUES = {
    ("server", "consul"): "values.server",
    ("mesh-gateway", "mesh-gateway"): "values.meshGateway",
    ("connect-injector", "sidecar-injector"): "values.connectInject",
    ("webhook-cert-manager", "webhook-cert-manager"): "values.webhookCertManager",
    ("server-acl-init", "server-acl-init-job"): "values.global.acls",
    ("mesh-probe", "echo"): "probe",
    ("mesh-probe", "sidecar"): "probe",
    ("mesh-probe", AGENT_CONTAINER): "probe.agent",
    ("mesh-keeper", "keeper"): "probe.keeper",
}
"""The keys in mesh.yaml that contain the resources of a container, by its pod's component or app, and its name."""


class ConsulPodRules(PodRules):
    """The rules for the pods of a federation."""

    optional_containers = (AGENT_CONTAINER,)
    pull_secrets = "global.imagePullSecrets"
    other_registry = "another registry with --image-registry"

    def is_replaced(self, pod: Manifest) -> bool:
        """Return False for the official chart's Jobs, whose pods fail whenever a container crashes."""
        labels = pod["metadata"].get("labels") or {}
        return not (labels.get("app") == "consul" and "job-name" in labels)

    def is_expected(self, pod: str, event: Manifest) -> bool:
        """Return True for the official chart's injector while it waits for a Secret that another pod creates."""
        return event.get("reason") == "FailedMount" and pod.startswith(INJECTOR)

    def create_memory_hint(self, pod: Manifest, container: str) -> str:
        """Return a hint with the container's key in mesh.yaml."""
        labels = pod["metadata"].get("labels") or {}
        if key := MEMORY_VALUES.get((labels.get("component", labels.get("app", "")), container)):
            return (
                f"raise {key}.resources.limits.memory in mesh.yaml, then apply the file: meshkit federate -f mesh.yaml"
            )
        return super().create_memory_hint(pod, container)


CONSUL_PODS = ConsulPodRules()


def is_mesh_pod(pod: Manifest) -> bool:
    """Return whether a pod is a Consul server, a mesh gateway, an injector, a mesh probe or a proxy of an exposure."""
    return any(labels.items() <= get_labels(pod).items() for labels in MESH_PODS)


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

    def select(
        self, is_selected: Callable[[Datacenter], object], datacenters: Sequence[Datacenter] | None = None
    ) -> list[Datacenter]:
        """Return those of the datacenters (default: all) for which a call is true. The calls run at the same time."""
        found = self.each(is_selected, datacenters)
        return [dc for dc in (self.clusters if datacenters is None else datacenters) if found[dc.name]]


def find_datacenter(context: Context, name: str) -> Datacenter:
    """Return a datacenter by name, or raise UsageError with a suggestion."""
    found = {dc.name: dc for dc in context.federation.datacenters}
    if site := context.federation.find_site(name):
        raise UsageError(f"expected a datacenter, but {name} is a site", f"use its hub {site.hub}, for all sites there")
    if name not in found:
        near = " or ".join(find_closest(name, found))
        hint = f"use {near}" if near else f"use one of these datacenters: {', '.join(found)}"
        raise UsageError(f"federation {context.federation.name} has no datacenter {name}", hint=hint)
    return found[name]
