"""Detect faults that hit only a part of the calls, which one test request would miss.

The proxies' test connections locate such a fault at a proxy, a gateway, the link, a load balancer or a pod.
That finding comes first, and hides those that only show that a single test has met the same fault.

The callers' own failed and slow requests also show faults that depend on the request. The proxies' record has the
stage at which each one ended, which gives the hop. These findings are vague, so any located fault explains them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace

from meshkit.base.config.wording import format_names
from meshkit.base.kubernetes import get_name, get_value
from meshkit.base.model.problems import Hop, Problem, Problems, Severity
from meshkit.base.model.thresholds import SLOW_STEP_S, is_breaking, is_lossy
from meshkit.diagnosis.trace.common.shared_causes import LATENCY, LOSS, Link
from meshkit.diagnosis.trace.common.shared_evidence import list_manifests
from meshkit.diagnosis.trace.engine.cause import Causes, Finding, Rank
from meshkit.diagnosis.trace.exposed import connection_legs
from meshkit.diagnosis.trace.exposed.causes.proxy_causes import APPLICATION_LOGS
from meshkit.diagnosis.trace.exposed.causes.symptom_causes import (
    CALLER_FAILING,
    CALLER_STALLED,
    REQUESTS_FAILING,
    is_fault,
)
from meshkit.diagnosis.trace.exposed.connection_legs import Entry, Fault
from meshkit.diagnosis.trace.exposed.exposed_evidence import ExposedEvidence
from meshkit.services.expose.pod.status_page import REFUSED, RESENT, RESET
from meshkit.services.expose.requests import recorded_requests, shared_traits
from meshkit.services.expose.requests.recorded_requests import RecordedRequest, Stage
from meshkit.services.expose.requests.shared_traits import add_weights

ENTRY_HOPS: dict[Entry, Hop] = {
    Entry.CALLING_PROXY: "source sidecar",
    Entry.SOURCE_GATEWAY: "source gateway",
    Entry.LINK: "network",
    Entry.BALANCER: "network",
    Entry.DESTINATION_GATEWAY: "destination gateway",
    Entry.SERVING_PROXY: "destination sidecar",
    Entry.APPLICATION: "service",
}
SYMPTOM = "a part of the calls fails or is slow"
REPLACE = "replace the pod, and examine its node if the fault returns: {kubectl} delete pod {pod}"
EFFECTS = frozenset(
    {"import_unreachable", "proxies_connection_closed", "proxies_handshakes_failing", "proxies_no_response"}
)
"""The causes that each fault of a proxy, a gateway or the link can lead to."""

CONNECTIONS = Causes[ExposedEvidence]("network")
LINK = Causes[ExposedEvidence]("network")
"""The causes that paths between sidecars have under the same codes."""


def is_effect(evidence: ExposedEvidence, finding: Finding) -> bool:
    """Return whether a finding only shows that a single test has met the located fault."""
    fault = evidence.fault
    if not fault and finding.code == "proxies_not_ready":
        return finding.hop == "source sidecar" and _do_siblings_fail_too(evidence)
    if not fault or fault.entry == Entry.APPLICATION:
        return finding.code in EFFECTS and any(
            problem for each in _observe_latency(evidence) for problem in LATENCY.detect(each)
        )
    if finding.code == "proxies_not_ready":  # a proxy also withdraws if its polls keep meeting another part's fault
        return any(side.withdrawn for side, hop in evidence.sides if hop == finding.hop)
    if finding.code in ("application_slow", "exposure_slow"):
        return fault.entry == Entry.SERVING_PROXY or not evidence.affected
    if finding.code in ("application_refuses", "application_unreachable", "application_closes", "application_protocol"):
        return fault.entry == Entry.SERVING_PROXY
    return finding.code in EFFECTS


def _do_siblings_fail_too(evidence: ExposedEvidence) -> bool:
    """Return whether a calling proxy has withdrawn, although the requests of a ready one fail as well."""
    source = evidence.source
    outcomes = (page["outcomes"].get(evidence.path.key) for page in source.serving.values())
    return bool(source.withdrawn) and any(is_lossy(each["failed"], each["requests"]) for each in outcomes if each)


def _get_fault(evidence: ExposedEvidence, *entries: Entry) -> Fault | None:
    return evidence.fault if evidence.fault and evidence.fault.entry in entries else None


def _get_severity(evidence: ExposedEvidence) -> Severity:
    """Return how much callers suffer. Proxies retry other connections, but don't notice those that never arrive."""
    entrances = connection_legs.select(evidence.legs, Entry.CALLING_PROXY)
    if evidence.answer:  # a trace also tests the proxies that get no new calls
        entrances = [each for each in entrances if {each.origin, each.target} <= set(evidence.source.ready)]
    has_failed = bool(evidence.answer) and not evidence.succeeded
    is_closed = is_breaking(sum(each.failed for each in entrances), connection_legs.count_sent(entrances))
    return (
        "suspected" if is_closed or evidence.are_callers_failing or has_failed or evidence.is_unanswered else "warning"
    )


