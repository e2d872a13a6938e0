"""Define what a trace reads and measures on a path without a federation."""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from http import HTTPStatus
from typing import Literal, NamedTuple

from meshkit.kubernetes import Manifest
from meshkit.protocols.catalog import RISKS
from meshkit.protocols.urls import OVER_UDP, SCHEMES
from meshkit.trace.plain.arguments import Target, TraceOptions, Via
from meshkit.trace.plain.path import Backend, Endpoint, Leg, Route
from meshkit.trace.plain.pod.messages import (
    CLOSED,
    DOUBTFUL_REFUSAL,
    RESET,
    TIMEOUT,
    UPSTREAM_FAILED,
    Attempt,
    Lookup,
    Plateau,
    Request,
)
from meshkit.trace.plain.sidecars import find_mesh
from meshkit.trace.result import PathService, Tested
from meshkit.trace.sockets import Sockets

SLOW_S = 1.0
MIN_SAMPLES = 3
"""How often a delay or a loss must occur before it counts."""

UPSTREAM_ERRORS = (HTTPStatus.BAD_GATEWAY, HTTPStatus.GATEWAY_TIMEOUT)
GATEWAY_ERRORS = (*UPSTREAM_ERRORS, HTTPStatus.SERVICE_UNAVAILABLE)


class Variation(StrEnum):
    """A request that differs from the traced request in one way."""

    LARGE = "with a large header"
    SMALL_PACKETS = "with a large header in small packets"
    OTHER_PORT = "to other ports"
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

    kind: Literal["pod", "node", "cluster"]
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

    def count(self, counter: str) -> int:
        """Return how much a counter of the kernel rose during the requests."""
        if not self.before or not self.after:
            return 0
        return self.after.counters.get(counter, 0) - self.before.counters.get(counter, 0)


