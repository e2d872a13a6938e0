"""Change one thing about a request at a time, to set causes apart."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from http import HTTPStatus

from meshkit.base.protocols.header_fields import override
from meshkit.base.protocols.urls import OVER_HTTP
from meshkit.diagnosis.trace.plain.collect.agent import Agent
from meshkit.diagnosis.trace.plain.collect.negotiation import TWINS
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.measurements import Variation
from meshkit.diagnosis.trace.plain.pod.messages import Attempt, Question, Request
from meshkit.diagnosis.trace.plain.request_headers import remove_credentials

# A header that fills two packets, and a segment that fits the smallest MTU of IPv4.
PADDING = 3000
SMALL_SEGMENT = 500
HOST_ERRORS = (HTTPStatus.BAD_REQUEST, HTTPStatus.FORBIDDEN, HTTPStatus.MISDIRECTED_REQUEST)
"""The statuses with which servers reject unknown host names."""


def vary(evidence: PlainEvidence, agent: Agent, request: Request) -> Iterator[tuple[Variation, Request]]:
    """Yield the variations that the results so far call for."""
    failure = evidence.failure
    large = replace(request, padding=PADDING)
    if evidence.risk and not evidence.always_fails("connect"):
        return
    if any(each.certificate for each in evidence.attempts):
        yield Variation.VERIFIED, replace(request, verify=True)
    if evidence.protocol in OVER_HTTP and not evidence.always_fails("connect"):
        if failure or Variation.LARGE in evidence.variations:
            yield from [(Variation.SMALL_PACKETS, replace(large, segment_size=SMALL_SEGMENT))] * 2
        if not failure and Variation.LARGE in evidence.variations:
            large = replace(large, timeout_s=large.timeout_s / 2)  # the first large request has had the whole time
        yield Variation.LARGE, large
    if evidence.backend and not evidence.has_proxy and all(a.ok and a.status in HOST_ERRORS for a in evidence.attempts):
        headers = override(remove_credentials(request.headers), [("Host", "localhost")])
        yield Variation.OTHER_HOST, replace(request, headers=headers)
    is_rejected = all(each.status == 400 for each in evidence.attempts)  # noqa: PLR2004 - HTTP status
    if not evidence.works or is_rejected:
        yield from _vary_failure(evidence, request, failure or evidence.attempts[0])
    if not evidence.works:
        yield from vary_address(evidence, agent, request)


def vary_address(evidence: PlainEvidence, agent: Agent, request: Request) -> Iterator[tuple[Variation, Request]]:
    """Yield a request to the address that the hosts file or a search domain hides, if there is one."""
    if evidence.lookups and not (first := evidence.lookups[0]).error:
        name = evidence.target.host if first.from_hosts else f"{evidence.target.host.rstrip('.')}."
        if first.from_hosts or ("." in evidence.target.host and ".svc" not in name and f"{first.names[-1]}." != name):
            others = set(agent.resolve(Question(name, use_hosts=False)).addresses) - set(first.addresses)
            if others:
                yield (
                    Variation.OTHER_ADDRESS,
                    replace(request, address=min(others), headers=remove_credentials(request.headers)),
                )


def _vary_failure(evidence: PlainEvidence, request: Request, failure: Attempt) -> Iterator[tuple[Variation, Request]]:
    if failure.stage == "connect":
        backend = evidence.first.backend
        known = [each["port"] for each in backend.spec.get("ports", ())][:3] if backend else []
        if evidence.is_remote and evidence.transport == "TCP":
            for port in sorted({*known, 80, 443} - {request.port}):
                yield Variation.OTHER_PORT, Request(request.address, port)
    elif request.scheme in TWINS and failure.status in (0, 400) and not failure.reply and failure.protocol != "redis":
        yield (
            Variation.OTHER_SCHEME,
            replace(request, scheme=TWINS[request.scheme], headers=remove_credentials(request.headers)),
        )
        yield from [(Variation.PROXY_PROTOCOL, replace(request, proxy_protocol=True))] * 2
        if failure.stage == "tls":
            yield from [(Variation.NO_SERVER_NAME, replace(request, host=""))] * 2
