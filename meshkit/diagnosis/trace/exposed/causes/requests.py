"""Report the callers' own failed and slow requests, at the place that the proxies' record shows."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace

from meshkit.base.kubernetes import get_name
from meshkit.base.model.problems import Hop, Problem, Problems, Severity
from meshkit.base.model.thresholds import SLOW_STEP_S, is_lossy
from meshkit.diagnosis.trace.engine.cause import Causes, Finding, Rank
from meshkit.diagnosis.trace.exposed.causes import replicas
from meshkit.diagnosis.trace.exposed.causes.proxies import APPLICATION_LOGS
from meshkit.diagnosis.trace.exposed.causes.symptoms import CALLER_FAILING, CALLER_STALLED, REQUESTS_FAILING, is_fault
from meshkit.diagnosis.trace.exposed.evidence import ExposedEvidence
from meshkit.services.expose.requests import recorded_requests, shared_traits
from meshkit.services.expose.requests.recorded_requests import RecordedRequest, Stage
from meshkit.services.expose.requests.shared_traits import add_weights

MAX_SLOW = 0.03
"""A healthy path has fewer slow requests than this share."""

MIN_SLOW_SECONDS = 5
"""Slow requests must end in this many different seconds, because one pause of a node delays many at once."""

MAX_STALLS = 0.05
MIN_STALLS = 10
"""The limits for stalled connections, per request and in total. Healthy clients also open some spare connections."""

MIN_UNDELIVERED = 0.05
"""The stalled connections to pods per bad request that point to the network. Polls notice only some stalls."""

MAX_NAMED = 3
MIN_STAGE_SHARE = 0.6
"""The share of the bad requests that must end at one stage to name it."""

HOPS: dict[Stage, Hop] = {
    recorded_requests.CALLER: "lookup",
    recorded_requests.CALLING_PROXY: "source sidecar",
    recorded_requests.BETWEEN: "network",
    recorded_requests.SERVING_PROXY: "destination sidecar",
    recorded_requests.APPLICATION: "service",
}
PLACES: dict[Stage, str] = {
    recorded_requests.CALLER: "at the caller",
    recorded_requests.CALLING_PROXY: "in the calling proxies",
    recorded_requests.BETWEEN: "between the proxies",
    recorded_requests.SERVING_PROXY: "in the serving proxies",
    recorded_requests.APPLICATION: "in the application",
}
TRAIT_STAGES: dict[str, Stage] = {
    "caller": recorded_requests.CALLER,
    "caller_node": recorded_requests.CALLER,
    "pod": recorded_requests.APPLICATION,
    "node": recorded_requests.APPLICATION,
}
LIST_REQUESTS = "list the requests: {requests}"
CHECK_NETWORK = "check the MTU and the packet filters between the proxies and the pods: {kubectl} get pods -o wide"
FIND_HOP = "find the broken hop: {trace}"

CAUSES = Causes[ExposedEvidence]("service")


def _find_failures(evidence: ExposedEvidence) -> Problems:
    outcomes = evidence.outcomes
    if is_lossy(outcomes["failed"], evidence.request_count):
        result = "got no response" if outcomes["unanswered"] == outcomes["failed"] else "failed"
        bad = [
            each
            for each in evidence.recent_requests
            if each.outcome in (recorded_requests.FAILED, recorded_requests.ABANDONED)
        ]
        severity: Severity = "suspected" if evidence.are_callers_failing else "warning"
        yield replace(_explain(evidence, f"{_count(evidence, bad)} {result}", bad), severity=severity)


def _find_delays(evidence: ExposedEvidence) -> Problems:
    bad = [
        each
        for each in evidence.recent_requests
        if each.outcome == recorded_requests.SLOW and each.duration_s > SLOW_STEP_S
    ]
    slow = min(evidence.outcomes["slow"], round(add_weights(bad)))
    is_lasting = len({int(each.age_s) for each in bad}) >= MIN_SLOW_SECONDS
    if is_lasting and slow >= MAX_SLOW * add_weights(evidence.recent_requests) and not any(_find_failures(evidence)):
        yield replace(_explain(evidence, f"{_count(evidence, bad)} were slow", bad), severity="warning")


def _count(evidence: ExposedEvidence, bad: Sequence[RecordedRequest]) -> str:
    """Return the record's numbers, like the rest of the text. Released proxies report only their outcomes."""
    number = round(add_weights(bad)) if bad else evidence.outcomes["failed"]
    total = round(add_weights(evidence.recent_requests)) if bad else evidence.outcomes["requests"]
    path = evidence.path
    unit = "connections" if path.port.protocol == "tcp" else "requests"
    return f"{number} of the last {total} {unit} from {path.origin} to {path.address}"


