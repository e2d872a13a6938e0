"""Define what a trace reads and measures on a path without a federation.

The steps of a trace fill one ``PathRecord``. Besides the traced request, it has requests that differ in one way, such
as their size, their source or their endpoint. It also has the evidence from around the path: the past of its pods,
its proxy's errors, and the servers behind it.

A watch can send requests for days, so its ``WatchLog`` only adds up results, and its memory doesn't grow.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum
from typing import Literal, NamedTuple

from meshkit.base.kubernetes import Manifest
from meshkit.base.model.thresholds import SLOW_RESPONSE_S
from meshkit.base.protocols.header_fields import Fields
from meshkit.base.protocols.mongodb import PRIMARY
from meshkit.base.protocols.urls import MongoOptions
from meshkit.diagnosis.trace.common.application_hop import Destination
from meshkit.diagnosis.trace.common.container_readings import Sockets
from meshkit.diagnosis.trace.common.pod_history import PathRestart
from meshkit.diagnosis.trace.engine.cause import Conclusion
from meshkit.diagnosis.trace.engine.trace_result import PathService
from meshkit.diagnosis.trace.plain.plain_arguments import Target, TraceOptions, Via
from meshkit.diagnosis.trace.plain.plain_path import Backend, Endpoint, Leg, PolicyCheck, Route
from meshkit.diagnosis.trace.plain.pod.trace_messages import Attempt, Lookup, Plateau, Request
from meshkit.diagnosis.trace.plain.service_meshes import Authorization


@dataclass
class PathRecord:
    """The evidence of one path. Fields stay empty if a step didn't run, and ``unavailable`` lists the reasons."""

    title: str
    context: str
    pod: Manifest
    target: Target
    options: TraceOptions = field(default_factory=TraceOptions)
    via: Via = "ephemeral"
    start_s: float | None = None
    scheme: str = ""
    headers: Fields = field(default=(), repr=False)
    """The user's headers that may go to ``target``."""
    usual_scheme: str = ""
    """The scheme that the objects and the port suggest."""
    addresses: Sequence[str] = ()
    proxy: str = ""
    proxied: Attempt | None = None
    """A request that failed through the proxy. The other requests then bypass the proxy."""
    no_proxy: Sequence[str] = ()
    """The assignments of variables with which the destination would bypass the proxy."""

    lookups: list[Lookup] = field(default_factory=list)
    cluster_lookup: Lookup | None = None
    """The result of asking the cluster's DNS Service for the full name."""
    dns: Leg = field(default_factory=Leg)
    namesakes: Sequence[str] = ()
    """Services with a name like the host's, or with the port of localhost, as CONTEXT/NAMESPACE/NAME."""
    hidden_address: str = ""
    """The name's own address in DNS, if the requests went to another one and got answers."""
    is_cluster_name: bool = False
    parent: Backend | None = None
    """The Service in an unresolved name of the form POD.SERVICE."""

    first: Leg = field(default_factory=Leg)
    route: Route | None = None
    second: Leg | None = None
    services: Sequence[PathService] = ()
    own_range: str = ""
    node_addresses: Sequence[str] = ()
    middlewares: Sequence[Manifest] = ()
    """Traefik's Middlewares on a route that refuses the request."""
    authorization: Authorization | None = None
    strict_mtls: str = ""
    registry_only: str = ""
    departed: Sequence[str] = ()
    """Destination pods that terminated during the trace."""
    exited: Mapping[str, Exit] = field(default_factory=dict)
    """Destination pods whose application exited during the trace."""

    request: Request | None = None
    """The traced request, once its scheme is known."""
    attempts: list[Attempt] = field(default_factory=list)
    variations: dict[Variation, list[Attempt]] = field(default_factory=dict)
    redirects: Sequence[str] = ()
    """The URLs that redirected the request before it reached ``target``."""
    is_looping: bool = False
    dead_redirect: str = ""
    """The other host to which the destination redirects, and why clients can't use it."""
    origins: dict[Origin, Sequence[Attempt | Lookup]] = field(default_factory=dict)
    name_servers: dict[NameServer, Sequence[Lookup]] = field(default_factory=dict)
    log_lines: Sequence[str] = ()
    log_pod: str = ""
    """The pod that has logged these lines, or an empty string if they are from the proxy on the path."""
    proxy_errors: Sequence[str] = ()
    """The errors that the proxy recently logged, without the details of the requests."""
    upstream: Upstream | None = None
    restarts: list[PathRestart] = field(default_factory=list)
    throttling: Throttling | None = None
    forwarding: Forwarding | None = None
    replica_set: ReplicaSet | None = None
    watch: WatchLog | None = None
    idle_obstacle: str = ""
    """Why --idle has no result."""
    conclusions: dict[str, Sequence[Conclusion]] = field(default_factory=dict)
    """What the trace read after it had found a cause, by the cause's code."""
    changes: Sequence[str] = ()
    workload: Manifest | None = None
    """The controller of the source pod."""
    server_workload: Manifest | None = None
    direct: dict[Endpoint, list[Attempt]] = field(default_factory=dict)
    nearby: dict[Endpoint, list[Attempt]] = field(default_factory=dict)
    """The requests from a temporary pod in the destination's namespace."""
    inside: dict[Endpoint, Inside] = field(default_factory=dict)
    routers: Sequence[str] = ()
    plateau: Plateau | None = None
    unavailable: dict[str, str] = field(default_factory=dict)


