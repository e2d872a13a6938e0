"""Define the data that a trace reads and measures on a path between two sidecars, and look up the path's parts in it.

Times are in seconds, dates in UTC. Fields are empty or None if the data does not exist or could not be read.
``Evidence.unavailable`` lists what could not be read. The check of an ACL token never contains the token's secret.

A request has succeeded only if the service itself has responded. The response's text does not show this, because a
service can pass on the error of its own sidecar. So the sidecars' counters decide. Mesh gateways never respond,
because they forward encrypted bytes.

Causes share the functions at the end, which find the sidecars, the upstream, the gateways and the other Envoys of a
path, and the replicas that don't respond.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Any, Literal, NamedTuple

from meshkit.base.errors import MeshkitError
from meshkit.base.model.federation_state import FullVolume, LostNode
from meshkit.base.model.problems import Hop
from meshkit.diagnosis.trace.common.consul_catalog import Chain, HealthCheck, Instance, Rule, Upstream
from meshkit.diagnosis.trace.common.shared_evidence import CLIENT_ERROR, SERVER_ERROR, DataSource, Pod
from meshkit.diagnosis.trace.engine.hops import ServicePath
from meshkit.diagnosis.trace.mesh import measurement_keys
from meshkit.mesh.consul.envoy_admin import Listener, Proxy
from meshkit.probes.reasons import PROBER_FAULTS

# The holders of tokens that are not hops.
DNS = "DNS"
REPLICATION = "replication"


class Right(NamedTuple):
    """An access level for a resource in a datacenter. Resources such as ``acl`` have no name."""

    datacenter: str
    resource: str
    name: str
    access: str

    def __str__(self) -> str:
        return f"{self.resource}:{self.access}{f' on {self.name}' if self.name else ''} in {self.datacenter}"


Need = tuple[Right, ...]
"""Rights of which a path needs at least one, such as the rights to read the nodes of a service's instances."""


@dataclass(frozen=True)
class TokenCheck:
    """The token that a hop, DNS or replication uses in ``datacenter``. ``accessor`` is empty if Consul lacks the token.

    ``unmet`` are needs of which the token has no right, and ``partly_met`` the missing rights of other needs.
    ``scopes`` describe the parts of the token that don't apply in the datacenters of missing rights. With
    ``is_replaced``, the token is local, so that the anonymous token lacks the rights in other datacenters.
    """

    holder: str
    datacenter: str
    accessor: str = ""
    description: str = ""
    unmet: tuple[Need, ...] = ()
    partly_met: tuple[Need, ...] = ()
    scopes: tuple[str, ...] = ()
    is_replaced: bool = False


API_SERVER = "API server"
CONSUL = "Consul servers"
LEADER = "Consul leader"
FEDERATION_STATES = "Consul federation states"
GATEWAYS = "mesh gateways in the Consul catalog"
TAGGED_REQUEST = "tagged request"
SOURCE_POD = "source pod"
DESTINATION_POD = "destination pod"

FILTER_BODIES = ("fault filter abort", "local_rate_limited", "Jwt ")
"""The starts of the responses of Envoy's filters. The source's sidecar forwards them like those of the service."""

Entries = Mapping[str, Mapping[str, Mapping[str, Any]]]
"""Config entries by kind and name. Kinds that could not be read are missing."""


@dataclass(frozen=True)
class ConsulView:
    """The data of one datacenter's Consul servers.

    ``instances`` and ``sidecars`` belong to this end's service, ``peers`` are the destination's sidecars as seen from
    the source. ``local_chain`` applies to upstreams without a datacenter. ``service_gateway_mode`` is set in the
    source's service-defaults. ``gateways_critical`` is empty unless all mesh gateways are critical.
    """

    leader: str = ""
    instances: tuple[Instance, ...] | None = ()
    sidecars: tuple[Instance, ...] | None = ()
    peers: tuple[Instance, ...] | None = None
    chain: Chain | None = None
    local_chain: Chain | None = None
    rule: Rule | None = None
    gateways: Mapping[str, tuple[tuple[str, int], ...]] = field(default_factory=dict)
    lan_gateways: tuple[tuple[str, int], ...] = ()
    gateways_critical: tuple[HealthCheck, ...] = ()
    wan: Mapping[str, str] = field(default_factory=dict)
    replication: str = ""
    trust_domain: str = ""
    roots: frozenset[str] = frozenset()
    root_ends: datetime | None = None
    gateway_mode: str = ""
    service_gateway_mode: str = ""
    gateway_instances: tuple[Instance, ...] = ()
    entries: Entries = field(default_factory=dict, repr=False)


