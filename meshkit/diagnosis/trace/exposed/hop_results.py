"""Describe each hop of a path to an exposed port. A hop passes only if its tests would show a partial fault."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from meshkit.base.kubernetes import get_name, is_ready
from meshkit.base.model.problems import Hop
from meshkit.base.protocols.protocol_catalog import TITLES
from meshkit.diagnosis.trace.engine.cause import Finding
from meshkit.diagnosis.trace.engine.hops import GATEWAY_HOPS, PATH, order
from meshkit.diagnosis.trace.engine.result import HopResult, HopVerdict
from meshkit.diagnosis.trace.exposed import legs
from meshkit.diagnosis.trace.exposed.causes.replicas import HOPS
from meshkit.diagnosis.trace.exposed.evidence import CONNECTED, ExposedEvidence
from meshkit.diagnosis.trace.exposed.findings import EXPOSED_PATH
from meshkit.diagnosis.trace.exposed.legs import Entry
from meshkit.services.expose.pod.proxy_names import UNREACHABLE

MIN_POD_REQUESTS = 20
MIN_REQUESTS = 60
"""The real requests for each pod, and for all. So many miss a fault that hits 5% of them in 1 of 20 traces."""


def list_hops(evidence: ExposedEvidence, cause: Finding | None, *, works: bool) -> Iterator[HopResult]:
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
    tested = legs.select(evidence.legs, next(entry for entry, each in HOPS.items() if each == hop))
    if hop in GATEWAY_HOPS:
        tested = tested or legs.select(evidence.legs, Entry.WHOLE_PATH)  # these pass all three hops
    return _summarize_tests(evidence, hop, tested) if tested else _describe_untested(evidence, hop)


def _summarize_tests(evidence: ExposedEvidence, hop: Hop, tested: legs.Legs) -> HopResult:
    if legs.is_faulty(tested):
        return HopResult(hop, "unknown", None, "its test connections also pass the faulty hop")
    tested = legs.drop_disturbed_round(tested)
    sent = legs.count_sent(tested)
    bad = legs.count_faults(tested).total()
    targets = len({each.target for each in tested})
    detail = f"{sent - bad} of {sent} test connections had no fault"
    took_s = None
    if hop == "network":
        took_s = min((each.rtt_s for each in legs.select(tested, Entry.LINK) if each.rtt_s), default=evidence.rtt_s)
    elif hop not in GATEWAY_HOPS:
        detail = f"{_describe_proxies(evidence, hop)}; {detail}"
    elif HOPS[tested[0].entry] == hop:
        detail = f"{targets} ready pod{'' if targets == 1 else 's'}; {detail}"
    if legs.has_many_faults(tested):
        detail += "; the faults came in only one of two rounds"
    enough = legs.ENOUGH_CROSSING if hop == "network" else legs.ENOUGH * targets
    passes = sent >= enough and not legs.has_many_faults(tested)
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
    return f"{len(side.ready)} of {len(side.pods)} proxies in {side.place} are ready"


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
        calls += ", too few to show a partial fault"
    return HopResult("service", verdict, answer["seconds"], f"{describe_answer(evidence)} in {receivers}; {calls}")


def _weigh_requests(evidence: ExposedEvidence) -> HopVerdict:
    """Return whether each ready pod had enough real requests. Only those show faults of single paths or users."""
    by_pod = Counter[str]()
    for each in evidence.recorded or ():
        by_pod[each.pod] += round(each.weight)
    has_all = all(by_pod[get_name(pod)] >= MIN_POD_REQUESTS for pod in evidence.application.pods if is_ready(pod))
    return "passes" if has_all and by_pod.total() >= MIN_REQUESTS else "unknown"


def describe_answer(evidence: ExposedEvidence) -> str:
    """Return how the test request has ended."""
    is_tcp = evidence.path.port.protocol == "tcp"
    if evidence.error:
        return evidence.error
    if evidence.greeting:
        return f"greeting of {TITLES.get(evidence.greeting, evidence.greeting)}"
    return CONNECTED if is_tcp else f"HTTP status {(evidence.answer or {})['status']}"
