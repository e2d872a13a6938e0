"""Find the first broken hop of a path to an exposed port, and describe each hop.

A path works if the test request succeeds and the callers' own requests do too. Then a finding only degrades it, as
when another datacenter answers for the destination. Of several ports, the one with the worst verdict is reported.

One request passes only one replica of each hop. So a hop passes only if its test connections, or for the application
the real requests, are so many that they would show a partial fault.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace

from meshkit.base.config.wording import format_names
from meshkit.base.kubernetes import get_name, is_ready
from meshkit.base.model.problems import BREAKING, Hop
from meshkit.base.protocols.protocol_catalog import TITLES
from meshkit.diagnosis.trace.common.pod_history import describe_restarts
from meshkit.diagnosis.trace.common.shared_evidence import describe_errors
from meshkit.diagnosis.trace.engine.cause import Finding
from meshkit.diagnosis.trace.engine.hops import GATEWAY_HOPS, PATH, order
from meshkit.diagnosis.trace.engine.path_kind import count_only
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis, HopResult, HopVerdict, Tested, Verdict
from meshkit.diagnosis.trace.exposed import connection_legs
from meshkit.diagnosis.trace.exposed.causes import partial_fault_causes, site_causes
from meshkit.diagnosis.trace.exposed.causes.exposed_application_causes import list_path_restarts
from meshkit.diagnosis.trace.exposed.causes.import_causes import EGRESS_DENIED
from meshkit.diagnosis.trace.exposed.causes.partial_fault_causes import ENTRY_HOPS, MAX_NAMED
from meshkit.diagnosis.trace.exposed.connection_legs import Entry
from meshkit.diagnosis.trace.exposed.exposed_evidence import CONNECTED, HOP_TESTS, NETWORK, ExposedEvidence
from meshkit.diagnosis.trace.exposed.exposed_findings import EXPOSED_PATH, find_causes
from meshkit.services.expose import proxy_status
from meshkit.services.expose.pod.proxy_names import UNREACHABLE
from meshkit.services.expose.pod.status_page import describe_difference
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
        hops=tuple(_list_hops(evidence, cause, works=works)),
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
    if not cause or cause.code in {EGRESS_DENIED, *(each.code for each in partial_fault_causes.REQUESTS)}:
        return ()
    recent = evidence.recent_requests
    return (f"of the callers, {shared_traits.describe(recent)}",) if shared_traits.group_bad(recent) else ()


def _describe_limit(evidence: ExposedEvidence) -> str:
    if _get_tested(evidence) == "application" and evidence.lacks(NETWORK):
        return "the application answers, but the network could not be tested for packet loss"
    if _get_tested(evidence) == "application" and evidence.lacks(HOP_TESTS):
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
        yield f"request from a proxy's pod in {path.caller}: {_describe_answer(evidence)} ({answer['seconds']:.2f} s)"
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


MIN_POD_REQUESTS = 20
MIN_REQUESTS = 60
"""The real requests for each pod, and for all. So many miss a fault that hits 5% of them in 1 of 20 traces."""


def _list_hops(evidence: ExposedEvidence, cause: Finding | None, *, works: bool) -> Iterator[HopResult]:
    """Return the result of each hop, in the order of a request."""
    results = []
    for hop in PATH:
        if evidence.path.crosses or hop not in GATEWAY_HOPS:
            result = _measure(evidence, hop)
            # After a failover, the request works without passing the later hops.
            is_skipped = (
                cause and order(hop) > order(cause.hop) and not (works and (evidence.legs or not evidence.is_elsewhere))
            )
            results.append(HopResult(hop, "not reached", took_s=None, detail="") if is_skipped else result)
    state: HopVerdict = "degraded" if works else "broken"
    first = HopResult(cause.hop, state, took_s=None, detail=cause.text) if cause else None
    return EXPOSED_PATH.mark_hops(results, first)


def _measure(evidence: ExposedEvidence, hop: Hop) -> HopResult:
    path = evidence.path
    if hop == "lookup":
        verdict: HopVerdict = "passes" if path.exposure.import_name in evidence.source.services else "unknown"
        return HopResult(hop, verdict, None, f"Service {path.address} ({path.port.protocol}) in {path.origin}")
    if hop == "service":
        return _measure_application(evidence)
    tested = connection_legs.select(evidence.legs, next(entry for entry, each in ENTRY_HOPS.items() if each == hop))
    if hop in GATEWAY_HOPS:
        tested = tested or connection_legs.select(evidence.legs, Entry.WHOLE_PATH)  # these pass all three hops
    return _summarize_tests(evidence, hop, tested) if tested else _describe_untested(evidence, hop)


def _summarize_tests(evidence: ExposedEvidence, hop: Hop, tested: connection_legs.Legs) -> HopResult:
    if connection_legs.is_faulty(tested):
        return HopResult(hop, "unknown", None, "its test connections also pass the faulty hop")
    tested = connection_legs.drop_disturbed_round(tested)
    sent = connection_legs.count_sent(tested)
    bad = connection_legs.count_faults(tested).total()
    targets = len({each.target for each in tested})
    detail = f"{sent - bad} of {sent} test connections had no fault"
    took_s = None
    if hop == "network":
        took_s = min(
            (each.rtt_s for each in connection_legs.select(tested, Entry.LINK) if each.rtt_s), default=evidence.rtt_s
        )
    elif hop not in GATEWAY_HOPS:
        detail = f"{_describe_proxies(evidence, hop)}; {detail}"
    elif ENTRY_HOPS[tested[0].entry] == hop:
        detail = f"{targets} ready pod{'' if targets == 1 else 's'}; {detail}"
    if connection_legs.has_many_faults(tested):
        detail += "; the faults came in only one of two rounds"
    enough = connection_legs.ENOUGH_CROSSING if hop == "network" else connection_legs.ENOUGH * targets
    passes = sent >= enough and not connection_legs.has_many_faults(tested)
    return HopResult(hop, "passes" if passes else "unknown", took_s or None, detail)


def _describe_untested(evidence: ExposedEvidence, hop: Hop) -> HopResult:
    """Return what is known without test connections. The proxies' polls pass only one replica of each hop."""
    if hop not in GATEWAY_HOPS:
        return HopResult(hop, "unknown", None, _describe_proxies(evidence, hop))
    has_response = any(each["state"] != UNREACHABLE and _has_responded(each["detail"]) for each in evidence.reports)
    detail = "the proxies reach each other; not tested for partial faults" if has_response else "not measured"
    probed = evidence.mesh.hops if evidence.mesh else ()
    passed = (each for each in probed if (each.hop, each.verdict) == (hop, "passes"))
    return next(passed, HopResult(hop, "unknown", None, detail))


