"""Send the first request of a trace."""

from __future__ import annotations

from dataclasses import replace

from meshkit.base.protocols.header_fields import find_value
from meshkit.base.protocols.urls import OVER_HTTP, SCHEMES
from meshkit.diagnosis.trace.plain.collect import negotiation
from meshkit.diagnosis.trace.plain.collect.agent import Agent
from meshkit.diagnosis.trace.plain.collect.negotiation import Certainty
from meshkit.diagnosis.trace.plain.collect.schemes import choose_scheme
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.pod.messages import CLOSED, FOREIGN, NOT_HTTP, Attempt, Request
from meshkit.diagnosis.trace.plain.request_headers import WEBSOCKET


def create_request(evidence: PlainEvidence, address: str) -> Request:
    """Return the traced request for an address."""
    target = evidence.target
    backend = evidence.first.backend
    is_cluster_dns = evidence.scheme == "dns" and target.path == "/" and backend and backend.name == "kube-dns"
    upgrade = [each for each in WEBSOCKET if target.is_websocket and not find_value(evidence.headers, each[0])]
    scheme = evidence.scheme or "http"
    return Request(
        address,
        target.port,
        scheme=scheme,
        host=target.host,
        authority=target.authority,
        path="/kubernetes.default.svc.cluster.local" if is_cluster_dns else target.path,
        timeout_s=evidence.options.timeout_s,
        ca=evidence.options.ca,
        user=target.user,
        database=target.database,
        tls_mode=target.tls_mode,
        headers=(*upgrade, *evidence.headers),
        is_meant_for_tls=SCHEMES[scheme].has_tls,
    )


def send_first(evidence: PlainEvidence, agent: Agent) -> None:
    """Send the first request. If the user named no scheme, a wrong guess must not count as a failure."""
    request = create_request(evidence, evidence.addresses[0])
    is_named = bool(evidence.target.scheme)
    if not evidence.scheme:
        request, attempt = negotiation.discover(agent.send, request)
    else:
        certainty: Certainty = "guessed"
        if is_named:
            certainty = "exact" if evidence.route else "named"
        request, attempt = negotiation.negotiate(agent.send, request, certainty)
    if not is_named and request.scheme != "tcp" and _may_be_other_protocol(evidence, attempt):
        why = f"a request failed ({attempt}); to test a certain protocol, trace its URL, such as http://"
        evidence.unavailable["the port's protocol"] = why
        request = replace(request, scheme="tcp")
        listen_s = negotiation.LONG_LISTEN_S if attempt.protocol else 0.0
        attempt = agent.send(replace(request, listen_s=listen_s))
    evidence.scheme = request.scheme
    if evidence.headers and evidence.protocol not in OVER_HTTP:
        evidence.unavailable["--header"] = "the trace sent no HTTP request; to send one, trace an http:// URL"
    evidence.request = request
    evidence.attempts.append(attempt)


def _may_be_other_protocol(evidence: PlainEvidence, attempt: Attempt) -> bool:
    """Return whether a failure refutes the guessed scheme. The number of the pod's port is the weakest sign."""
    if not attempt.error or attempt.stage not in ("tls", "response") or negotiation.is_lost(attempt):
        return False
    if attempt.lacks_certificate:
        return False
    is_declined = attempt.error == CLOSED and not choose_scheme(evidence, by_pod_port=False)
    is_foreign = attempt.error in (NOT_HTTP, FOREIGN) and not evidence.route
    return bool(not evidence.scheme or is_foreign or is_declined)