@dataclass(frozen=True)
class PathEnd:
    """One end of the path: its cluster, Consul datacenter, pod and Envoys.

    ``mismatched_services`` are gateway Services whose selector matches no gateway pod. ``unknown_tokens`` exist in
    Secrets but not in Consul. ``ca`` and ``gossip`` are digests of the CA and the gossip key. ``half_open`` means that
    the gateway received connection attempts that were never completed. ``wrong_target_port`` is the public Service's
    target port if the gateway's pods don't have this port.
    """

    datacenter: str
    context: str
    namespace: str
    primary: bool = False
    reachable: bool = True
    skew_s: float | None = None
    gateway_desired: int | None = None
    gateway_ready: int | None = None
    gateway_pods: tuple[Pod, ...] = ()
    gateway_address: tuple[str, int] | None = None
    gateway_service: tuple[str, int] | None = None
    gateway_lacks_address: bool = False
    gateway_failure: str = ""
    mismatched_services: tuple[str, ...] = ()
    wrong_target_port: str = ""
    consul: ConsulView | None = None
    pod: Pod | None = None
    other_pods: tuple[Pod, ...] = ()
    sidecar: Proxy | None = None
    gateway: Proxy | None = None
    half_open: bool | None = None
    unknown_tokens: tuple[str, ...] = ()
    ca: str = ""
    gossip: str = ""
    dns_forwards: bool | None = None
    lost_nodes: tuple[LostNode, ...] = ()
    lost_gateways: int = 0
    lost_instances: int = 0
    """The numbers of gateway pods and of the service's pods on lost nodes. ``gateway_pods`` lacks these gateways."""
    has_lost_service: bool = False
    """Whether all healthy instances of the service are on lost nodes."""
    full_volumes: tuple[FullVolume, ...] = ()
    platform: str = ""
    is_gateway_internal: bool = False
    used_ports: int = 0
    """The most open and recently closed connections of one gateway pod to the other end. Read only after timeouts."""

    @property
    def chain(self) -> Chain | None:
        """The discovery chain that this end's Consul servers report."""
        return self.consul.chain if self.consul else None

    @property
    def has_one_sidecar(self) -> bool:
        """Whether the service has only one sidecar, so that its counters include every request."""
        return self.consul is not None and len(self.consul.sidecars or ()) == 1


@dataclass(frozen=True)
class Measurement:
    """The result of probes from a cluster. ``reason`` is ok or a code of ``probes.reasons``."""

    reason: str
    detail: str = ""
    rtt_s: float | None = None
    total_s: float | None = None
    sent: int = 1
    failed: int = 0
    resent: int = 0
    answers: tuple[str, ...] = ()

    @property
    def ok(self) -> bool:
        """Whether all probes succeeded."""
        return self.reason == "ok"


Ended = Literal["answered", "closed", "timeout", "not sent"]


@dataclass(frozen=True)
class TaggedRequest:
    """The request that a trace sends from the source's pod to its sidecar, and the result.

    ``is_forwarded`` is whether the response has the header that Envoy adds to responses from its upstream, or None
    if the response's headers are incomplete. ``protocol`` is set if a server has answered in a known protocol other
    than HTTP, and ``refusal`` is that server's error.
    """

    tag: str
    ended: Ended
    took_s: float = 0.0
    status: int = 0
    head: str = ""
    port: int = 0
    path: str = "/"
    body: str = ""
    is_forwarded: bool | None = None
    protocol: str = ""
    refusal: str = ""

    @property
    def denied(self) -> bool:
        """Whether an Envoy answered that no intention allows the request."""
        return "RBAC: access denied" in self.head


