"""Gather the evidence of one path in four steps, each of them in all clusters at the same time.

1. Read Kubernetes and Consul.
2. Find the pods, read Envoy counters, send the tagged request and read the counters again. Probe the network meanwhile.
3. Make TLS handshakes. They come after the request, because they also increase the counters.
4. Check the rights of the ACL tokens on the path.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, TypeVar

from meshkit.base.errors import MeshkitError
from meshkit.base.protocols.protocol_catalog import RISKS
from meshkit.clusters.concurrent_calls import call_all, call_each
from meshkit.diagnosis.trace.common.shared_evidence import DataSource, Pod
from meshkit.diagnosis.trace.common.user_headers import Headers
from meshkit.diagnosis.trace.engine.hops import ServicePath, ServiceRef
from meshkit.diagnosis.trace.mesh import measurement_keys, request_progress, sidecar_evidence
from meshkit.diagnosis.trace.mesh.collect import (
    consul_view_reader,
    path_end_reader,
    path_probes,
    tagged_request,
    token_rights,
)
from meshkit.diagnosis.trace.mesh.collect.consul_view_reader import Unavailable
from meshkit.diagnosis.trace.mesh.sidecar_evidence import (
    API_SERVER,
    CONSUL,
    DESTINATION_POD,
    SOURCE_POD,
    TAGGED_REQUEST,
    Evidence,
    PathEnd,
    TaggedRequest,
)
from meshkit.mesh.consul.envoy_admin import Proxy
from meshkit.mesh.federation import slow_observations
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.dns import dns_configuration

# The latest end of each step, in seconds after the start. The times allow for busy machines and hung servers. Calls
# have shorter timeouts, and unreachable clusters are skipped in later steps. So a trace of a broken path takes less
# than 10 s on an idle machine.
READ_END_S = 7.0
REQUEST_END_S = 16.0
HANDSHAKES_END_S = 23.0

GRACE_S = 4.0
"""The additional time in seconds for reading Consul, which has a shorter deadline of its own.

On a busy machine, that deadline passes late. Giving up earlier would lose all data because one request hangs.
"""

MIN_STEP_S = 1.0
"""The minimum time in seconds for a step, even if previous steps used up the time."""

MIN_HALF_OPEN = path_probes.CONNECTS // 2
"""The minimum number of half-open connections that shows that the probes' SYNs arrived.

Other clients can cause a few half-open connections.
"""

SOURCE = "source"
DESTINATION = "destination"
REPLICA = "other instance"
TOKENS = "ACL tokens"
SERVER_CA = "server CA"
GOSSIP_KEY = "gossip key"
VOLUMES = "volumes of the Consul servers"
DNS_CONFIG = "DNS configuration"
SOCKETS = "listening sockets of the destination pod"
HALF_OPEN = {end: f"half-open connections of the {end} gateway" for end in (SOURCE, DESTINATION)}
K = TypeVar("K", bound=Hashable)


@dataclass
class RequestProgress:
    """The tagged request with its pods and Envoys. A thread adds this data, and may continue after the deadline."""

    pods: dict[str, Pod | None] = field(default_factory=dict)
    request: TaggedRequest | None = None
    proxies: dict[str, Proxy] = field(default_factory=dict)
    unavailable: Unavailable = field(default_factory=dict)

    @property
    def instances(self) -> tuple[Pod, ...]:
        """The pods of the destination's instances other than the receiver."""
        return tuple(pod for name, pod in self.pods.items() if pod and name.startswith(REPLICA))

    def select_receiver(self) -> None:
        """Make the instance that received the request the destination. Without such an instance, keep the first one."""
        names = [DESTINATION, *(name for name in self.pods if name.startswith(REPLICA))]
        name = max(names, key=lambda name: request_progress.rank_receiver(self.proxies.get(f"{name} sidecar")))
        if name != DESTINATION:
            self.pods |= {DESTINATION: self.pods[name], name: self.pods.get(DESTINATION)}
            self.proxies[f"{DESTINATION} sidecar"] = self.proxies[f"{name} sidecar"]
            for replaced in (DESTINATION_POD, f"{DESTINATION} sidecar"):
                self.unavailable.pop(DataSource(replaced), None)


