"""Find the first broken hop of a path to an exposed port."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from meshkit.base.model.problems import BREAKING
from meshkit.diagnosis.trace.common.evidence import describe_errors
from meshkit.diagnosis.trace.common.path_restarts import describe_restarts
from meshkit.diagnosis.trace.engine.cause import Finding
from meshkit.diagnosis.trace.engine.path_kind import count_only
from meshkit.diagnosis.trace.engine.result import Diagnosis, Tested, Verdict
from meshkit.diagnosis.trace.exposed.causes import requests
from meshkit.diagnosis.trace.exposed.causes.degradation import list_path_restarts
from meshkit.diagnosis.trace.exposed.causes.route import EGRESS_DENIED
from meshkit.diagnosis.trace.exposed.evidence import CONNECTED, HOP_TESTS, NETWORK, ExposedEvidence
from meshkit.diagnosis.trace.exposed.findings import EXPOSED_PATH, find_causes
from meshkit.diagnosis.trace.exposed.hop_results import describe_answer, list_hops
from meshkit.services.expose.requests import shared_traits

WORST_FIRST: tuple[Verdict, ...] = ("broken", "unknown", "degraded", "healthy")
DEEPEST_FIRST: tuple[Tested, ...] = ("application", "proxy", "connection", "nothing")


def diagnose_ports(ports: Sequence[ExposedEvidence]) -> Diagnosis:
    """Return the diagnosis of the port with the worst verdict, with the causes and observations of the other ports."""
    used_first = sorted(ports, key=lambda each: each.is_elsewhere)
    worst, *others = sorted(map(diagnose, used_first), key=lambda each: WORST_FIRST.index(each.verdict))
    more = (each.cause for each in others if each.cause and each.cause != worst.cause)
    return replace(
        worst,
        other_findings=tuple(dict.fromkeys((*worst.other_findings, *more))),
        observations=(*worst.observations, *(f"{each.route}: {each.verdict}" for each in others)),
        recent_changes=describe_restarts(restart for each in ports for restart in list_path_restarts(each)),
        tested=max(
            (each.tested for each in (worst, *others) if each.verdict == worst.verdict), key=DEEPEST_FIRST.index
        ),
    )


def diagnose(evidence: ExposedEvidence) -> Diagnosis:
    """Evaluate all causes. A path is only degraded while another datacenter answers for the destination."""
    findings = find_causes(evidence)
    # The proxy asks for a JWT before it connects to the application.
    is_hidden = evidence.needs_jwt and not evidence.is_elsewhere and CONNECTED not in evidence.connections.values()
    works = evidence.succeeded and not (is_hidden and any(each.hop == "service" for each in findings))
    works = works and not evidence.are_callers_failing and not any(map(EXPOSED_PATH.breaks_callers, findings))
    harmful = {*BREAKING, "warning"} if works else BREAKING
    cause, others = EXPOSED_PATH.select(evidence, findings, count_only(harmful))
    if not cause and evidence.are_callers_failing:  # a warning, such as a lost node, explains the failures
        cause, others = EXPOSED_PATH.select(evidence, findings, count_only({"warning"}))
    verdict: Verdict
    if works:
        cause = _soften(cause) if cause else None
        others = [_soften(each) for each in others]
        verdict = "degraded" if cause else "healthy"
    elif cause:
        verdict = "broken"
    else:
        verdict = "unknown"
    errors = {**evidence.source.unavailable, **evidence.destination.unavailable, **evidence.unavailable}
    return Diagnosis(
        route=str(evidence.path),
        verdict=verdict,
        hops=tuple(list_hops(evidence, cause, works=works)),
        first_broken=cause.hop if cause else None,
        cause=cause,
        other_findings=tuple(others),
        observations=tuple(_list_observations(evidence)),
        unavailable=describe_errors(errors),
        took_s=0.0,
        has_failing_callers=evidence.are_callers_failing,
        differences=_describe_requests(evidence, cause),
        tag=f"request to {evidence.path.address}" if evidence.answer else "",
        tested=_get_tested(evidence),
        limit=_describe_limit(evidence) if verdict == "healthy" else "",
    )


def _describe_requests(evidence: ExposedEvidence, cause: Finding | None) -> tuple[str, ...]:
    """Return what callers notice of the cause, unless that is its evidence."""
    if not cause or cause.code in {EGRESS_DENIED, *(each.code for each in requests.CAUSES)}:
        return ()
    recent = evidence.recent_requests
    return (f"of the callers, {shared_traits.describe(recent)}",) if shared_traits.group_bad(recent) else ()


def _describe_limit(evidence: ExposedEvidence) -> str:
    if _get_tested(evidence) == "application" and any(each.name.startswith(NETWORK) for each in evidence.unavailable):
        return "the application answers, but the network could not be tested for packet loss"
    if _get_tested(evidence) == "application" and any(each.name.startswith(HOP_TESTS) for each in evidence.unavailable):
        return "the application answers, but some replicas could not be tested"
    return ""


def _soften(finding: Finding) -> Finding:
    return finding if finding.severity == "note" else replace(finding, severity="warning")


def _get_tested(evidence: ExposedEvidence) -> Tested:
    """Return how far the test went. An application in another datacenter doesn't count."""
    if not evidence.answer:
        return "nothing"
    is_tcp = evidence.path.port.protocol == "tcp"
    if evidence.error and not evidence.refusal:
        return "proxy" if evidence.answer["status"] and not is_tcp else "connection"
    return "connection" if evidence.is_elsewhere or (is_tcp and not evidence.greeting) else "application"


def _list_observations(evidence: ExposedEvidence) -> Iterator[str]:
    path = evidence.path
    if answer := evidence.answer:
        yield f"request from a proxy's pod in {path.caller}: {describe_answer(evidence)} ({answer['seconds']:.2f} s)"
    for pod, reports in zip(evidence.source.serving, evidence.imports, strict=True):
        for name, each in reports.items():
            yield f"pod {pod} reports {name}: {each['state']}, weight {each['weight']} {each['detail']}".rstrip()
    for address, result in evidence.connections.items():
        yield f"connection from a proxy in {path.server} to {address}: {result}"
    for address, direct in evidence.direct.items():
        result = direct["error"] or (f"HTTP status {direct['status']}" if direct["status"] else CONNECTED)
        yield f"request from a proxy in {path.server} to {address}: {result} ({direct['seconds']:.2f} s)"
    for leg in evidence.legs:
        faults = ", ".join(f"{number} {fault}" for fault, number in leg.faults.items())
        yield f"{leg.sent} test connections from {leg.origin} to {leg.target}: {faults or 'no fault'}"
    if evidence.mesh:
        yield from (f"between the mesh probes: {line}" for line in evidence.mesh.observations)