def _describe_proxies(evidence: ExposedEvidence, hop: Hop) -> str:
    side = evidence.source if hop == "source sidecar" else evidence.destination
    if side.error:
        return f"can't read the proxies in {side.place}"
    text = f"{len(side.ready)} of {len(side.pods)} proxies in {side.place} are ready"
    sites = [evidence.path.site] if hop == "source sidecar" else evidence.path.serving_sites
    return "; ".join([*(f"site {name} is online" for name in site_causes.list_online(side, sites)), text])


def _has_responded(detail: str) -> bool:
    return not detail or detail.startswith("destination")


def _measure_application(evidence: ExposedEvidence) -> HopResult:
    answer = evidence.answer
    if not answer or not evidence.succeeded:
        return HopResult(hop="service", verdict="unknown", took_s=None, detail="no response")
    receivers = " or ".join(evidence.receivers) or "an unknown datacenter"
    if evidence.needs_jwt or evidence.is_elsewhere:
        why = "requests need a JWT" if evidence.needs_jwt else f"the request went to {receivers}"
        verdict: HopVerdict = _weigh_requests(evidence) if evidence.is_accepting else "not reached"
        return HopResult(
            hop="service",
            verdict=verdict,
            took_s=None,
            detail=f"accepts connections; {why}" if evidence.is_accepting else why,
        )
    verdict = _weigh_requests(evidence)
    number = round(sum(each.weight for each in evidence.recorded or ()))
    calls = f"{number} real call{'' if number == 1 else 's'} in the last minute"
    if evidence.recorded is None:
        calls = "the real calls could not be read"
    elif verdict != "passes":
        calls += _describe_gap(evidence)
    return HopResult("service", verdict, answer["seconds"], f"{_describe_answer(evidence)} in {receivers}; {calls}")


def _weigh_requests(evidence: ExposedEvidence) -> HopVerdict:
    """Return whether each ready pod had enough real requests. Only those show faults of single paths or users."""
    if evidence.avoided or evidence.differing:
        return "degraded"
    has_enough = shared_traits.add_weights(evidence.recorded or ()) >= MIN_REQUESTS
    return "passes" if has_enough and not _list_rare_pods(evidence) else "unknown"


def _list_rare_pods(evidence: ExposedEvidence) -> list[str]:
    """Return the ready pods with too few real requests."""
    by_pod = Counter[str]()
    for each in evidence.recorded or ():
        by_pod[each.pod] += round(each.weight)
    names = (get_name(pod) for pod in evidence.application.pods if is_ready(pod))
    return [name for name in names if by_pod[name] < MIN_POD_REQUESTS]


def _describe_gap(evidence: ExposedEvidence) -> str:
    """Return the end of a sentence on the partial fault that the real requests show, or can't rule out."""
    if evidence.avoided:  # that is why the pod has few requests
        name = proxy_status.find_avoided_name(evidence.avoided[0], evidence.application.pods)
        return f"; the proxies avoid {proxy_status.describe_avoided_pod(evidence.avoided[0], name)}"
    if evidence.differing:
        return f"; {describe_difference(evidence.differing[0])}"
    if shared_traits.group_bad(evidence.recorded or ()):  # they do show a fault
        return ""
    if shared_traits.add_weights(evidence.recorded or ()) < MIN_REQUESTS:
        return ", too few to show a partial fault"
    return f", but too few at pod {format_names(_list_rare_pods(evidence), MAX_NAMED)} to show a partial fault"


def _describe_answer(evidence: ExposedEvidence) -> str:
    """Return how the test request has ended."""
    is_tcp = evidence.path.port.protocol == "tcp"
    if evidence.error:
        return evidence.error
    if evidence.greeting:
        return f"greeting of {TITLES.get(evidence.greeting, evidence.greeting)}"
    return CONNECTED if is_tcp else f"HTTP status {(evidence.answer or {})['status']}"