def _describe(fault: Fault, place: str) -> str:
    (most, number), *others = connection_legs.count_faults(fault.legs).most_common()
    direction = "from" if fault.is_outgoing else "to"
    text = f"{number} of {connection_legs.count_sent(fault.legs)} test connections {direction} {place} {most}"
    text += "".join(f", and {count} {name}" for name, count in others)
    if fault.spared:
        bad = connection_legs.count_faults(fault.spared).total()
        text += f"; the other replicas had {bad} such faults in {connection_legs.count_sent(fault.spared)}"
    return text


def _report_pods(evidence: ExposedEvidence, fault: Fault, whole: str, fix_for_one: str) -> Problem:
    """Return the problem of some pods, or of all pods that ``whole`` names."""
    pods = [*evidence.application.pods, *list_manifests((*evidence.source.pods, *evidence.destination.pods))]
    pods += [pod for each in evidence.gateway_pods.values() for pod in each]
    nodes = {get_name(pod): get_value(pod, "spec.nodeName") for pod in pods}
    named = [f"pod {name} on node {nodes[name]}" if name in nodes else name for name in fault.replicas]
    first = next((name for name in fault.replicas if name in nodes), "")
    return Problem(
        _describe(fault, " and ".join(named) or whole),
        hop=ENTRY_HOPS[fault.entry],
        names={"pod": first, "application": first} if first else {},
        severity=_get_severity(evidence),
        fix=fix_for_one if first else "",
    )


def _has_known_reason(_: ExposedEvidence, finding: Finding, other: Finding) -> bool:
    return other.code in ("proxies_memory_limit", "proxies_connection_limit") and other.hop == finding.hop


@CONNECTIONS.add(
    "proxies_connections_failing",
    "connections to or from an exposure's proxies fail or are slow",
    hop="source sidecar",
    symptom=SYMPTOM,
    evidence="test connections between a namespace's proxies have faults, or those from only one proxy do",
    fix="look for overloaded nodes, full connection tracking and packet filters at these pods: "
    "{kubectl} get pods -l meshkit.dev/proxy=true -o wide",
    severity="suspected",
    rank=Rank.ROOT,
    explained_by=_has_known_reason,
    is_about_callers=True,
)
def _detect_proxies(evidence: ExposedEvidence) -> Problems:
    if fault := _get_fault(evidence, Entry.CALLING_PROXY, Entry.SERVING_PROXY):
        place = evidence.path.caller if fault.entry == Entry.CALLING_PROXY else evidence.path.server
        yield _report_pods(evidence, fault, f"the proxies in {place}", REPLACE)


@CONNECTIONS.add(
    "gateway_connections_failing",
    "connections through a mesh gateway fail or are slow",
    hop="source gateway",
    symptom=SYMPTOM,
    evidence="test connections through the gateway's pods have faults, and those that start behind them have none",
    fix="look for overloaded nodes, full connection tracking and packet filters at these pods: "
    "{kubectl} get pods -l component=mesh-gateway -o wide",
    severity="suspected",
    rank=Rank.ROOT,
)
def _detect_gateways(evidence: ExposedEvidence) -> Problems:
    if fault := _get_fault(evidence, Entry.SOURCE_GATEWAY, Entry.DESTINATION_GATEWAY):
        place = evidence.path.caller if fault.entry == Entry.SOURCE_GATEWAY else evidence.path.server
        yield _report_pods(evidence, fault, f"the mesh gateways of {place.datacenter}", REPLACE)


