"""Join the trace from a workload to an imported Service with the trace of the Service's exposure.

The first trace sends the application's own request, but takes the proxies for the destination. The second one sees
the hops behind the proxies.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace

from meshkit.base.model.problems import Hop
from meshkit.diagnosis.trace.engine.cause import Finding, find_family
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis, HopResult, PathService
from meshkit.diagnosis.trace.exposed.causes.import_causes import ACCESS, CONTINUES, EGRESS_DENIED, NOT_EXPOSED
from meshkit.diagnosis.trace.exposed.exposed_findings import EXPOSED_PATH
from meshkit.diagnosis.trace.plain.plain_diagnosis import PLAIN_PATH
from meshkit.services.expose.pod.proxy_names import PROXY

BEFORE: frozenset[Hop] = frozenset({"source pod", "dns", "egress policy", "network", "load balancer", "ingress policy"})
"""The hops of the first trace that the trace of the exposure doesn't pass."""
REPLACED: frozenset[Hop] = frozenset({"network", "service", "destination pod"})
"""The hops of the first trace that the exposure's lookup and source sidecar stand for."""
DELAYS = frozenset({"network_slow", "packet_loss", "envoy_slow", "requests_slow"})
"""The causes behind the proxies that the first trace takes for a slow application."""


@dataclass(frozen=True)
class Handover:
    """An imported Service, the places that serve it, and the fix for problems that arise there."""

    service: PathService
    servers: str
    fix: str
    admission: str = ""
    """The fix that admits the source's namespace, if it calls the Service directly and isn't admitted."""

    def __str__(self) -> str:
        return f"Service {self.service.namespace}/{self.service.name} is imported from {self.servers}"

    def is_misled(self, finding: Finding) -> bool:
        """Return whether a finding about the application points to the proxies or their Service."""
        return finding.hop == "application" and bool(finding.subject)

    def redirect(self, finding: Finding) -> Finding:
        """Return a finding whose fix leads to the real application, or to the exposure."""
        if finding.hop == "ingress policy" and finding.severity != "note" and self.admission:
            return replace(finding, fix=self.admission)
        return replace(finding, text=f"{finding.text}; {self}", fix=self.fix) if self.is_misled(finding) else finding


def join(near: Diagnosis, far: Diagnosis, handover: Handover) -> Diagnosis:
    """Return one diagnosis with the hops of both traces."""
    is_far = _is_explained_by_exposure(near, far)
    if is_far:
        has_answer = near.verdict == "healthy" and near.tested == "application"
        verdict = (
            "degraded" if has_answer and far.verdict == "broken" and not _has_failing_callers(far) else far.verdict
        )
        own = [each for each in _list_findings(near) if each.hop in BEFORE and each.severity != "suspected"]
        if far.verdict == "degraded":  # then the first trace has reached the application too
            own += [handover.redirect(each) for each in _list_findings(near) if each.hop == "application"]
        own = [each for each in own if not _is_repeated(each, far)]
        chosen = replace(far, verdict=verdict, other_findings=(*far.other_findings, *own))
        chosen = replace(chosen, tested="application") if has_answer else chosen
    else:
        behind = (each for each in _list_findings(far) if not _is_repeated(each, near))
        others = (*map(handover.redirect, near.other_findings), *behind)
        chosen = replace(near, cause=handover.redirect(near.cause) if near.cause else None, other_findings=others)
    return replace(
        chosen,
        route=near.route,
        hops=tuple(_join_hops(near, far, is_far=is_far)),
        observations=(*near.observations, str(handover), *far.observations),
        unavailable=(*near.unavailable, *far.unavailable),
        recent_changes=(*far.recent_changes, *near.recent_changes),
        recent_outages=far.recent_outages or near.recent_outages,
        limit=chosen.limit or (far.limit if chosen.verdict == "healthy" else ""),
        took_s=near.took_s + far.took_s,
        tag=near.tag,
        via=near.via,
        watch=near.watch,
        log_lines=() if near.log_pod.startswith(PROXY) else near.log_lines,
        log_pod=near.log_pod,
        services=near.services,
    )


