"""Give agents an address that other clusters can reach, and that outlasts their pods."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass

from meshkit.base.errors import UsageError
from meshkit.base.kubernetes import MANAGED, kubectl, load_balancer_address
from meshkit.base.platforms.platform_catalog import LoadBalancer, detect_load_balancer, get_platform
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.session import AnySession
from meshkit.probes.plain import agents
from meshkit.probes.plain.agents import Agent
from meshkit.probes.plain.settings import INTERNAL
from meshkit.probes.pod import responder

TASK = "routes"


@dataclass(frozen=True)
class LoadBalancers:
    """Creates load balancers. ``read_features`` returns a cluster's features, which select its kind of balancer."""

    session: AnySession
    read_features: Callable[[Kube], Collection[str]]
    source_ranges: Sequence[str] = ()
    extra_ports: Sequence[int] = ()

    def find_provider(self, cluster: Cluster, route: str) -> LoadBalancer:
        """Return the cluster's kind of load balancer. Raise UsageError if it has none for this route."""
        features = self.read_features(self.session.kube[cluster.name])
        found = detect_load_balancer(get_platform(cluster.platform), features)
        if found is None or (route == INTERNAL and found.internal is None):
            text = f"meshkit can't create {'internal ' if found else ''}load balancers on this cluster's platform"
            other = "allow public load balancers with --via public, or " if found else ""
            raise UsageError(text, hint=f"{other}use the addresses of the pods: --via pods", scope=cluster.name)
        return found

    def create(self, cluster: Cluster, agent: Agent, route: str) -> str:
        """Create an internal or public load balancer that is deleted with the agent. Return its address."""
        kube = self.session.kube[cluster.name]
        provider = self.find_provider(cluster, route)
        ref = Ref("Service", f"{agent.owner['metadata']['name']}-{route}", cluster.namespace)
        annotations = {**provider.annotations, **((provider.internal or {}) if route == INTERNAL else provider.public)}
        metadata = agents.create_metadata(ref.name, agent.owner, MANAGED) | {"annotations": annotations}
        spec = {"type": "LoadBalancer", "selector": dict(agent.labels), "ports": [{"port": responder.PORT}]}
        if self.extra_ports:
            spec["ports"] = [{"name": f"tcp-{port}", "port": port} for port in (responder.PORT, *self.extra_ports)]
        if provider.service_class:
            spec["loadBalancerClass"] = provider.service_class
        # A new schedule must not open a load balancer that an earlier one restricted.
        ranges = self.source_ranges or (kube.get(ref) or {}).get("spec", {}).get("loadBalancerSourceRanges")
        if ranges:
            spec["loadBalancerSourceRanges"] = list(ranges)
        kube.apply({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec})

        def read() -> str:
            return load_balancer_address(kube.get(ref) or {})

        hint = provider.no_address or f"look for the cause: {kubectl(cluster.context, cluster.namespace)} get events"
        self.session.wait(TASK, cluster.name, lambda: "" if read() else "load balancer has no address yet", hint=hint)
        return read()