@dataclass(frozen=True)
class Evidence:
    """All data about a path. The keys of ``measurements`` are in ``measurement_keys``.

    With ``by_name``, the source looks up the destination in DNS, so the request also depends on DNS.
    """

    route: ServicePath
    taken_at: datetime
    source: PathEnd
    destination: PathEnd
    request: TaggedRequest | None = None
    measurements: Mapping[str, Measurement] = field(default_factory=dict)
    unavailable: Mapping[DataSource, MeshkitError] = field(default_factory=dict)
    took_s: float = 0.0
    by_name: bool = False
    tokens: tuple[TokenCheck, ...] = ()
    is_passed: bool = False
    """Whether an exposure's request has passed the same gateways. That counts in place of the tagged request."""

    def find_error(self, name: str, datacenter: str = "") -> MeshkitError | None:
        """Return the error that made a data source unavailable, or None if the data source was available."""
        return self.unavailable.get(DataSource(name, datacenter))

    @property
    def sides(self) -> tuple[PathEnd, ...]:
        """Both ends of the path, or one end if the path stays in its datacenter."""
        return (self.source, self.destination) if self.route.crosses else (self.destination,)

    @property
    def succeeded(self) -> bool:
        """Whether the destination answered the tagged request without a server error."""
        if self.is_passed:
            return True
        request = self.request
        if request is None or request.ended != "answered" or request.denied or request.status >= SERVER_ERROR:
            return False
        if request.refusal:
            return False
        lookup = self.measurements.get(measurement_keys.DNS) if self.by_name else None
        is_from_envoy = self.is_refused_by_envoy or find_responder(self) is not None
        return (lookup is None or lookup.ok) and not self.is_answered_by_other and not is_from_envoy

    @property
    def is_refused_by_envoy(self) -> bool:
        """Whether an Envoy returned a status below 500 itself, such as for a limit or a missing route.

        In this case, the only instance of the service received nothing. Without counters, the response decides.
        """
        request = self.request
        proxy = self.destination.sidecar
        if request is None or not 0 < request.status < SERVER_ERROR:
            return False
        if request.status < CLIENT_ERROR and proxy and (self.source.sidecar or request.is_forwarded is not False):
            return False  # find_responder decides from the sidecars' counters
        if proxy is None or not self.destination.has_one_sidecar:
            lacks_header = request.is_forwarded is False and "server: envoy" in request.head
            is_from_source = self.source.sidecar is None and lacks_header
            return is_from_source or (proxy is None and request.body.startswith(FILTER_BODIES))
        there = self.route.destination
        chain = self.source.chain
        targets = {(target.service, target.datacenter) for target in chain.targets} if chain else set()
        is_direct = targets <= {(there.service, there.datacenter)}
        return is_direct and not proxy.growth("cluster.local_app.", "upstream_cx_rx_bytes_total")

    @property
    def is_answered_by_other(self) -> bool:
        """Whether another program answered, because the source's Envoy does not listen on the upstream's port."""
        proxy = self.source.sidecar
        request = self.request
        if proxy is None or request is None or not proxy.configured:
            return False
        return all(port != request.port for _, port in proxy.listeners.values())


LOCAL_APP_STATS = "cluster.local_app."
RECEIVED = "upstream_cx_rx_bytes_total"
FAILURES = (
    "upstream_rq_timeout",
    "upstream_rq_per_try_timeout",
    "upstream_rq_rx_reset",
    "upstream_cx_protocol_error",
    "upstream_cx_connect_fail",
    "upstream_rq_pending_overflow",
    "upstream_cx_destroy_remote_with_active_rq",
)
"""Counters of requests that got no valid response. Envoy counts its own status for these requests as the cluster's."""

GATEWAY_ERRORS = frozenset({502, 503, 504})


def find_listener(evidence: Evidence, hop: Hop) -> Listener | None:
    """Return the listener at which a sidecar accepts the tagged request."""
    request = evidence.request
    proxy = {"source sidecar": evidence.source.sidecar, "destination sidecar": evidence.destination.sidecar}.get(hop)
    if proxy is None or request is None:
        return None
    if hop == "source sidecar":
        return next((listener for listener in proxy.filter_chains if listener.port == request.port), None)
    return next((listener for listener in proxy.filter_chains if listener.is_public), None)


def find_responder(evidence: Evidence) -> Hop | None:
    """Return the sidecar that responded by itself, or None if the service responded or the counters don't show it."""
    if evidence.request is None or not evidence.request.status:
        return None
    if _is_from_source(evidence):
        return "source sidecar"
    return "destination sidecar" if _is_from_destination(evidence, evidence.request.status) else None


def _is_from_source(evidence: Evidence) -> bool:
    """Return whether the response lacks the header that the source's sidecar adds to forwarded responses."""
    request = evidence.request
    proxy = evidence.source.sidecar
    listener = find_listener(evidence, "source sidecar")
    if not (request and proxy and listener and listener.is_http) or request.is_forwarded is not False:
        return False
    # A filter can remove the header. Then the cluster has counted the status, but no failure.
    is_counted = proxy.growth("cluster.", f".upstream_rq_{request.status}") > 0
    return not is_counted or (request.status in GATEWAY_ERRORS and any(proxy.growth(name) for name in FAILURES))


def _is_from_destination(evidence: Evidence, status: int) -> bool:
    """Return whether the destination's sidecar sent a status that it did not receive from its service."""
    proxy = evidence.destination.sidecar
    listener = find_listener(evidence, "destination sidecar")
    if not (proxy and listener and listener.is_http):
        return False
    sent = f"{listener.prefix}downstream_rq_{status // 100}xx"
    if not proxy.counters.get(sent) or (proxy.is_busy(sent) and not evidence.destination.has_one_sidecar):
        return False
    if not proxy.growth(LOCAL_APP_STATS, RECEIVED) or not proxy.growth(LOCAL_APP_STATS, f"upstream_rq_{status}"):
        return True
    failures = (
        name for name in FAILURES if proxy.growth(LOCAL_APP_STATS, name) and not proxy.is_busy(LOCAL_APP_STATS, name)
    )
    return status in GATEWAY_ERRORS and any(failures)