@dataclass
class PlainEvidence:
    """The evidence of one path. Fields stay empty if a step didn't run, and ``unavailable`` lists the reasons."""

    title: str
    context: str
    pod: Manifest
    target: Target
    options: TraceOptions = field(default_factory=TraceOptions)
    via: Via = "ephemeral"
    start_s: float | None = None
    scheme: str = ""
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
    is_cluster_name: bool = False
    parent: Backend | None = None
    """The Service in an unresolved name of the form POD.SERVICE."""

    first: Leg = field(default_factory=Leg)
    route: Route | None = None
    second: Leg | None = None
    services: Sequence[PathService] = ()
    own_range: str = ""
    node_addresses: Sequence[str] = ()
    strict_mtls: str = ""
    registry_only: str = ""
    departed: Sequence[str] = ()
    """Destination pods that terminated during the trace."""
    exited: Mapping[str, str] = field(default_factory=dict)
    """Destination pods whose application exited during the trace, each with a description of the exit."""

    request: Request | None = None
    """The traced request, once its scheme is known."""
    attempts: list[Attempt] = field(default_factory=list)
    variations: dict[Variation, list[Attempt]] = field(default_factory=dict)
    redirects: Sequence[str] = ()
    """The URLs that redirected the request before it reached ``target``."""
    is_looping: bool = False
    origins: dict[Origin, Sequence[Attempt | Lookup]] = field(default_factory=dict)
    name_servers: dict[NameServer, Sequence[Lookup]] = field(default_factory=dict)
    log_lines: Sequence[str] = ()
    stale_upstream: str = ""
    """An address in these lines that no pod or Service has."""
    changes: Sequence[str] = ()
    workload: Manifest | None = None
    """The controller of the source pod."""
    direct: dict[Endpoint, list[Attempt]] = field(default_factory=dict)
    inside: dict[Endpoint, Inside] = field(default_factory=dict)
    routers: Sequence[str] = ()
    plateau: Plateau | None = None
    unavailable: dict[str, str] = field(default_factory=dict)

    @property
    def mesh(self) -> str:
        """Return the mesh whose proxy intercepted the requests."""
        return find_mesh(self.pod) if self.via == "ephemeral" else ""

    @property
    def lacks_sidecar(self) -> bool:
        """Whether the requests came from a stand-in for a pod with a sidecar."""
        return self.via == "stand-in" and bool(find_mesh(self.pod))

    @property
    def needs_certificate(self) -> bool:
        """Whether the destination rejected the requests because they have no client certificate."""
        return any(each.lacks_certificate for each in self.attempts)

    @property
    def is_inconclusive(self) -> bool:
        """Whether the requests may fail only because they lack the application's credentials."""
        return self.needs_certificate or bool(self.failure and self.failure.marker == DOUBTFUL_REFUSAL)

    @property
    def protocol(self) -> str:
        """Return the protocol of the requests, or an empty string if the trace sends none."""
        return SCHEMES[self.scheme].protocol if self.scheme else ""

    @property
    def transport(self) -> str:
        """Return TCP or UDP."""
        backend = self.first.backend
        return "UDP" if self.target.scheme in OVER_UDP or (backend and backend.transport == "UDP") else "TCP"

    @property
    def risk(self) -> str:
        """Return why repeated connections could get the source's address blocked, or an empty string."""
        protocols = (*(each.protocol for each in self.attempts), self.protocol)
        return next((RISKS[each] for each in protocols if each in RISKS), "")

    @property
    def failures(self) -> list[Attempt]:
        """Return the failed requests."""
        return [each for each in self.attempts if not each.ok]

    @property
    def failure(self) -> Attempt | None:
        """Return a request with the most frequent failure. ICMP errors outrank timeouts, because routers limit them."""
        failures = self.failures
        if all(each.stage == "connect" for each in failures):
            failures = [each for each in failures if each.error != TIMEOUT] or failures
        texts = [str(each) for each in failures]
        return max(failures, key=lambda each: texts.count(str(each)), default=None)

    @property
    def all_attempts(self) -> list[Attempt]:
        """Return the traced requests and the requests to single endpoints."""
        return [*self.attempts, *(each for found in self.direct.values() for each in found)]

    @property
    def odd_statuses(self) -> set[int]:
        """Return the statuses from 400 to 499, except rate limits, if the same request also succeeds."""
        statuses = {each.status for each in self.all_attempts if each.ok and each.status}
        rejecting = {each for each in statuses if each >= HTTPStatus.BAD_REQUEST}
        return rejecting - {HTTPStatus.TOO_MANY_REQUESTS} if statuses - rejecting else set()

    @property
    def slow(self) -> list[Attempt]:
        """Return the requests that succeeded after a long wait."""
        return [each for each in self.all_attempts if each.ok and each.wait_s > SLOW_S]

    @property
    def works(self) -> bool:
        """Whether a request succeeded. A silent connection to a sidecar doesn't show that."""
        return any(each.ok and (each.status or each.received or not self.mesh) for each in self.attempts)

    @property
    def answers(self) -> list[Attempt]:
        """Return the requests that a server or a proxy answered, with or without an error."""
        return [each for each in self.attempts if each.is_answer or each.status]

    @property
    def inside_answer(self) -> Inside | None:
        """Return a destination pod that answered through a port forward."""
        return next((each for each in self.inside.values() if each.answer), None)

    def is_from_application(self, answer: Attempt) -> bool:
        """Return whether the evidence shows that the application sent an answer, and not a proxy in front of it."""
        backend = self.backend
        if not self.has_proxy or answer.protocol not in ("", "http", "http2", "grpc"):
            return True
        if backend and backend.is_empty:
            return False
        if answer.is_success or answer.is_relayed or self.ends_at_controller:
            return answer.is_success or answer.is_relayed
        own = {(each.answer.status, each.answer.reply) for each in self.inside.values() if each.answer}
        own |= {(status, "") for each in self.inside.values() for status in each.statuses}
        return (answer.status, answer.reply) in own and self.leg.is_allowed

    @property
    def tested(self) -> Tested:
        """Return how far the requests went."""
        if answers := self.answers:
            return "application" if any(map(self.is_from_application, answers)) else "proxy"
        return "connection" if self.attempts else "nothing"

    @property
    def reaches_destination(self) -> bool:
        """Whether a request succeeded, and no proxy responded in place of the destination."""
        return self.works and self.tested != "proxy"

    @property
    def failed_lookup(self) -> Lookup | None:
        """Return the first lookup if all lookups failed."""
        return self.lookups[0] if self.lookups and all(each.error for each in self.lookups) else None

    @property
    def leg(self) -> Leg:
        """Return the last connection that requests reached."""
        stops_early = self.failure and self.failure.stage in ("connect", "tls")
        is_empty = self.first.backend and self.first.backend.is_empty
        # A sidecar accepts each connection, so failed requests don't show whether they passed the first leg.
        is_untested = not self.attempts or (self.mesh and not self.works)
        is_blocked = is_untested and (is_empty or not self.first.is_allowed)
        return self.first if not self.second or stops_early or is_blocked else self.second

    @property
    def backend(self) -> Backend | None:
        """Return the Service or pod at the end of that connection."""
        return self.leg.backend

    @property
    def ends_at_controller(self) -> bool:
        """Whether ``backend`` is the ingress controller, because the requests or the route lead no further."""
        return bool(self.route) and self.leg is self.first

    @property
    def is_loopback(self) -> bool:
        """Whether the destination is the source pod itself."""
        return bool(self.addresses) and all(ipaddress.ip_address(each).is_loopback for each in self.addresses)

    @property
    def is_remote(self) -> bool:
        """Whether the connection leaves the source's cluster."""
        return not self.first.backend or self.first.backend.context != self.context

    @property
    def has_proxy(self) -> bool:
        """Whether a sidecar or an ingress controller can respond in place of the application."""
        pods = self.backend.pods or () if self.backend else ()
        return bool(self.mesh or self.route or any(map(find_mesh, pods)))

    @property
    def may_not_connect(self) -> bool:
        """Whether the results fit connections that don't reach the application. Without requests, they do."""
        if not (failure := self.failure):
            return not self.reaches_destination
        if failure.stage == "connect":
            return True
        if self.has_proxy and (failure.status in GATEWAY_ERRORS or failure.marker == UPSTREAM_FAILED):
            return not failure.is_relayed and all(failure.status not in each.statuses for each in self.inside.values())
        has_balancer = self.backend and self.backend.entrance == "load balancer" and failure.error != TIMEOUT
        return bool(self.has_proxy or has_balancer) and not failure.status and failure.error in (RESET, CLOSED, TIMEOUT)

    @property
    def arrives(self) -> bool:
        """Whether the traceroute shows that packets reach the node of a pod in another cluster."""
        pods = self.first.backend.pods or () if self.first.backend and self.is_remote else ()
        return any(pod["status"].get("hostIP") in self.routers for pod in pods)

    def always_fails(self, stage: str, *errors: str) -> bool:
        """Return whether no request succeeded, and most failed at this stage with one of these errors."""
        failure = self.failure
        return bool(failure and not self.works and failure.stage == stage and (not errors or failure.error in errors))

    def works_with(self, variation: Variation) -> bool:
        """Return whether all requests with a variation got a response."""
        found = self.variations.get(variation, [])
        return bool(found) and all(each.ok for each in found)

    def describe_failures(self) -> str:
        """Return how many requests failed, and how."""
        return f"{len(self.failures)} of {len(self.attempts)} requests failed ({self.failure})"