MIN_SAMPLES = 3
"""How often a delay or a loss must occur before it counts."""


class Variation(StrEnum):
    """A request that differs from the traced request in one way."""

    LARGE = "with a large header"
    SMALL_PACKETS = "with a large header in small packets"
    OTHER_PORT = "to other ports"
    UNUSED_PORT = "to an unused port of the pod"
    OTHER_HOST = "with the host name localhost"
    OTHER_SCHEME = "with TLS switched on or off"
    OTHER_ADDRESS = "to the address in DNS, without hosts file and search list"
    NO_SERVER_NAME = "without a TLS server name"
    PROXY_PROTOCOL = "with a PROXY protocol header"
    VERIFIED = "with certificate verification"
    IDLE = "on an idle connection"
    LOW_RATE = "at a low rate"
    SECOND = "while another connection is open"


class Origin(NamedTuple):
    """A temporary pod that repeats a failed request: on the source's node, on another, or in the other cluster."""

    kind: Literal["pod", "node", "cluster", "destination node", "proxy node"]
    text: str


class NameServer(NamedTuple):
    """One of the pod's DNS servers, or one pod behind the DNS Service."""

    text: str
    is_pod: bool = False


@dataclass
class Inside:
    """A destination pod's sockets before and after the requests, and its responses through a port forward."""

    before: Sockets | None = None
    after: Sockets | None = None
    statuses: set[int] = field(default_factory=set)
    error: str = ""
    answer: Attempt | None = None
    scheme: str = ""
    """The scheme with which the pod gave that answer."""
    without_prefix: Attempt | None = None
    """The answer to the URL path without the prefix of the route's rule."""

    def get_destination(self, address: str, port: int) -> Destination:
        """Return an address and a port of the pod, with its sockets after the requests."""
        return Destination(address=address, port=port, listeners=self.after.listeners if self.after else None)

    def count(self, counter: str) -> int:
        """Return how much a counter of the kernel rose during the requests."""
        if not self.before or not self.after:
            return 0
        return self.after.counters.get(counter, 0) - self.before.counters.get(counter, 0)


def summarize(results: Sequence[object]) -> str:
    """Return how often each result occurred."""
    return summarize_counts(Counter(map(str, results)))


def summarize_counts(counts: Counter[str]) -> str:
    """Return each result with its share of all results."""
    return ", ".join(f"{text} ({count} of {counts.total()})" for text, count in counts.items())


class Exit(NamedTuple):
    """How the container of a destination's application has exited during a trace."""

    container: str
    code: int
    reason: str | None

    def __str__(self) -> str:
        return f"container {self.container} exited with code {self.code} ({self.reason})"


class Throttling(NamedTuple):
    """How long a container was at its CPU limit, while requests took ``waited_s`` one after the other."""

    endpoint: Endpoint
    container: str
    limit: str
    throttled_s: float
    waited_s: float


@dataclass
class Upstream:
    """The server that a proxy's log names. The limits say how long each side keeps idle connections, or are 0."""

    address: str
    port: int
    backend: Backend | None = None
    is_unused: bool = False
    """Whether the address is in a range of the cluster, but belongs to no pod or Service."""
    idle_limit_s: float = 0.0
    proxy_idle_limit_s: float = 0.0

    def __str__(self) -> str:
        return str(self.backend or self.address)


@dataclass
class Forwarding:
    """The servers to which the cluster's DNS forwards a name, with their answers to the source pod."""

    name: str
    config_map: str
    is_sequential: bool = False
    answers: Mapping[str, Sequence[Lookup]] = field(default_factory=dict)
    egress: PolicyCheck = field(default_factory=PolicyCheck)
    """The decision about the queries of the DNS pods to these servers."""