def _explain(evidence: ExposedEvidence, text: str, bad: Sequence[RecordedRequest]) -> Problem:
    """Return a problem with the place of the bad requests, and with what they share."""
    traits = shared_traits.find(
        bad, [each for each in evidence.recent_requests if each.outcome == recorded_requests.OK]
    )
    stage = _find_stage(bad)
    is_undelivered = stage == recorded_requests.APPLICATION and _are_undelivered(evidence, bad)
    if is_undelivered:
        text += " on the way from the serving proxies to the pods"
    elif stage:
        text += f" {PLACES[stage]}"
    if common := shared_traits.describe_common(bad):
        text += f" ({common})"
    if traits:
        text += f"; {traits[0].text}"
        stage = stage or TRAIT_STAGES.get(traits[0].field, "")
    hop = "destination sidecar" if stage == recorded_requests.BETWEEN and not evidence.path.crosses else HOPS.get(stage)
    if traits and traits[0].value in map(get_name, evidence.application.pods):
        fix = f"repair or delete the pod. First read its log: {APPLICATION_LOGS}"
        return Problem(text, hop=hop, fix=fix, names={"application": traits[0].value})
    if is_undelivered:
        return Problem(text, hop=HOPS[recorded_requests.SERVING_PROXY], fix=CHECK_NETWORK)
    is_placed = evidence.answer or stage in (recorded_requests.CALLER, recorded_requests.APPLICATION)
    return Problem(text, hop=hop, fix="" if is_placed else FIND_HOP)


def _are_undelivered(evidence: ExposedEvidence, bad: Sequence[RecordedRequest]) -> bool:
    """Return whether requests waited because pods didn't confirm them. A kernel confirms even if its program hangs."""
    pages = evidence.destination.pages.values()
    stalled = sum(page.get("undelivered", {}).get(evidence.path.key, 0) for page in pages)
    waited = sum(each.outcome != recorded_requests.FAILED for each in bad)
    return waited >= MIN_STAGE_SHARE * len(bad) and stalled >= MIN_UNDELIVERED * add_weights(bad)


def _find_stage(bad: Sequence[RecordedRequest]) -> Stage:
    stages = Counter(each.stage for each in bad)
    return next((stage for stage, number in stages.items() if number >= MIN_STAGE_SHARE * len(bad)), "")


def _is_explained(evidence: ExposedEvidence, finding: Finding, other: Finding) -> bool:
    is_located = other.code in {each.code for each in (*replicas.CAUSES, *replicas.SHARED_CAUSES)}
    if is_located and finding.hop == "service" and _is_in_application(evidence):  # these are two faults
        return other.hop in ("destination sidecar", "service")
    return is_located or is_fault(evidence, finding, other)


def _is_in_application(evidence: ExposedEvidence) -> bool:
    return (
        _find_stage([each for each in evidence.recent_requests if each.outcome == recorded_requests.FAILED])
        == recorded_requests.APPLICATION
    )


@CAUSES.add(
    CALLER_FAILING,
    "requests fail or are slow because of their caller",
    hop="lookup",
    symptom="some calling pods get errors or wait, while the path works",
    evidence="the bad requests arrive incomplete, late or malformed, or their caller leaves too early",
    fix=f"check the caller's requests, its timeouts and its node's network. First {LIST_REQUESTS}",
    severity="suspected",
    rank=Rank.VAGUE,
    explained_by=_is_explained,
)
def _detect_callers(evidence: ExposedEvidence) -> Problems:
    return (each for each in (*_find_failures(evidence), *_find_delays(evidence)) if each.hop == "lookup")


@CAUSES.add(
    REQUESTS_FAILING,
    "the recent requests of callers have failed",
    symptom="callers get server errors or no responses, or their TCP connections close at once",
    evidence="in the calling proxies, more than 1% of the recent requests have failed",
    fix=LIST_REQUESTS,
    severity="suspected",
    rank=Rank.VAGUE,
    explained_by=_is_explained,
)
def _detect_failed_requests(evidence: ExposedEvidence) -> Problems:
    return (each for each in _find_failures(evidence) if each.hop != "lookup")


@CAUSES.add(
    "requests_slow",
    "the recent requests of callers are slow",
    symptom="requests succeed, but take much longer than usual",
    evidence="in the calling proxies, 3% of the recent requests took over 0.5 s, and much longer than usual",
    fix=LIST_REQUESTS,
    severity="warning",
    rank=Rank.VAGUE,
    explained_by=_is_explained,
)
def _detect_slow_requests(evidence: ExposedEvidence) -> Problems:
    return (each for each in _find_delays(evidence) if each.hop != "lookup")


@CAUSES.add(
    CALLER_STALLED,
    "the callers' connections to the proxies open, but their data is lost or late",
    hop="lookup",
    symptom="requests time out, are reset or are slow, while the proxies record no failure",
    evidence="a caller's connections repeatedly stay without a request, or it doesn't confirm their responses",
    fix="check the MTU and the packet filters between these pods and the proxies: {kubectl_origin} get pods -o wide",
    severity="suspected",
    rank=Rank.VAGUE,
    explained_by=_is_explained,
    is_about_callers=True,
)
def _detect_stalls(evidence: ExposedEvidence) -> Problems:
    stalls = evidence.stalls
    if stalls.total() >= max(MIN_STALLS, MAX_STALLS * evidence.request_count):
        names = {each.caller_address: each.caller for each in evidence.recorded or ()}
        callers = ", ".join(names.get(address, address) for address, _ in stalls.most_common(MAX_NAMED))
        more = f" and {len(stalls) - MAX_NAMED} more" if len(stalls) > MAX_NAMED else ""
        yield Problem(
            f"{stalls.total()} recent connections to {evidence.path.address} stalled "
            f"between the proxies and {callers}{more}"
        )
