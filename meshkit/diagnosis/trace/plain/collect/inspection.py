"""Look into destination pods after a failure: read their sockets, and send a request that bypasses the network."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from http import HTTPStatus

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import Manifest, get_name
from meshkit.base.process.threads import Pool
from meshkit.base.protocols.urls import SCHEMES
from meshkit.clusters.backends.client_protocols import Kube, Permission
from meshkit.clusters.concurrent_calls import call_each
from meshkit.clusters.session import AnySession
from meshkit.diagnosis.trace.common import sockets
from meshkit.diagnosis.trace.plain.collect import access, containers, negotiation
from meshkit.diagnosis.trace.plain.collect.agent import hide_secrets
from meshkit.diagnosis.trace.plain.collect.first_request import create_request
from meshkit.diagnosis.trace.plain.collect.pod_files import read_output
from meshkit.diagnosis.trace.plain.collect.source import is_windows
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.measurements import Inside
from meshkit.diagnosis.trace.plain.path import Endpoint
from meshkit.diagnosis.trace.plain.pod import exchange
from meshkit.diagnosis.trace.plain.pod.messages import CLOSED, RESET, TIMEOUT
from meshkit.diagnosis.trace.plain.pod.private_headers import keep_public
from meshkit.diagnosis.trace.plain.sidecars import get_application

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
            plain = negotiation.TWINS[request.scheme] if is_secure else request.scheme
            request = replace(request, scheme=plain, forwarded_scheme="https" if is_secure else "http")
            # The API server's verified connection leads to the pod to which the route sends the same headers.
            request = replace(request, is_meant_for_tls=False)
            request, attempt = negotiation.negotiate(exchange.send, request, "guessed")
        else:
            attempt = exchange.send(request)
        if not attempt.is_answer:
            # A port forward also ends if nothing listens on the loopback interface.
            is_open = inside.after and inside.after.is_listening(LOOPBACK, endpoint.port)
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
            inside.without_prefix = exchange.send(replace(request, path=f"/{rest}"))
        is_mixed = evidence.failures or evidence.odd_statuses
        repeats = REQUESTS - 1 if evidence.works and is_mixed else 0
        more = [exchange.send(request) for _ in range(repeats)]
        inside.statuses |= {each.status for each in (attempt, *more) if each.status}

    def _add_container(self, kube: Kube, pod: Manifest) -> sockets.Sockets | None:
        options = self.evidence.options
        try:
            why = "the container can't run cat"
            if self.evidence.via == "ephemeral" and not (why := access.find_obstacle(kube, pod, "ephemeral", options)):
                access.ask(self.session, pod, "ephemeral", options.image, self.confirm)
                self._containers[get_name(pod)] = containers.add_ephemeral(self.session, kube, pod, options.image).name
                return self._read_sockets(kube, pod)
        except MeshkitError as error:
            why = error.text
        self.evidence.unavailable[f"sockets of pod {get_name(pod)}"] = why
        return None

    def _read_sockets(self, kube: Kube, pod: Manifest) -> sockets.Sockets | None:
        container = self._containers.get(get_name(pod)) or get_application(pod)["name"]
        tables = read_output(kube, pod, container, ("cat", *sockets.FILES))
        return sockets.parse_sockets(tables, self.evidence.transport)
