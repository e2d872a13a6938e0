"""Look into the destination's pods after a failure or a delay.

A pod's sockets and counters before and after the requests show whether these arrive. A request through a port forward
bypasses the network and all proxies, so it shows the application's own answer. The counters of a CPU limit show
whether that limit stops the application while it handles slow requests.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from http import HTTPStatus

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import Manifest, get_name, get_value
from meshkit.base.process.threads import Pool
from meshkit.base.protocols.urls import SCHEMES
from meshkit.clusters.backends.client_protocols import Execution, Kube, Permission
from meshkit.clusters.concurrent_calls import call_each
from meshkit.clusters.session import AnySession
from meshkit.diagnosis.trace.common import container_readings
from meshkit.diagnosis.trace.common.container_readings import READ_COUNTERS, parse_periods
from meshkit.diagnosis.trace.plain.causes.endpoint_comparison import find_server
from meshkit.diagnosis.trace.plain.causes.response_causes import NOTICEABLE_S
from meshkit.diagnosis.trace.plain.collect import first_request, source_access
from meshkit.diagnosis.trace.plain.collect.cluster_objects import READ_S, read_output
from meshkit.diagnosis.trace.plain.collect.first_request import create_request
from meshkit.diagnosis.trace.plain.collect.source_access import Agent, hide_secrets, is_windows
from meshkit.diagnosis.trace.plain.path_record import MIN_SAMPLES, Inside, Throttling
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.plain_path import Endpoint
from meshkit.diagnosis.trace.plain.pod import request_exchange
from meshkit.diagnosis.trace.plain.pod.trace_messages import CLOSED, RESET, TIMEOUT, Attempt, keep_public
from meshkit.diagnosis.trace.plain.service_meshes import get_application

MAX_PODS = 6
REQUESTS = 5
RESPONSE_S = 2.0
LOOPBACK = "127.0.0.1"


@dataclass
class Inspector:
    """Reads sockets with ``cat`` in the application's container. Otherwise, one pod gets an ephemeral container."""

    session: AnySession
    evidence: PlainEvidence
    confirm: Callable[[str], None]
    _containers: dict[str, str] = field(default_factory=dict)

    def ask_pods(self) -> None:
        """Send the request to a destination pod without the proxies in front of it."""
        if chosen := self._choose_pods():
            endpoint, pod = chosen[0]
            self.evidence.inside[endpoint] = Inside()
            self._forward(endpoint, pod)

    def read_sockets(self) -> None:
        """Read the destination's sockets for a path on which the trace sends nothing."""
        with self.around():
            pass

    def _choose_pods(self) -> list[tuple[Endpoint, Manifest]]:
        """Prefer pods whose direct requests failed."""
        evidence = self.evidence
        backend = evidence.backend
        ready = sorted(backend.ready if backend else (), key=lambda e: all(a.ok for a in evidence.direct.get(e, ())))
        return [(each, each.pod) for each in ready if each.pod and not is_windows(each.pod)][:MAX_PODS]

    @contextmanager
    def around(self) -> Iterator[None]:
        """Inspect the pods before and after the requests in the block."""
        evidence = self.evidence
        backend = self.evidence.backend
        pods = self._choose_pods()
        if not backend or not pods:
            yield
            return
        kube = self.session.kube[backend.context]
        before = call_each(lambda pair: self._read_sockets(kube, pair[1]), pods)
        if not any(before) and evidence.may_not_connect and evidence.leg.is_allowed:
            before[0] = self._add_container(kube, pods[0][1])
        evidence.inside = {each: Inside(found) for (each, _), found in zip(pods, before, strict=True)}
        # If the application hangs, wait for both kinds of requests at the same time.
        hanging = pods if evidence.always_fails("response", TIMEOUT) else []
        with Pool(MAX_PODS) as pool:
            for pair in hanging:
                pool.submit(self._forward, *pair)
            yield
        call_each(lambda pair: self._finish(kube, *pair), pods)

    def _finish(self, kube: Kube, endpoint: Endpoint, pod: Manifest) -> None:
        inside = self.evidence.inside[endpoint]
        inside.after = self._read_sockets(kube, pod) if inside.before else None
        if self.evidence.works or not (inside.error or inside.answer):
            self._forward(endpoint, pod)

    def _forward(self, endpoint: Endpoint, pod: Manifest) -> None:
        evidence = self.evidence
        failure = evidence.failure
        is_unclear = evidence.odd_statuses or evidence.needs_own_answer
        has_bad_response = failure.stage in ("response", "body") if failure else is_unclear
        if not has_bad_response or not evidence.protocol or evidence.risk or not evidence.backend:
            return
        if evidence.ends_at_controller:
            return
        kube = self.session.kube[evidence.backend.context]
        namespace = pod["metadata"]["namespace"]
        with suppress(MeshkitError):
            if not kube.can(Permission(verb="get", resource="pods/portforward", group="", namespace=namespace)):
                why = f"you may not get pods/portforward in namespace {namespace}"
                evidence.unavailable["the pods' own responses"] = why
                return
            with kube.forward(get_name(pod), namespace, endpoint.port) as port:
                self._ask(endpoint, port)

    def _ask(self, endpoint: Endpoint, local_port: int) -> None:
        """Send the traced request. Behind a route, find the protocol that the pod speaks."""
        evidence = self.evidence
        inside = evidence.inside[endpoint]
        request = replace(create_request(evidence, LOOPBACK), port=local_port, timeout_s=RESPONSE_S, max_bytes=0)
        if evidence.withheld:  # only equal requests can show whether the pod or a proxy has answered
            request = replace(request, headers=keep_public(request.headers))
        if evidence.route:
            is_secure = SCHEMES[request.scheme].has_tls
            plain = first_request.TWINS[request.scheme] if is_secure else request.scheme
            request = replace(request, scheme=plain, forwarded_scheme="https" if is_secure else "http")
            # The API server's verified connection leads to the pod to which the route sends the same headers.
            request = replace(request, is_meant_for_tls=False)
            request, attempt = first_request.negotiate(request_exchange.send, request, "guessed")
        else:
            attempt = request_exchange.send(request)
        if not attempt.is_answer:
            # A port forward also ends if nothing listens on the loopback interface.
            is_open = inside.get_destination(LOOPBACK, endpoint.port).is_listening
            is_closed = is_open and attempt.error in (CLOSED, RESET)
            if attempt.error == TIMEOUT:
                inside.error = TIMEOUT
            elif is_closed:
                inside.error = CLOSED
            else:
                inside.error = ""
            return
        inside.answer = hide_secrets(attempt, request)
        inside.scheme = request.scheme
        prefix = evidence.route.prefix if evidence.route else ""
        if prefix and attempt.status == HTTPStatus.NOT_FOUND and request.path.startswith(prefix):
            rest = request.path.removeprefix(prefix).removeprefix("/")
            inside.without_prefix = request_exchange.send(replace(request, path=f"/{rest}"))
        is_mixed = evidence.failures or evidence.odd_statuses
        repeats = REQUESTS - 1 if evidence.works and is_mixed else 0
        more = [request_exchange.send(request) for _ in range(repeats)]
        inside.statuses |= {each.status for each in (attempt, *more) if each.status}

    def _add_container(self, kube: Kube, pod: Manifest) -> container_readings.Sockets | None:
        options = self.evidence.options
        try:
            why = "the container can't run cat"
            if self.evidence.via == "ephemeral" and not (
                why := source_access.find_obstacle(kube, pod, "ephemeral", options)
            ):
                source_access.confirm_access(self.session, pod, "ephemeral", options.image, self.confirm)
                self._containers[get_name(pod)] = source_access.add_ephemeral(
                    self.session, kube, pod, options.image
                ).name
                return self._read_sockets(kube, pod)
        except MeshkitError as error:
            why = error.text
        self.evidence.unavailable[f"sockets of pod {get_name(pod)}"] = why
        return None

    def _read_sockets(self, kube: Kube, pod: Manifest) -> container_readings.Sockets | None:
        container = self._containers.get(get_name(pod)) or get_application(pod)["name"]
        tables = read_output(kube, pod, container, ("cat", *container_readings.FILES))
        return container_readings.parse_sockets(tables, self.evidence.transport)


