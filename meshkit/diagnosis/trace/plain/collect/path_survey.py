"""Resolve the destination's name, and read the objects on the path to its address."""

from __future__ import annotations

import difflib
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace

from meshkit.base.kubernetes import get_name, get_value
from meshkit.base.model.federation import is_address
from meshkit.base.protocols.urls import OVER_HTTP, SCHEMES
from meshkit.diagnosis.trace.plain.collect import dns_readings, ingress_routes, policy_readings, service_backends
from meshkit.diagnosis.trace.plain.collect.cluster_objects import Objects, get_cluster
from meshkit.diagnosis.trace.plain.collect.source_access import Agent
from meshkit.diagnosis.trace.plain.network_policies import Party
from meshkit.diagnosis.trace.plain.plain_arguments import is_in_range, is_private
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.plain_path import Backend, Leg, Route
from meshkit.diagnosis.trace.plain.pod.trace_messages import Question
from meshkit.diagnosis.trace.plain.request_headers import apply_host
from meshkit.diagnosis.trace.plain.service_meshes import find_mesh

MAX_HOST_NAMES = 50
MAX_ADDRESSES = 8


@dataclass
class Survey:
    """Adds the objects of ``clusters`` to the evidence. The source's cluster is the first."""

    evidence: PlainEvidence
    clusters: Sequence[Objects]
    agent: Agent | None
    _resolved: dict[str, Sequence[str]] = field(default_factory=dict)

    @property
    def home(self) -> Objects:
        """Return the source's cluster."""
        return self.clusters[0]

    def get_cluster(self, context: str) -> Objects:
        """Return a cluster by its context."""
        return get_cluster(self.clusters, context)

    def resolve(self) -> None:
        """Find the destination's addresses. If that fails, read the objects that DNS depends on."""
        evidence = self.evidence
        host = self.evidence.target.host
        if not host or is_address(host):
            evidence.addresses = [host] if host else []
            return
        if self.agent:
            evidence.lookups.append(self.agent.resolve(Question(host)))
            if evidence.lookups[-1].error:
                self._resolve_again(self.agent)
        evidence.addresses = next((each.addresses for each in evidence.lookups if each.addresses), [])[:MAX_ADDRESSES]
        if not evidence.addresses:
            evidence.dns = dns_readings.read_dns_path(self.home, evidence.pod, evidence.lookups)
            self._find_namesakes()
            evidence.parent = service_backends.find_by_name(self.home, host.partition(".")[2], evidence.target)

    def read_path(self, named: Backend | None) -> None:
        """Find the Service, the route and the policies. ``named`` is the Service that the user named."""
        evidence = self.evidence
        backend = self._find_backend(named)
        if backend and backend.entrance == "pod address" and backend.context != evidence.context and backend.ready:
            evidence.addresses = [each.address for each in backend.ready[:MAX_ADDRESSES]]
        evidence.first = self._read_leg(backend)
        has_own_name = named and apply_host(evidence.target, evidence.headers) == evidence.target
        route = None if has_own_name or evidence.failed_lookup else self._find_route(backend)
        if not route or (backend and str(route.backend) == str(backend)):
            return
        evidence.route = route
        if route.backend:
            controller = next((each.pod for each in backend.ready if each.pod), None) if backend else None
            objects = self.get_cluster(route.context)
            evidence.second = (
                policy_readings.read_local(objects, controller, route.backend) if controller else Leg(route.backend)
            )

    def read_surroundings(self) -> None:
        """Read the address ranges and mesh settings that can explain a failure."""
        evidence = self.evidence
        pod = self.evidence.pod
        if evidence.is_remote and evidence.addresses:
            ranges = self.home.list_ranges()
            if evidence.first.backend or not self.home.is_partial:
                evidence.own_range = next((cidr for cidr in ranges if is_in_range(evidence.addresses[0], cidr)), "")
        if evidence.is_loopback:
            services = self.home.list("Service", self.home.namespace) or ()
            fitting = [
                s for s in services if any(p["port"] == evidence.target.port for p in s["spec"].get("ports", ()))
            ]
            evidence.namesakes = [f"{evidence.context}/{self.home.namespace}/{get_name(each)}" for each in fitting[:5]]
        own = [address for address, node in self.home.get_node_addresses().items() if node == pod["spec"]["nodeName"]]
        evidence.node_addresses = own or [pod["status"]["hostIP"]]
        if evidence.mesh == "Istio" and evidence.is_remote:
            evidence.registry_only = policy_readings.find_registry_only(self.home, pod, evidence.target.host)
        backend = evidence.first.backend
        if backend and backend.ready:
            endpoint = backend.ready[0]
            is_gateway = endpoint.pod and [c["name"] for c in endpoint.pod["spec"]["containers"]] == ["istio-proxy"]
            if endpoint.pod and find_mesh(endpoint.pod) == "Istio" and not is_gateway:
                cluster = self.get_cluster(backend.context)
                evidence.strict_mtls = policy_readings.find_strict_mtls(cluster, endpoint.pod, endpoint.port)

    def _find_route(self, backend: Backend | None) -> Route | None:
        """Return the route of an HTTP request. A name can also lead to the cluster IP of an ingress controller."""
        headers = self.evidence.headers
        target = apply_host(self.evidence.target, headers)
        if target.scheme and SCHEMES[target.scheme].protocol not in OVER_HTTP:
            return None
        if backend and not backend.is_external:
            is_own_name = is_address(target.host) or target.host.partition(".")[0] == backend.name
            if is_own_name or backend.entrance != "cluster IP":
                return None
            public = set(service_backends.get_public_addresses(backend.service))
            return ingress_routes.find_route(
                self.get_cluster(backend.context), target, lambda found: bool(public & {*found}), headers
            )
        clusters = [self.get_cluster(backend.context)] if backend else self.clusters
        for cluster in clusters:
            if route := ingress_routes.find_route(cluster, target, self._matches, headers):
                return route
        return None

    def _find_backend(self, named: Backend | None) -> Backend | None:
        evidence = self.evidence
        target = self.evidence.target
        found = named or service_backends.find_by_name(self.home, target.host, target)
        if found and "externalName" not in found.spec:
            own = {*found.spec.get("clusterIPs", ()), *(each.address for each in found.endpoints or ())}
            if named and named.entrance == "load balancer":
                return replace(
                    named, entry_node=self.get_cluster(named.context).get_node_addresses().get(target.host, "")
                )
            if named or own.intersection(evidence.addresses):
                return found
        if found and not evidence.addresses:
            return found
        return service_backends.find_by_address(
            self.clusters, next(iter(evidence.addresses), ""), target, self._matches
        )

    def _read_leg(self, backend: Backend | None) -> Leg:
        evidence = self.evidence
        pod = self.evidence.pod
        if backend and backend.context == evidence.context:
            return policy_readings.read_local(self.home, pod, backend, backend.transport)
        transport = backend.transport if backend else evidence.target.transport or "TCP"
        may_be_local = self.home.is_partial and not backend
        leaving = [each for each in evidence.addresses if not is_in_range(each, "127.0.0.0/8")]
        peers = [Party(each, is_unidentified=may_be_local and is_private(each)) for each in leaving]
        egress = policy_readings.read_egress(self.home, pod, peers, evidence.target.port, transport)
        if not backend:
            return Leg(None, egress)
        address = next(iter(evidence.addresses), "")
        objects = self.get_cluster(backend.context)
        return Leg(backend, egress, policy_readings.read_ingress(objects, pod, backend, address, protocol=transport))

    def _matches(self, published: Collection[str]) -> bool:
        """Compare published addresses with the destination's. AWS publishes host names, which the pod resolves."""
        wanted = {self.evidence.target.host.rstrip("."), *self.evidence.addresses}
        for name in set(published) - wanted - self._resolved.keys():
            if self.agent and self.evidence.addresses and not is_address(name) and len(self._resolved) < MAX_HOST_NAMES:
                lookup = self.agent.resolve(Question(f"{name}."))
                self._resolved[name] = lookup.addresses
                self.agent = None if lookup.silent else self.agent  # each further name would wait as long
        return any(wanted.intersection((each, *self._resolved.get(each, ()))) for each in published)

    def _resolve_again(self, agent: Agent) -> None:
        evidence = self.evidence
        host = self.evidence.target.host
        questions = [Question(host)] * 5
        if server := get_value(self.home.get("Service", "kube-dns", "kube-system"), "spec.clusterIP"):
            parts = service_backends.CLUSTER_NAME.fullmatch(host)
            is_service = parts and self.home.get("Service", parts[1], parts[2] or self.home.namespace)
            full = f"{parts[1]}.{parts[2] or self.home.namespace}.svc.cluster.local" if parts and is_service else host
            questions.append(Question(f"{full.rstrip('.')}.", server))
        results = agent.run(questions)
        evidence.cluster_lookup = results.pop() if server else None
        evidence.lookups += results

    def _find_namesakes(self) -> None:
        evidence = self.evidence
        if not (parts := service_backends.CLUSTER_NAME.fullmatch(evidence.target.host)):
            evidence.is_cluster_name = evidence.target.host.rstrip(".").endswith((".svc", ".cluster.local"))
            return
        services = [(each.context, service) for each in self.clusters for service in each.search("Service")]
        near = difflib.get_close_matches(parts[1], {get_name(service) for _, service in services}, 1, 0.8)
        named = [f"{where}/{s['metadata']['namespace']}/{get_name(s)}" for where, s in services if get_name(s) in near]
        namespaces = {None, self.home.namespace, *(service["metadata"]["namespace"] for _, service in services)}
        evidence.namesakes = named[:5]
        evidence.is_cluster_name = parts[2] in namespaces or ".svc" in parts[0]