def find_sidecar(side: PathEnd) -> Instance | None:
    """Return one of the service's sidecars, if possible a healthy one."""
    known = (side.consul.sidecars if side.consul else ()) or ()
    return next((entry for entry in known if not entry.critical), known[0] if known else None)


def find_upstream(source: PathEnd, route: ServicePath) -> Upstream | None:
    """Return the source's upstream that leads to the destination.

    An upstream without a datacenter stays in the source's datacenter, unless a resolver redirects it.
    """
    entry = find_sidecar(source)
    named = [found for found in entry.upstreams if found.service == route.destination.service] if entry else []
    for found in named:
        if (found.datacenter or route.source.datacenter) == route.destination.datacenter:
            return found
    chain = source.consul.local_chain if source.consul else None
    redirected = {target.datacenter for target in chain.targets} if chain else set()
    leads_there = route.destination.datacenter in redirected
    return next((found for found in named if not found.datacenter and leads_there), None)


def find_gateway_mode(evidence: Evidence) -> str:
    """Return the mesh gateway mode in the source's upstream, service-defaults or proxy-defaults, or an empty string."""
    found = find_upstream(evidence.source, evidence.route)
    view = evidence.source.consul
    defaults = (view.service_gateway_mode or view.gateway_mode) if view else ""
    return (found.mode if found else "") or defaults


def merge_gateways(gateways: Sequence[Proxy]) -> Proxy | None:
    """Return the first gateway that has a configuration, with the sums of all gateways' counters."""
    if not gateways:
        return None
    first = next((proxy for proxy in gateways if proxy.configured), gateways[0])
    counters: Counter[str] = Counter()
    for proxy in gateways:
        counters.update(proxy.counters)
    return replace(first, counters=dict(counters))


def has_unresponsive_replica(evidence: Evidence) -> bool:
    """Return whether one of several gateway pods or instances fails, so that results depend on load balancing."""
    prefixes = (measurement_keys.SOURCE_POD, measurement_keys.DESTINATION_POD)
    pods = (find_unresponsive_pods(evidence, prefix) for prefix in prefixes)
    return any(find_failed(evidence, measurement_keys.OTHER_INSTANCE)) or any(pods)


def find_failed(evidence: Evidence, prefix: str) -> dict[str, Measurement]:
    """Return failed measurements by address, except those that failed because of the prober itself."""
    return {
        name.removeprefix(prefix): found
        for name, found in evidence.measurements.items()
        if name.startswith(prefix) and not found.ok and found.reason not in PROBER_FAULTS
    }


def find_unresponsive_pods(evidence: Evidence, prefix: str) -> dict[str, Measurement]:
    """Return failed handshakes with a gateway's pods by address.

    These handshakes end at the destination's sidecar. So a failed handshake identifies a pod only if another pod
    succeeds and everything beyond the gateway works.
    """
    tried = [found for name, found in evidence.measurements.items() if name.startswith(prefix)]
    is_destination = prefix == measurement_keys.DESTINATION_POD
    beyond = (
        (measurement_keys.AT_SIDECAR,)
        if is_destination
        else (measurement_keys.FORWARD, measurement_keys.AT_REMOTE_GATEWAY)
    )
    later = [evidence.measurements.get(name) for name in beyond]
    works_beyond = all(found is not None and found.ok and not found.resent for found in later)
    if not works_beyond or not any(found.ok for found in tried):
        return {}
    return {} if find_failed(evidence, measurement_keys.OTHER_INSTANCE) else find_failed(evidence, prefix)


def list_sidecars(evidence: Evidence) -> Iterator[tuple[PathEnd, Hop]]:
    """Yield both ends of the path, each with the hop of its sidecar."""
    yield evidence.source, "source sidecar"
    yield evidence.destination, "destination sidecar"


def list_path_envoys(evidence: Evidence) -> Iterator[tuple[Proxy, PathEnd, Hop]]:
    """Yield every Envoy on the path whose admin interface could be read."""
    source = evidence.source
    destination = evidence.destination
    found: tuple[tuple[Proxy | None, PathEnd, Hop], ...] = (
        (source.sidecar, source, "source sidecar"),
        (source.gateway, source, "source gateway"),
        (destination.gateway, destination, "destination gateway"),
        (destination.sidecar, destination, "destination sidecar"),
    )
    for proxy, side, hop in found:
        if proxy is not None:
            yield proxy, side, hop