@CONNECTIONS.add(
    "gateway_balancer_failing",
    "connections through the load balancer of a mesh gateway fail or are slow",
    symptom=SYMPTOM,
    evidence="test connections to the public address have faults from both clusters, and those to the pods have none",
    fix="check the load balancer's targets and health checks in the cloud console, then the Service: "
    "{kubectl} describe service meshkit-mesh-gateway",
    severity="suspected",
    rank=Rank.ROOT,
)
def _detect_balancer(evidence: ExposedEvidence) -> Problems:
    if fault := _get_fault(evidence, Entry.BALANCER):
        there = evidence.path.server.datacenter
        text = _describe(fault, f"the load balancer of {there} ({fault.legs[0].target})")
        yield Problem(f"{text}; this also happens within {there}", there, severity=_get_severity(evidence))


def _is_packet_loss(fault: Fault) -> bool:
    """Return whether resent packets get through. A firewall or a dead target drops all packets of a connection."""
    faults = connection_legs.count_faults(fault.legs)
    is_rejecting = faults[REFUSED] + faults[RESET] > faults[RESENT]
    return not is_rejecting and faults[RESENT] * connection_legs.CONTRAST >= faults.total()


@CONNECTIONS.add(
    "link_connections_failing",
    "connections between the two datacenters fail or are slow",
    symptom=SYMPTOM,
    evidence="test connections to the other datacenter have faults, and those within each cluster have none",
    fix="ask the network team to check the routes, firewalls and NAT gateways between the clusters. "
    "Also check the targets of the load balancer in {destination_dc}",
    severity="suspected",
    rank=Rank.ROOT,
)
def _detect_link(evidence: ExposedEvidence) -> Problems:
    if (fault := _get_fault(evidence, Entry.LINK)) and not _is_packet_loss(fault):
        text = _describe(fault, f"{evidence.path.server.datacenter} from {evidence.path.caller.datacenter}")
        if connection_legs.is_return_faulty(evidence.legs):
            text += "; connections in the other direction have faults too"
        elif not connection_legs.select(evidence.legs, Entry.LINK):
            text += "; they could not bypass the source's gateways, which may be at fault instead"
        yield Problem(text, severity=_get_severity(evidence))


@LINK.include(LOSS)
def _observe_loss(evidence: ExposedEvidence) -> Iterator[Link]:
    if (fault := _get_fault(evidence, Entry.LINK)) and _is_packet_loss(fault):
        yield Link(
            evidence.path.caller.datacenter,
            evidence.path.server.datacenter,
            sent=connection_legs.count_sent(fault.legs),
            lost=connection_legs.count_faults(fault.legs).total(),
            can_explain=_get_severity(evidence) == "suspected",
        )


@LINK.include(LATENCY)
def _observe_latency(evidence: ExposedEvidence) -> Iterator[Link]:
    measured = [each.rtt_s for each in connection_legs.select(evidence.legs, Entry.LINK) if each.rtt_s]
    if measured and not evidence.fault:
        ends = (evidence.path.caller.datacenter, evidence.path.server.datacenter)
        yield Link(*ends, rtt_s=min(measured), can_explain=_get_severity(evidence) == "suspected")


def _is_same_failure(_: ExposedEvidence, _finding: Finding, other: Finding) -> bool:
    return other.code in ("application_refuses", "application_unreachable")


@CONNECTIONS.add(
    "application_connections_failing",
    "some connections to the exposed application fail",
    hop="service",
    symptom="requests take longer, because the proxies must connect again",
    evidence="test connections from the serving proxies to the application's pods have faults",
    fix=f"look for a full listen queue, an overloaded node or a packet filter. Start with the log: {APPLICATION_LOGS}",
    severity="suspected",
    explained_by=_is_same_failure,
)
def _detect_pods(evidence: ExposedEvidence) -> Problems:
    if fault := _get_fault(evidence, Entry.APPLICATION):
        yield _report_pods(evidence, fault, f"the pods of {evidence.path.exposure.service} in {evidence.path.home}", "")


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

