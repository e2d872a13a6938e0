"""Find the first broken hop of a path to an exposed port."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from meshkit.base.model.problems import BREAKING, Hop
from meshkit.base.protocols.catalog import TITLES
from meshkit.diagnosis.trace.common.evidence import describe_errors
from meshkit.diagnosis.trace.common.path_restarts import describe_restarts
from meshkit.diagnosis.trace.engine.cause import Finding
from meshkit.diagnosis.trace.engine.hops import GATEWAY_HOPS, PATH, order
from meshkit.diagnosis.trace.engine.path_kind import count_only
from meshkit.diagnosis.trace.engine.result import Diagnosis, HopResult, HopVerdict, Tested, Verdict
from meshkit.diagnosis.trace.exposed.causes.degradation import list_path_restarts
from meshkit.diagnosis.trace.exposed.evidence import CONNECTED, NETWORK, ExposedEvidence
from meshkit.diagnosis.trace.exposed.findings import EXPOSED_PATH, find_causes
from meshkit.services.expose.pod.names import UNREACHABLE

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
    works = works and not any(map(EXPOSED_PATH.breaks_callers, findings))
    harmful = {*BREAKING, "warning"} if works else BREAKING
    cause, others = EXPOSED_PATH.select(evidence, findings, count_only(harmful))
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
        hops=tuple(_get_hops(evidence, cause, works=works)),
        first_broken=cause.hop if cause else None,
        cause=cause,
        other_findings=tuple(others),
        observations=tuple(_list_observations(evidence)),
        unavailable=describe_errors(errors),
        took_s=0.0,
        tag=f"request to {evidence.path.address}" if evidence.answer else "",
        tested=_get_tested(evidence),
        limit=_describe_limit(evidence) if verdict == "healthy" else "",
    )


def _describe_limit(evidence: ExposedEvidence) -> str:
    if _get_tested(evidence) == "application" and any(each.name.startswith(NETWORK) for each in evidence.unavailable):
        return "the application answers, but the network could not be tested for packet loss"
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


def _get_hops(evidence: ExposedEvidence, cause: Finding | None, *, works: bool) -> Iterator[HopResult]:
    results = []
    for hop in PATH:
        if evidence.path.crosses or hop not in GATEWAY_HOPS:
            result = _measure(evidence, hop)
            # After a failover, the request works without passing the later hops.
            is_skipped = cause and order(hop) > order(cause.hop) and not (works and result.verdict == "passes")
            results.append(HopResult(hop, "not reached", took_s=None, detail="") if is_skipped else result)
    state: HopVerdict = "degraded" if works else "broken"
    first = HopResult(cause.hop, state, took_s=None, detail=cause.text) if cause else None
    return EXPOSED_PATH.mark_hops(results, first)


def _measure(evidence: ExposedEvidence, hop: Hop) -> HopResult:
    """Return what the evidence shows about a hop. The proxies' requests for states verify the hops between them."""
    path = evidence.path
    responses = [each for each in evidence.reports if each["state"] != UNREACHABLE and _has_responded(each["detail"])]
    passes = bool(responses)
    took_s = None
    detail = "the proxies reach each other" if responses else "not measured"
    if hop == "lookup":
        passes = path.exposure.import_name in evidence.source.services
        detail = f"Service {path.address} ({path.port.protocol}) in {path.caller}"
    elif hop in ("source sidecar", "destination sidecar"):
        side = evidence.source if hop == "source sidecar" else evidence.destination
        passes = bool(side.serving) if hop == "source sidecar" else passes
        detail = f"{len(side.ready)} of {len(side.pods)} proxies in {side.place} are ready"
        detail = f"can't read the proxies in {side.place}" if side.error else detail
    elif hop == "service":
        return _measure_application(evidence)
    elif evidence.mesh and not responses:
        probed = (each for each in evidence.mesh.hops if (each.hop, each.verdict) == (hop, "passes"))
        return next(probed, HopResult(hop=hop, verdict="unknown", took_s=None, detail=detail))
    elif hop == "network":
        took_s = min((each["rtt_s"] for each in responses if each["rtt_s"]), default=None)
    return HopResult(hop, "passes" if passes else "unknown", took_s, detail)


def _has_responded(detail: str) -> bool:
    return not detail or detail.startswith("destination")


def _measure_application(evidence: ExposedEvidence) -> HopResult:
    answer = evidence.answer
    if not answer or not evidence.succeeded:
        return HopResult(hop="service", verdict="unknown", took_s=None, detail="no response")
    receivers = " or ".join(evidence.receivers) or "an unknown datacenter"
    if evidence.needs_jwt or evidence.is_elsewhere:
        why = "requests need a JWT" if evidence.needs_jwt else f"the request went to {receivers}"
        verdict: HopVerdict = "passes" if evidence.is_accepting else "not reached"
        return HopResult(
            hop="service",
            verdict=verdict,
            took_s=None,
            detail=f"accepts connections; {why}" if evidence.is_accepting else why,
        )
    return HopResult("service", "passes", answer["seconds"], f"{_describe_answer(evidence)} in {receivers}")


def _describe_answer(evidence: ExposedEvidence) -> str:
    is_tcp = evidence.path.port.protocol == "tcp"
    if evidence.error:
        return evidence.error
    if evidence.greeting:
        return f"greeting of {TITLES.get(evidence.greeting, evidence.greeting)}"
    return CONNECTED if is_tcp else f"HTTP status {(evidence.answer or {})['status']}"


def _list_observations(evidence: ExposedEvidence) -> Iterator[str]:
    path = evidence.path
    if answer := evidence.answer:
        yield f"request from a proxy's pod in {path.caller}: {_describe_answer(evidence)} ({answer['seconds']:.2f} s)"
    for pod, reports in zip(evidence.source.serving, evidence.imports, strict=True):
        for name, each in reports.items():
            yield f"pod {pod} reports {name}: {each['state']}, weight {each['weight']} {each['detail']}".rstrip()
    for address, result in evidence.connections.items():
        yield f"connection from a proxy in {path.server} to {address}: {result}"
    for address, direct in evidence.direct.items():
        result = direct["error"] or (f"HTTP status {direct['status']}" if direct["status"] else CONNECTED)
        yield f"request from a proxy in {path.server} to {address}: {result} ({direct['seconds']:.2f} s)"
    if evidence.mesh:
        yield from (f"between the mesh probes: {line}" for line in evidence.mesh.observations)
