"""Detect slow phases, recent restarts and conflicting exports. Only traces collect this evidence, and checks don't."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from meshkit.base.model.problems import Hop, Problem, Problems
from meshkit.base.model.thresholds import SLOW_STEP_S
from meshkit.diagnosis.trace.common.evidence import list_manifests
from meshkit.diagnosis.trace.common.path_restarts import MEMORY_KILL, PathRestart
from meshkit.diagnosis.trace.common.pod_history import list_restarts
from meshkit.diagnosis.trace.engine.cause import Causes, Finding
from meshkit.diagnosis.trace.engine.hops import GATEWAY_HOPS
from meshkit.diagnosis.trace.exposed.causes.proxies import APPLICATION_LOGS
from meshkit.diagnosis.trace.exposed.evidence import ExposedEvidence

SLOW = "exposure_slow"
OOM_KILL = "exposure_oom_kill"
RAISE_LIMIT = "raise the container's memory limit. Show the proxies' settings: meshkit expose proxies"
CAUSES = Causes[ExposedEvidence]("service")


def _is_elsewhere(_: ExposedEvidence, delay: Finding, other: Finding) -> bool:
    """Return whether another hop explains a delay that would otherwise be blamed on the proxies."""
    is_slow_hop = other.code == "requests_slow" or (other.hop in GATEWAY_HOPS and other.code != OOM_KILL)
    return delay.hop == "destination sidecar" and is_slow_hop


@CAUSES.add(
    SLOW,
    "a phase of the requests to an exposed Service is slow",
    symptom="requests succeed, but take over a second",
    evidence="two requests in a row are slow; the trace times the lookup, the connection and the application",
    fix=f"find the slow step within the application. Start with its log: {APPLICATION_LOGS}",
    severity="warning",
    explained_by=_is_elsewhere,
)
def _detect_slow_phase(evidence: ExposedEvidence) -> Problems:
    answer = evidence.repeated or evidence.answer
    if not answer or not evidence.succeeded:
        return
    slow = evidence.slow_directly
    if slow:
        text = f"the application took {max(slow.values()):.1f} s to answer the proxy in {evidence.path.server}"
        fix = "find the slow step in the application's log on its host" if evidence.path.host else ""
        yield Problem(text + evidence.describe_affected(slow, evidence.direct), fix=fix)
    if not evidence.is_slow:
        return
    unit = "test connection" if evidence.path.port.protocol == "tcp" else "request"
    total = f"the {unit} took {answer['seconds']:.1f} s"
    if answer.get("lookup_s", 0) > SLOW_STEP_S:
        fix = "repair the cluster's DNS: {kubectl_all} -n kube-system describe pods -l k8s-app=kube-dns"
        yield Problem(f"{total}, of which the DNS lookup took {answer['lookup_s']:.1f} s", hop="lookup", fix=fix)
    elif answer.get("connect_s", 0) > SLOW_STEP_S:
        text = f"{total}, of which the connection to the proxy took {answer['connect_s']:.1f} s"
        yield Problem(
            text, hop="source sidecar", fix="find out why the network between the cluster's nodes loses packets"
        )
    elif all(each["error"] for each in evidence.direct.values()):
        yield Problem(f"{total}, although a round trip between the proxies takes {evidence.rtt_s:.2f} s")
    elif not slow:
        text = f"{total}, but the application answers the proxy in {evidence.path.server} quickly"
        fix = "give the proxies more CPU. Show their settings: meshkit expose proxies {place}"
        yield Problem(text, hop="destination sidecar", names={"place": str(evidence.path.server)}, fix=fix)


@CAUSES.add(
    "export_conflict",
    "the clusters' exports of a Service differ",
    symptom="the oldest export's values apply, so a cluster may get no calls, or can't stand in for another",
    evidence="the controllers report the condition Conflict",
    fix="make the Service and its export equal in all clusters. Show one side: "
    "{kubectl} describe service,serviceexport {service}",
    severity="warning",
)
def _detect_conflict(evidence: ExposedEvidence) -> Problems:
    for text in evidence.path.conflicts:
        yield Problem(f"ServiceExport {evidence.path.exposure.full_name} has a conflict: {text}")


def list_path_restarts(evidence: ExposedEvidence) -> Iterator[PathRestart]:
    """Yield the recent restarts of the proxies, the gateways and the application."""
    groups = [(side, hop, list_manifests(side.pods)) for side, hop in evidence.sides]
    groups.append((evidence.destination, "service", list(evidence.application.pods)))
    gateways: tuple[Hop, Hop] = ("source gateway", "destination gateway")
    for side, hop in zip((evidence.source, evidence.destination), gateways, strict=True):
        groups.append((side, hop, list(evidence.gateway_pods.get(side.place.datacenter, ()))))
    for side, hop, pods in groups:
        if side.now is None:
            continue
        fix = f"{RAISE_LIMIT} {side.place}" if hop in ("source sidecar", "destination sidecar") else ""
        for pod in pods:
            for restart in list_restarts(pod, side.now):
                yield PathRestart(restart, hop, side.place.datacenter, context=side.context, memory_fix=fix)


@CAUSES.include(MEMORY_KILL, code=OOM_KILL)
def _observe_restarts(evidence: ExposedEvidence) -> Iterator[Iterable[PathRestart]]:
    if evidence.succeeded:
        yield list_path_restarts(evidence)