PRINT_COUNTERS = ("sh", "-c", f"while read -r _; do echo $({READ_COUNTERS}); done")
"""Prints the counters for each line of input. A second exec would itself exhaust a small limit."""
PERIOD_S = 0.1
"""The kubelet's default period. The counter throttled_time is no substitute, because it is a sum over all CPUs."""


def measure_throttling(session: AnySession, evidence: PlainEvidence, agent: Agent) -> None:
    """Send single requests to the slowest pod, because the trace's own bursts can exhaust a small limit."""
    backend = evidence.backend
    request = evidence.request
    if not backend or not backend.ready or not request or evidence.risk:
        return
    if sum(_get_wait_s(evidence, each) > NOTICEABLE_S for each in evidence.all_attempts) < MIN_SAMPLES:
        return
    endpoint = max(backend.ready, key=lambda e: sum(_get_wait_s(evidence, a) for a in evidence.direct.get(e, ())))
    container = find_server(endpoint.pod, endpoint.port) if endpoint.pod else {}
    if not endpoint.pod or not (limit := get_value(container, "resources.limits.cpu")):
        return
    if endpoint in evidence.direct:
        request = replace(request, address=endpoint.address, port=endpoint.port)
    kube = session.kube[backend.context]
    try:
        with kube.exec(get_name(endpoint.pod), backend.namespace, container["name"], PRINT_COUNTERS) as execution:
            before = _count_throttled_periods(execution)
            attempts = [agent.send(replace(request, max_bytes=0)) for _ in range(MIN_SAMPLES)]
            periods = _count_throttled_periods(execution) - before
    except MeshkitError as error:
        evidence.unavailable[f"the effect of the CPU limit {limit} of {endpoint}"] = error.text
        return
    waited_s = sum(_get_wait_s(evidence, each) for each in attempts)
    throttled_s = min(periods * PERIOD_S, waited_s)
    evidence.throttling = Throttling(endpoint, container["name"], limit, throttled_s=throttled_s, waited_s=waited_s)


def _get_wait_s(evidence: PlainEvidence, attempt: Attempt) -> float:
    is_unanswered = attempt.error == TIMEOUT and attempt.stage in ("tls", "response") and not attempt.unacknowledged
    return evidence.options.timeout_s if is_unanswered else attempt.wait_s


def _count_throttled_periods(execution: Execution) -> int:
    execution.send(b"\n")
    counters = next(execution.lines(time.monotonic() + READ_S, lambda: False), b"")
    if not (found := parse_periods(counters)):
        raise MeshkitError("can't read cpu.stat in the container")
    return found.throttled
