"""Interpret what a trace has read and measured on a path without a federation."""

from __future__ import annotations

import ipaddress
from dataclasses import replace
from http import HTTPStatus

from meshkit.base.model.exposure import PROXY_LABELS
from meshkit.base.model.thresholds import SLOW_RESPONSE_S, SLOW_STEP_S
from meshkit.base.protocols.protocol_catalog import RISKS
from meshkit.base.protocols.urls import OVER_UDP, SCHEMES
from meshkit.diagnosis.trace.engine.trace_result import Tested
from meshkit.diagnosis.trace.plain.path_record import MIN_SAMPLES, Inside, PathRecord, Phase, Variation
from meshkit.diagnosis.trace.plain.plain_path import Backend, Leg
from meshkit.diagnosis.trace.plain.pod.trace_messages import (
    CLOSED,
    DOUBTFUL_REFUSAL,
    RESET,
    TIMEOUT,
    UPSTREAM_FAILED,
    Attempt,
    Lookup,
)
from meshkit.diagnosis.trace.plain.request_headers import hide_values
from meshkit.diagnosis.trace.plain.service_meshes import find_mesh

UPSTREAM_ERRORS = (HTTPStatus.BAD_GATEWAY, HTTPStatus.GATEWAY_TIMEOUT)
GATEWAY_ERRORS = (*UPSTREAM_ERRORS, HTTPStatus.SERVICE_UNAVAILABLE)


class PlainEvidence(PathRecord):
    """The record of one path, with the conclusions that several causes share."""

    @property
    def shown_target(self) -> str:
        """Return the URL. A redirect can copy the value of a header into its path."""
        return str(replace(self.target, scheme=self.scheme, path=hide_values(self.target.path, self.options.headers)))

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
    def withheld(self) -> str:
        """Return why traced requests lacked the user's private headers, or an empty string."""
        return next((each.withheld for each in self.attempts if each.withheld), "")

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
        statuses = {each.status for each in self.all_attempts if each.ok and each.status and not each.withheld}
        rejecting = {each for each in statuses if each >= HTTPStatus.BAD_REQUEST}
        return rejecting - {HTTPStatus.TOO_MANY_REQUESTS} if statuses - rejecting else set()

    @property
    def lost_handshakes(self) -> int:
        """The number of requests whose TCP handshake needed a retransmission."""
        return sum(bool(each.syn_retransmits) for each in self.attempts)

    @property
    def slow(self) -> list[Attempt]:
        """Return the requests that succeeded after a long wait."""
        return [each for each in self.all_attempts if each.ok and each.wait_s > SLOW_RESPONSE_S]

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
    def needs_own_answer(self) -> bool:
        """Whether a proxy may have made up or delayed the answers, so that the pod's own answer matters."""
        return self.tested == "proxy" or bool(self.route and len(self.slow) >= MIN_SAMPLES)

    @property
    def reaches_destination(self) -> bool:
        """Whether a request succeeded, and no proxy responded in place of the destination."""
        return self.works and self.tested != "proxy"

    @property
    def failed_lookup(self) -> Lookup | None:
        """Return the first lookup if all lookups failed."""
        return self.lookups[0] if self.lookups and all(each.error for each in self.lookups) else None

    @property
    def has_impaired_lookups(self) -> bool:
        """Whether lookups failed, needed a retry, or were all slow."""
        is_slow = min((each.took_s for each in self.lookups), default=0) > SLOW_STEP_S
        return (
            is_slow
            or any(each.error or each.silent for each in self.lookups)
            or bool(self.describe_watched(Phase.LOOKUP))
        )

    @property
    def uses_cluster_dns(self) -> bool:
        """Whether the lookups went to the cluster's DNS."""
        spec = self.pod["spec"]
        policies = ("ClusterFirstWithHostNet", *([] if spec.get("hostNetwork") else ["ClusterFirst"]))
        return spec.get("dnsPolicy") in policies and any(not each.from_hosts for each in self.lookups)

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
    def needs_nat_ports(self) -> bool:
        """Whether each connection takes a port of a NAT: at a public address, or at an imported TCP port."""
        if backend := self.first.backend:
            is_imported = backend.service.get("spec", {}).get("selector") == PROXY_LABELS
            if is_imported and backend.service_port.get("appProtocol", "tcp") == "tcp":
                return True
        return self.is_remote and any(ipaddress.ip_address(each).is_global for each in self.addresses)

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
        if self.watch and self.watch.failed:
            return f"{self.watch.failed} of {self.watch.results.total()} requests failed ({self.failure})"
        return f"{len(self.failures)} of {len(self.attempts)} requests failed ({self.failure})"

    def describe_watched(self, phase: Phase) -> str:
        """Return how often a phase was slow during the watch, or an empty string if that is no problem."""
        return self.watch.describe_delays(phase) if self.watch and self.watch.is_slow(phase) else ""