STAGE_HOPS: dict[Stage, Hop] = {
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

REQUESTS = Causes[ExposedEvidence]("service")


def _find_failures(evidence: ExposedEvidence) -> Problems:
    outcomes = evidence.outcomes
    if is_lossy(outcomes["failed"], evidence.request_count):
        result = "got no response" if outcomes["unanswered"] == outcomes["failed"] else "failed"
        bad = [
            each
            for each in evidence.recent_requests
            if each.outcome in (recorded_requests.FAILED, recorded_requests.ABANDONED) and not each.is_unusual
        ]
        severity: Severity = "suspected" if evidence.are_callers_failing else "warning"
        if bad or not any(each.is_unusual for each in evidence.recent_requests):  # else a differing pod has caused all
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
    """Return the record's numbers, like the rest of the text. Without a record, return the proxies' outcomes."""
    number = round(add_weights(bad)) if bad else evidence.outcomes["failed"]
    total = round(add_weights(evidence.recent_requests)) if bad else evidence.outcomes["requests"]
    path = evidence.path
    unit = "connections" if path.port.protocol == "tcp" else "requests"
    return f"{number} of the last {total} {unit} from {path.origin} to {path.address}"


def _explain(evidence: ExposedEvidence, text: str, bad: Sequence[RecordedRequest]) -> Problem:
    """Return a problem with the place of the bad requests, and with what they share."""
    traits = shared_traits.find(bad, shared_traits.select_good(evidence.recent_requests))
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
    hop = (
        "destination sidecar"
        if stage == recorded_requests.BETWEEN and not evidence.path.crosses
        else STAGE_HOPS.get(stage)
    )
    if traits and traits[0].value in map(get_name, evidence.application.pods):
        fix = f"repair or delete the pod. First read its log: {APPLICATION_LOGS}"
        return Problem(text, hop=hop, fix=fix, names={"application": traits[0].value}, subject=traits[0].value)
    if is_undelivered:
        return Problem(text, hop=STAGE_HOPS[recorded_requests.SERVING_PROXY], fix=CHECK_NETWORK)
    is_placed = evidence.answer or stage in (recorded_requests.CALLER, recorded_requests.APPLICATION)
    return Problem(text, hop=hop, fix="" if is_placed else FIND_HOP)


def _are_undelivered(evidence: ExposedEvidence, bad: Sequence[RecordedRequest]) -> bool:
    """Return whether requests waited because pods didn't confirm them. A kernel confirms even if its program hangs."""
    pages = evidence.destination.pages.values()
    stalled = sum(page["undelivered"].get(evidence.path.key, 0) for page in pages)
    waited = sum(each.outcome != recorded_requests.FAILED for each in bad)
    return waited >= MIN_STAGE_SHARE * len(bad) and stalled >= MIN_UNDELIVERED * add_weights(bad)


def _find_stage(bad: Sequence[RecordedRequest]) -> Stage:
    stages = Counter(each.stage for each in bad)
    return next((stage for stage, number in stages.items() if number >= MIN_STAGE_SHARE * len(bad)), "")


def _is_explained(evidence: ExposedEvidence, finding: Finding, other: Finding) -> bool:
    is_located = other.code in {each.code for each in (*CONNECTIONS, *LINK)}
    if is_located and finding.hop == "service" and _is_in_application(evidence):  # these are two faults
        return other.hop in ("destination sidecar", "service")
    return is_located or is_fault(evidence, finding, other)


def _is_in_application(evidence: ExposedEvidence) -> bool:
    return (
        _find_stage([each for each in evidence.recent_requests if each.outcome == recorded_requests.FAILED])
        == recorded_requests.APPLICATION
    )


@REQUESTS.add(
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


@REQUESTS.add(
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


@REQUESTS.add(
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


@REQUESTS.add(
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
        callers = format_names([names.get(address, address) for address, _ in stalls.most_common()], MAX_NAMED)
        yield Problem(
            f"{stalls.total()} recent connections to {evidence.path.address} stalled between the proxies and {callers}"
        )