@dataclass
class Trace:
    """Gather the evidence of one path."""

    context: Context
    route: ServicePath
    path: str = "/"
    by_name: bool = False
    headers: Headers = field(default=(), repr=False)
    unavailable: Unavailable = field(default_factory=dict)
    probes: path_probes.RunProgress = field(default_factory=path_probes.RunProgress)
    sent: RequestProgress = field(default_factory=RequestProgress)
    began: float = 0.0

    def __call__(self) -> Evidence:
        """Run all steps of the trace and return the evidence."""
        started_s = self.began = self.context.clock.monotonic()
        taken_at = self.context.clock.now()
        source, destination = self._read_ends()
        calls: dict[str, Callable[[], Any]] = {
            TAGGED_REQUEST: partial(self._follow_request, source, destination),
            consul_view_reader.PEERS: partial(consul_view_reader.add_remote_data, self.context, source, self.route),
            "network probes": partial(self._probe_network, source, destination),
        }
        results, late = self._call_until(REQUEST_END_S, calls)
        sent = replace(self.sent, unavailable=dict(self.sent.unavailable))  # its thread may still be running
        self.unavailable |= sent.unavailable | {DataSource(name): error for name, error in late.items()}
        for name, pod in ((SOURCE, SOURCE_POD), (DESTINATION, DESTINATION_POD)):
            if name not in sent.pods:
                error = MeshkitError("the pod's address or cluster is unavailable")
                self.unavailable.setdefault(DataSource(pod), error)
        view, missing = results.get(consul_view_reader.PEERS, (source.consul, {}))
        self.unavailable |= missing
        source = self._add_request_data(replace(source, consul=view), sent, SOURCE)
        destination = self._add_request_data(replace(destination, other_pods=sent.instances), sent, DESTINATION)
        source, destination = self._make_handshakes(source, destination)
        source = replace(source, used_ports=self._count_used_ports(source, destination))
        evidence = Evidence(
            route=self.route,
            taken_at=taken_at,
            source=source,
            destination=destination,
            request=sent.request,
            measurements=self.probes.measurements,
            unavailable={**self.unavailable, **self.probes.unavailable},
            by_name=self.by_name,
        )
        checks, unchecked = token_rights.check_tokens(self.context, evidence)
        took_s = self.context.clock.monotonic() - started_s
        return replace(evidence, tokens=checks, unavailable={**evidence.unavailable, **unchecked}, took_s=took_s)

    def _probe_network(self, source: PathEnd, destination: PathEnd) -> None:
        path_probes.probe_network(self.context, self.route, source, destination, self.probes, by_name=self.by_name)

    def _call_until(
        self, end_s: float, calls: Mapping[K, Callable[[], Any]]
    ) -> tuple[dict[K, Any], dict[K, MeshkitError]]:
        """Run calls with a deadline of ``end_s`` seconds after the start of the trace."""
        left = end_s - (self.context.clock.monotonic() - self.began)
        return call_all(calls, max(MIN_STEP_S, left))

    def _read_ends(self) -> tuple[PathEnd, PathEnd]:
        """Read both ends. The time that a lost node and an election take doesn't count toward the deadlines."""
        sides = self._read_clusters()
        if any(side.lost_nodes and side.consul is None for side in sides):
            self.began = self.context.clock.monotonic()
            self.unavailable.clear()
            sides = self._read_clusters()
        source, destination = call_each(partial(path_end_reader.skip_lost_instances, self.context), sides)
        if source.lost_nodes or destination.lost_nodes:
            self.began = self.context.clock.monotonic()
        return source, destination

    def _read_clusters(self) -> tuple[PathEnd, PathEnd]:
        context = self.context
        calls: dict[tuple[str, str], Callable[[], Any]] = {}
        views: dict[tuple[str, str], Callable[[], Any]] = {}
        for end, service in ((SOURCE, self.route.source), (DESTINATION, self.route.destination)):
            dc = self.context.get_cluster(service.datacenter)
            calls[end, API_SERVER] = partial(path_end_reader.read_cluster, context, dc)
            views[end, CONSUL] = partial(consul_view_reader.read_view, context, dc, service, self.route)
            calls[end, TOKENS] = partial(path_end_reader.find_unknown_tokens, context, dc)
            calls[end, SERVER_CA] = partial(path_end_reader.get_ca_fingerprint, context, dc)
            calls[end, GOSSIP_KEY] = partial(path_end_reader.get_gossip_digest, context, dc)
            calls[end, VOLUMES] = partial(slow_observations.find_full_volumes, context.kube[dc.name], dc.namespace)
            calls[end, DNS_CONFIG] = partial(dns_configuration.has_zone, context.kube[dc.name])
        groups = {READ_END_S: calls, READ_END_S + GRACE_S: views}
        outcomes, _ = call_all({end_s: partial(self._call_until, end_s, group) for end_s, group in groups.items()})
        results = {key: result for found, _ in outcomes.values() for key, result in found.items()}
        errors = {key: error for _, failed in outcomes.values() for key, error in failed.items()}
        for (end, name), error in errors.items():
            service = self.route.source if end == SOURCE else self.route.destination
            self.unavailable[DataSource(name, service.datacenter)] = error
        source = self._create_end(SOURCE, self.route.source, results)
        return source, self._create_end(DESTINATION, self.route.destination, results)

    def _create_end(self, end: str, service: ServiceRef, results: dict[tuple[str, str], Any]) -> PathEnd:
        dc = self.context.get_cluster(service.datacenter)
        side: PathEnd | None = results.get((end, API_SERVER))
        if side is None:
            side = PathEnd(dc.name, dc.context, dc.namespace, dc.primary, reachable=False)
        view, missing = results.get((end, CONSUL), (None, {}))
        self.unavailable |= missing
        return replace(
            side,
            consul=view,
            unknown_tokens=results.get((end, TOKENS), ()),
            ca=results.get((end, SERVER_CA), ""),
            gossip=results.get((end, GOSSIP_KEY), ""),
            full_volumes=results.get((end, VOLUMES), ()),
            dns_forwards=results.get((end, DNS_CONFIG)),
        )

    def _find_pods(self, source: PathEnd, destination: PathEnd) -> dict[str, Pod | None]:
        """Return the pods of the source and of the destination's instances, or None where no pod has the address."""
        calls: dict[str, Callable[[], Any]] = {}
        for name, side in ((SOURCE, source), (DESTINATION, destination)):
            if (entry := sidecar_evidence.find_sidecar(side)) and side.reachable:
                calls[name] = partial(path_end_reader.find_pod, self.context.kube[side.datacenter], entry.address)
        if destination.reachable:
            for address, _ in path_probes.get_other_instances(destination):
                kube = self.context.kube[destination.datacenter]
                calls[f"{REPLICA} {address}"] = partial(path_end_reader.find_pod, kube, address)
        results, errors = self._call_until(READ_END_S + MIN_STEP_S, calls)
        for name, error in errors.items():
            pod = {SOURCE: SOURCE_POD, DESTINATION: DESTINATION_POD}.get(name, name)
            self.sent.unavailable[DataSource(pod)] = error
        return results

    def _follow_request(self, source: PathEnd, destination: PathEnd) -> None:
        """Send the tagged request and read all Envoys before and after it."""
        self.sent.pods = self._find_pods(source, destination)
        source = replace(source, pod=self.sent.pods.get(SOURCE))
        places = self._locate_envoys(source, destination)
        began = self.context.clock.now()
        earlier, errors = tagged_request.read_counters(self.context, places)
        self.sent.unavailable |= errors
        self.sent.request = self._send_request(source, tagged_request.guess_protocol(source, destination))
        responding = {key: place for key, place in places.items() if key in earlier}
        self.sent.proxies, errors = tagged_request.read_proxies(self.context, responding, earlier, began)
        self.sent.unavailable |= errors
        self.sent.select_receiver()

    def _locate_envoys(self, source: PathEnd, destination: PathEnd) -> dict[str, tagged_request.EnvoyLocation]:
        found: dict[str, tagged_request.EnvoyLocation] = {}
        for name, pod in self.sent.pods.items():
            if pod:
                datacenter = (source if name == SOURCE else destination).datacenter
                found[f"{name} sidecar"] = tagged_request.EnvoyLocation(f"{name} sidecar", datacenter, pod)
        for name, side in ((SOURCE, source), (DESTINATION, destination)):
            if self.route.crosses:
                for number, pod in enumerate(side.gateway_pods):
                    found[f"{name} gateway {number}"] = tagged_request.EnvoyLocation(
                        f"{name} gateway", side.datacenter, pod
                    )
        return found

    def _send_request(self, source: PathEnd, protocol: str) -> TaggedRequest | None:
        upstream = sidecar_evidence.find_upstream(source, self.route)
        if source.pod is None or upstream is None:
            entry = sidecar_evidence.find_sidecar(source)
            if upstream is None and entry and entry.transparent:
                error = MeshkitError(f"{entry.id} is a transparent proxy and has no port for the destination")
                self.sent.unavailable[DataSource(TAGGED_REQUEST)] = error
            return None
        kube = self.context.kube[source.datacenter]
        try:
            if protocol and self.headers:
                self.sent.unavailable[DataSource("headers")] = MeshkitError(
                    f"not sent, because the port is for {protocol}"
                )
            if protocol:
                return tagged_request.ask_server(kube, source.pod, upstream.port, tagged_request.create_tag(), protocol)
            return tagged_request.send_request(
                kube, source.pod, upstream, tagged_request.create_tag(), self.path, headers=self.headers
            )
        except (MeshkitError, OSError) as error:
            self.sent.unavailable[DataSource(TAGGED_REQUEST)] = MeshkitError(str(error))
            return None

    def _make_handshakes(self, source: PathEnd, destination: PathEnd) -> tuple[PathEnd, PathEnd]:
        """Make TLS handshakes, and read sockets of the destination and of gateways that can't be reached."""
        calls: dict[str, Callable[[], Any]] = {
            "TLS handshakes": partial(
                path_probes.probe_handshakes,
                self.context,
                self.route,
                source=source,
                destination=destination,
                progress=self.probes,
            )
        }
        if self.sent.request and (risk := RISKS.get(self.sent.request.protocol)):
            calls.clear()  # each handshake makes the sidecar connect to the service
            self.unavailable[DataSource("TLS handshakes")] = MeshkitError(f"skipped, because {risk}")
        if destination.pod:
            calls[SOCKETS] = partial(self._read_sockets, destination, destination.pod)
        measurements = self.probes.measurements
        if all(
            name in measurements and measurements[name].failed == measurements[name].sent
            for name in measurement_keys.BOTH_DIRECTIONS
        ):
            calls[HALF_OPEN[SOURCE]] = partial(self._has_half_open, source)
            calls[HALF_OPEN[DESTINATION]] = partial(self._has_half_open, destination)
        results, errors = self._call_until(HANDSHAKES_END_S, calls)
        self.unavailable |= {DataSource(name): error for name, error in errors.items()}
        if SOCKETS in results:
            destination = replace(destination, pod=results[SOCKETS])
        source = replace(source, half_open=results.get(HALF_OPEN[SOURCE]))
        return source, replace(destination, half_open=results.get(HALF_OPEN[DESTINATION]))

    def _read_sockets(self, side: PathEnd, pod: Pod) -> Pod:
        listening = path_end_reader.read_sockets(self.context.kube[side.datacenter], pod).listeners
        return replace(pod, listening=listening)

    def _has_half_open(self, side: PathEnd) -> bool:
        """Return whether a gateway received the probes' connection attempts, but its responses were lost."""
        kube = self.context.kube[side.datacenter]
        ready = [pod for pod in side.gateway_pods if pod.ready]
        if not ready:
            raise MeshkitError("no mesh gateway is ready", scope=side.datacenter)
        try:
            return sum(path_end_reader.read_sockets(kube, pod).recent_half_open for pod in ready) >= MIN_HALF_OPEN
        except MeshkitError as error:
            raise MeshkitError(f"can't tell in which direction packets are lost: {error.message}") from error

    def _count_used_ports(self, source: PathEnd, destination: PathEnd) -> int:
        """Return the most connections of one gateway pod to the destination, if new ones time out but Consul's works.

        Return 0 if the sockets can't be read. Envoy's counters then show at least the open connections.
        """
        public = path_probes.get_public_address(source, destination)
        names = (measurement_keys.FORWARD, measurement_keys.END_TO_END)
        reasons = {found.reason for name, found in self.probes.measurements.items() if name in names}
        is_connected = source.consul is not None and source.consul.peers is not None
        if not (public and is_connected) or reasons.isdisjoint({"timeout_connect", "timeout_tls"}):
            return 0
        kube = self.context.kube[source.datacenter]
        calls = {pod.name: partial(path_end_reader.read_sockets, kube, pod) for pod in source.gateway_pods if pod.ready}
        found, _ = call_all(calls, path_end_reader.EXEC_TIMEOUT_S)
        return max((each.count_connections(*public) for each in found.values()), default=0)

    def _add_request_data(self, side: PathEnd, sent: RequestProgress, name: str) -> PathEnd:
        """Add the pod, the sidecar and the gateways. Of several replicas, the one that got the request comes first."""
        pod = sent.pods.get(name)
        view = side.consul
        if pod and view and view.sidecars:
            sidecars = sorted(view.sidecars, key=lambda entry: entry.address != pod.address)
            view = replace(view, sidecars=tuple(sidecars))
        gateways = [proxy for key, proxy in sorted(sent.proxies.items()) if key.startswith(f"{name} gateway")]
        gateways.sort(key=lambda proxy: not request_progress.has_forwarded(proxy, self.route.destination))
        sidecar = sent.proxies.get(f"{name} sidecar")
        return replace(side, consul=view, pod=pod, sidecar=sidecar, gateway=sidecar_evidence.merge_gateways(gateways))