@dataclass
class ReplicaSet:
    """The hosts of a MongoDB URL and the members that they advertise, as HOST:PORT. ``traced`` gets the full trace."""

    options: MongoOptions
    seeds: Sequence[str] = ()
    results: dict[str, Attempt | Lookup] = field(default_factory=dict)
    traced: str = ""
    failed_srv: Lookup | None = None

    @property
    def answers(self) -> dict[str, Attempt]:
        """Return the hosts that answered."""
        return {name: each for name, each in self.results.items() if isinstance(each, Attempt) and each.ok}

    @property
    def advertised(self) -> list[str]:
        """Return the members with which clients replace the hosts of the URL."""
        names = {name.lower() for each in self.answers.values() for name in each.members}
        return [] if self.options.is_direct else sorted(names)

    @property
    def has_primary(self) -> bool:
        """Whether clients reach a server that accepts writes."""
        used = self.advertised or self.seeds
        return any(
            name in used and each.reply == PRIMARY and self.options.replica_set in ("", each.replica_set)
            for name, each in self.answers.items()
        )


MIN_SHARE = 0.001
"""The share of delayed requests from which a watch reports a problem. Healthy networks lose a packet now and then."""
MAX_DEPARTURES = 20


class Phase(StrEnum):
    """A part of a request, with the way in which it is slow."""

    LOOKUP = "lookups lost a query or took more than a second"
    CONNECT = "handshakes needed a retransmission"
    RESPONSE = "TLS handshakes or responses took more than a second"


@dataclass
class Delays:
    """The slow results of one phase. ``is_frequent`` means that they ended the watch."""

    first: datetime
    last: datetime
    count: int = 0
    longest_s: float = 0.0
    is_frequent: bool = False


@dataclass
class Departure:
    """An endpoint whose pod was deleted. ``kept_serving`` is None until a direct request has tested that."""

    endpoint: Endpoint
    time: datetime
    kept_serving: bool | None = None


@dataclass
class WatchLog:
    """The totals of a watch, including the requests of its diagnoses."""

    began: datetime
    ended: datetime
    results: Counter[str] = field(default_factory=Counter)
    failed: int = 0
    opened: int = 0
    has_success: bool = False
    lookups: Counter[str] = field(default_factory=Counter)
    has_lost_query: bool = False
    delays: dict[Phase, Delays] = field(default_factory=dict)
    departures: list[Departure] = field(default_factory=list)

    def add(self, results: Sequence[Attempt | Lookup], now: datetime) -> set[Phase]:
        """Count results, and return the phases that were slow."""
        self.ended = now
        for each in results:
            if isinstance(each, Lookup):
                self.lookups[str(each)] += 1
                self.has_lost_query |= each.has_lost_query
            else:
                self.results[str(each)] += 1
                self.failed += not each.ok
                self.has_success |= each.is_success
                self.opened += each.stage != "connect"
        slow = [delay for each in results for delay in _list_delays(each)]
        for phase, took_s in slow:
            delays = self.delays.setdefault(phase, Delays(now, now))
            delays.last = now
            delays.count += 1
            delays.longest_s = max(delays.longest_s, took_s)
        return {phase for phase, _ in slow}

    def add_departure(self, departure: Departure) -> None:
        """Record a deleted pod, and keep only the latest ones."""
        self.departures = [*self.departures, departure][-MAX_DEPARTURES:]

    def is_slow(self, phase: Phase) -> bool:
        """Return whether a phase was slow often enough to be a problem."""
        delays = self.delays.get(phase)
        return bool(delays and (delays.is_frequent or delays.count >= MIN_SHARE * self._count(phase)))

    def describe_delays(self, phase: Phase) -> str:
        """Return how often and when a phase was slow."""
        delays = self.delays[phase]
        times = " to ".join(dict.fromkeys(f"{each:%H:%M:%S}" for each in (delays.first, delays.last)))
        return f"{delays.count} of {self._count(phase)} {phase} ({times} UTC, up to {delays.longest_s:.1f} s)"

    def describe(self) -> Iterator[str]:
        """Yield the lines of the summary."""
        yield f"{self.began:%H:%M:%S} to {self.ended:%H:%M:%S} UTC: {summarize_counts(self.results)}"
        if self.lookups:
            yield f"lookups: {summarize_counts(self.lookups)}"
        yield from map(self.describe_delays, self.delays)
        yield from (f"{each.time:%H:%M:%S} UTC: {each.endpoint} was deleted" for each in self.departures)

    def _count(self, phase: Phase) -> int:
        return (self.lookups if phase is Phase.LOOKUP else self.results).total()


def _list_delays(result: Attempt | Lookup) -> Iterator[tuple[Phase, float]]:
    if isinstance(result, Lookup):
        if not result.error and (result.has_lost_query or result.took_s > SLOW_RESPONSE_S):
            yield Phase.LOOKUP, result.took_s
    elif result.ok:
        if result.syn_retransmits:
            yield Phase.CONNECT, result.connect_s or 0
        if result.wait_s > SLOW_RESPONSE_S:
            yield Phase.RESPONSE, result.wait_s
