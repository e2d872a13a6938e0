"""Report the proxy, gateway, link, load balancer or pod at which the proxies' test connections fail."""

from __future__ import annotations

from collections.abc import Iterator

from meshkit.base.kubernetes import get_name, get_value
from meshkit.base.model.problems import Hop, Problem, Problems, Severity
from meshkit.base.model.thresholds import is_breaking, is_lossy
from meshkit.diagnosis.trace.common.evidence import list_manifests
from meshkit.diagnosis.trace.common.network import LATENCY, LOSS, Link
from meshkit.diagnosis.trace.engine.cause import Causes, Finding, Rank
from meshkit.diagnosis.trace.exposed import legs
from meshkit.diagnosis.trace.exposed.causes.proxies import APPLICATION_LOGS
from meshkit.diagnosis.trace.exposed.evidence import ExposedEvidence
from meshkit.diagnosis.trace.exposed.legs import Entry, Fault
from meshkit.services.expose.pod.hop_series import REFUSED, RESENT, RESET

HOPS: dict[Entry, Hop] = {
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

CAUSES = Causes[ExposedEvidence]("network")
SHARED_CAUSES = Causes[ExposedEvidence]("network")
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
    outcomes = (page.get("outcomes", {}).get(evidence.path.key) for page in source.serving.values())
    return bool(source.withdrawn) and any(is_lossy(each["failed"], each["requests"]) for each in outcomes if each)


def _get_fault(evidence: ExposedEvidence, *entries: Entry) -> Fault | None:
    return evidence.fault if evidence.fault and evidence.fault.entry in entries else None


def _get_severity(evidence: ExposedEvidence) -> Severity:
    """Return how much callers suffer. Proxies retry other connections, but don't notice those that never arrive."""
    entrances = legs.select(evidence.legs, Entry.CALLING_PROXY)
    if evidence.answer:  # a trace also tests the proxies that get no new calls
        entrances = [each for each in entrances if {each.origin, each.target} <= set(evidence.source.ready)]
    has_failed = bool(evidence.answer) and not evidence.succeeded
    is_closed = is_breaking(sum(each.failed for each in entrances), legs.count_sent(entrances))
    return (
        "suspected" if is_closed or evidence.are_callers_failing or has_failed or evidence.is_unanswered else "warning"
    )


def _describe(fault: Fault, place: str) -> str:
    (most, number), *others = legs.count_faults(fault.legs).most_common()
    direction = "from" if fault.is_outgoing else "to"
    text = f"{number} of {legs.count_sent(fault.legs)} test connections {direction} {place} {most}"
    text += "".join(f", and {count} {name}" for name, count in others)
    if fault.spared:
        bad = legs.count_faults(fault.spared).total()
        text += f"; the other replicas had {bad} such faults in {legs.count_sent(fault.spared)}"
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
        hop=HOPS[fault.entry],
        names={"pod": first, "application": first} if first else {},
        severity=_get_severity(evidence),
        fix=fix_for_one if first else "",
    )


def _has_known_reason(_: ExposedEvidence, finding: Finding, other: Finding) -> bool:
    return other.code in ("proxies_memory_limit", "proxies_connection_limit") and other.hop == finding.hop


@CAUSES.add(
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


@CAUSES.add(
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


@CAUSES.add(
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
    faults = legs.count_faults(fault.legs)
    is_rejecting = faults[REFUSED] + faults[RESET] > faults[RESENT]
    return not is_rejecting and faults[RESENT] * legs.CONTRAST >= faults.total()


@CAUSES.add(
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
        if legs.is_return_faulty(evidence.legs):
            text += "; connections in the other direction have faults too"
        elif not legs.select(evidence.legs, Entry.LINK):
            text += "; they could not bypass the source's gateways, which may be at fault instead"
        yield Problem(text, severity=_get_severity(evidence))


@SHARED_CAUSES.include(LOSS)
def _observe_loss(evidence: ExposedEvidence) -> Iterator[Link]:
    if (fault := _get_fault(evidence, Entry.LINK)) and _is_packet_loss(fault):
        yield Link(
            evidence.path.caller.datacenter,
            evidence.path.server.datacenter,
            sent=legs.count_sent(fault.legs),
            lost=legs.count_faults(fault.legs).total(),
            can_explain=_get_severity(evidence) == "suspected",
        )


@SHARED_CAUSES.include(LATENCY)
def _observe_latency(evidence: ExposedEvidence) -> Iterator[Link]:
    measured = [each.rtt_s for each in legs.select(evidence.legs, Entry.LINK) if each.rtt_s]
    if measured and not evidence.fault:
        ends = (evidence.path.caller.datacenter, evidence.path.server.datacenter)
        yield Link(*ends, rtt_s=min(measured), can_explain=_get_severity(evidence) == "suspected")


def _is_same_failure(_: ExposedEvidence, _finding: Finding, other: Finding) -> bool:
    return other.code in ("application_refuses", "application_unreachable")


@CAUSES.add(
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