def stop_at_import(near: Diagnosis, handover: Handover, reason: str) -> Diagnosis:
    """Return the first trace for a user who can't trace the exposure."""
    cause = next(each for each in ACCESS if each.code == CONTINUES)
    note = Finding(
        code=cause.code,
        hop="application",
        datacenter=handover.service.context,
        fact=cause.fact,
        text=f"{handover}, and the path continues there",
        fix=handover.fix,
        severity="note",
    )
    marked = replace(
        near,
        hops=tuple(_mark_proxies(each, handover) for each in near.hops),
        other_findings=tuple(map(handover.redirect, near.other_findings)),
        unavailable=(*near.unavailable, (f"the path to {handover.servers}", reason)),
    )
    if near.cause and handover.is_misled(near.cause):
        found = replace(note, text=f"{near.cause.text}; {note.text}", severity=near.cause.severity)
        return replace(marked, cause=found, log_lines=(), tested="connection")
    return replace(marked, other_findings=(*marked.other_findings, note))


def replace_cause(near: Diagnosis, cause: Finding) -> Diagnosis:
    """Return a failed trace with the reason why its name or port isn't imported. Later hops can't add to that."""
    first = HopResult(cause.hop, "broken", took_s=None, detail=cause.text)
    hops = (replace(each, verdict="unknown") if each.verdict == "broken" else each for each in near.hops)
    return replace(
        near,
        verdict="broken",
        hops=tuple(PLAIN_PATH.mark_hops(hops, first)),
        first_broken=cause.hop,
        cause=cause,
        other_findings=tuple(each for each in near.other_findings if each.hop == "source pod"),
        candidates=(),
    )


def _has_failing_callers(far: Diagnosis) -> bool:
    """Return whether real requests fail. A blocked egress is a prediction, which the workload's request refutes."""
    return far.has_failing_callers or any(
        EXPOSED_PATH.breaks_callers(each) for each in _list_findings(far) if each.code != EGRESS_DENIED
    )


def _is_repeated(finding: Finding, other: Diagnosis) -> bool:
    """Return whether the other trace has found the same fault, or its cause."""
    codes = {each.code for each in _list_findings(other)}
    if finding.hop == "ingress policy":
        return NOT_EXPOSED in codes
    if finding.code == "response_slow" and codes & DELAYS:
        return True
    is_same_place = finding.hop == "application" or finding.code == EGRESS_DENIED
    family = find_family(finding.code)
    return is_same_place and bool(family) and family in map(find_family, codes)


def _mark_proxies(result: HopResult, handover: Handover) -> HopResult:
    if result.hop != "destination pod":
        return result
    return replace(result, detail=f"meshkit's proxies, which forward to {handover.servers}: {result.detail}")


def _list_findings(diagnosis: Diagnosis) -> list[Finding]:
    return [each for each in (diagnosis.cause, *diagnosis.other_findings) if each]


def _is_explained_by_exposure(near: Diagnosis, far: Diagnosis) -> bool:
    """Return whether the exposure's verdict and cause count for the whole path."""
    if near.verdict == "broken" and far.cause and far.cause.code == NOT_EXPOSED:
        return True  # the first trace would advise to open a port of the proxies, which can get another owner
    if far.verdict == "broken":
        is_blocked = near.cause and near.cause.hop in BEFORE and near.cause.severity == "error"
        is_unresolved = near.first_broken == "dns" and far.cause and far.cause.code == "import_missing"
        return bool(is_unresolved) or not is_blocked
    if far.verdict == "unknown":  # the proxies accept connections even if nothing behind them works
        return near.verdict == "healthy" and near.tested != "application"
    is_behind = near.verdict == "degraded" and near.first_broken not in BEFORE
    return far.verdict == "degraded" and (near.verdict == "healthy" or is_behind)


def _join_hops(near: Diagnosis, far: Diagnosis, *, is_far: bool) -> Iterator[HopResult]:
    blamed = None if is_far else near.first_broken
    for result in near.hops:
        if result.hop != "application" and (result.hop not in REPLACED or result.hop == blamed):
            yield (
                replace(result, verdict="unknown") if is_far and result.verdict in ("broken", "not reached") else result
            )
    is_cut = near.verdict == "broken" and blamed not in (None, "application")
    yield from (replace(each, verdict="not reached", took_s=None) if is_cut else each for each in far.hops)
    if not is_far:
        yield from (each for each in near.hops if each.hop == "application")
