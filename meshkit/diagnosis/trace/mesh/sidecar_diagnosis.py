"""Find the first broken hop of a path between two sidecars, and the cause that explains it.

``MESH_PATH`` places each problem at one end of the path, and has the commands for its fix. The tagged request then
decides how much a finding counts. A suspected cause explains a failure only if no cause with severity "error" was
found. If no cause explains the failure, the verdict is "unknown", and the Envoys' counters give the hop.

One request passes only one replica of each hop, so a hop with untested replicas doesn't count as passed.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from dataclasses import replace
from functools import partial

from meshkit.base.kubernetes import kubectl
from meshkit.base.model.problems import BREAKING, MOST_SEVERE_FIRST, Hop, Problem, Severity
from meshkit.base.protocols.protocol_catalog import TITLES
from meshkit.diagnosis.trace.common.pod_history import describe_restarts
from meshkit.diagnosis.trace.common.shared_evidence import describe_errors
from meshkit.diagnosis.trace.engine.cause import AT_DESTINATION, SERVER_LOGS, Finding
from meshkit.diagnosis.trace.engine.hops import GATEWAY_HOPS, PATH, order
from meshkit.diagnosis.trace.engine.path_kind import Location, PathKind
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis, HopResult, Tested, Verdict
from meshkit.diagnosis.trace.mesh import measurement_keys, request_progress, sidecar_evidence
from meshkit.diagnosis.trace.mesh.causes import MESH_CAUSES, sidecar_service_causes
from meshkit.diagnosis.trace.mesh.sidecar_evidence import Evidence, PathEnd, list_path_envoys


def is_at_source(evidence: Evidence, datacenter: str, hop: Hop) -> bool:
    """Return whether a hop in a datacenter belongs to the source's end of the path."""
    return datacenter == evidence.route.source.datacenter and hop not in AT_DESTINATION


def _locate(evidence: Evidence, hop: Hop, problem: Problem) -> Location:
    route = evidence.route
    datacenter = problem.datacenter or route.destination.datacenter
    is_source = is_at_source(evidence, datacenter, hop)
    side, service = (evidence.source, route.source) if is_source else (evidence.destination, route.destination)
    names = {
        "consul": f"meshkit consul --datacenter {side.datacenter} --",
        "kubectl": kubectl(side.context, side.namespace),
        "kubectl_all": kubectl(side.context),
        "server_logs": f"{kubectl(side.context, side.namespace)} {SERVER_LOGS}",
        "source": route.source.service,
        "destination": route.destination.service,
        "source_dc": route.source.datacenter,
        "destination_dc": route.destination.datacenter,
        "datacenter": datacenter,
    }
    return Location(datacenter, names | _get_pod_commands(side, hop, service.service))


def _get_pod_commands(side: PathEnd, hop: Hop, service: str) -> dict[str, str]:
    """Return commands for the hop's pod, or a command that finds the pod."""
    if hop in ("source gateway", "destination gateway"):
        command = kubectl(side.context, side.namespace)
        pods = "pods -l component=mesh-gateway"
        pod = "-l component=mesh-gateway"
    elif side.pod:
        command = kubectl(side.context, side.pod.namespace)
        pods = f"pod {side.pod.name}"
        pod = side.pod.name
    else:
        search = f"{kubectl(side.context)} get pods -A | grep {shlex.quote(service)}"
        return dict.fromkeys(("describe_pod", "pod_logs"), search)
    return {
        "describe_pod": f"{command} describe {pods}",
        "pod_logs": f"{command} logs {pod} --all-containers --tail 50",
    }


MESH_PATH = PathKind(PATH, MESH_CAUSES, _locate)


def diagnose(evidence: Evidence) -> Diagnosis:
    """Evaluate all causes and return the diagnosis."""
    cause, others = MESH_PATH.select(evidence, MESH_PATH.find(evidence), partial(_weigh, evidence))
    verdict = _get_verdict(evidence, cause)
    first = _find_first_broken(evidence, verdict, cause)
    if evidence.succeeded:
        others = [replace(each, severity="warning") if each.severity == "error" else each for each in others]
    return Diagnosis(
        route=str(evidence.route),
        verdict=verdict,
        hops=tuple(_get_hops(evidence, verdict, first, cause)),
        first_broken=first,
        cause=cause,
        other_findings=tuple(sorted(others, key=lambda finding: MOST_SEVERE_FIRST.index(finding.severity))),
        observations=tuple(_list_observations(evidence)),
        unavailable=describe_errors(evidence.unavailable),
        took_s=evidence.took_s,
        tag=evidence.request.tag if evidence.request else "",
        tested=_get_tested(evidence),
        recent_changes=describe_restarts(sidecar_service_causes.list_path_restarts(evidence)),
        limit=_describe_limit(evidence, verdict),
    )


def _describe_limit(evidence: Evidence, verdict: Verdict) -> str:
    if verdict == "unknown" and evidence.source.sidecar is None and evidence.is_refused_by_envoy:
        return "an Envoy responded, maybe in place of the service, and the source's sidecar could not be read"
    if verdict != "healthy":
        return ""
    chain = evidence.source.chain
    can_respond = not chain or chain.protocol != "tcp"
    if evidence.request and evidence.request.status and can_respond and evidence.destination.sidecar is None:
        return "the destination's sidecar could not be read, so it may have responded in place of the service"
    for hop in reversed(_list_hops(evidence)):
        if gap := describe_gap(evidence, hop):
            return f"the request works, but hop {hop} was only partly tested ({gap})"
    return ""


def _get_tested(evidence: Evidence) -> Tested:
    """Return how far the request went. Without a response, only the connection to the sidecar is certain."""
    request = evidence.request
    if request is None:
        return "nothing"
    if request.ended != "answered" or evidence.is_answered_by_other:
        return "connection"
    if request.denied or evidence.is_refused_by_envoy or sidecar_evidence.find_responder(evidence):
        return "proxy"
    return "application"


def _weigh(evidence: Evidence, finding: Finding) -> Severity | None:
    """Return how much a finding counts. A request that succeeds refutes suspicions, and errors then only degrade."""
    if evidence.succeeded:
        return "warning" if finding.severity in ("error", "warning") else None
    if finding.severity == "warning" and (evidence.request is None or _can_explain(evidence, finding)):
        return "warning"
    return finding.severity if finding.severity in BREAKING else None


def _can_explain(evidence: Evidence, finding: Finding) -> bool:
    """Return whether a warning's hop comes after the last hop that the request reached.

    The last hop itself counts only if the response can be lost there.
    """
    reached = request_progress.find_last_hop(evidence)
    is_beyond = finding.hop in PATH and order(finding.hop) > order(reached)
    return is_beyond or (finding.hop == reached and reached in ("network", "service"))


def _get_verdict(evidence: Evidence, cause: Finding | None) -> Verdict:
    if evidence.succeeded:
        return "degraded" if cause else "healthy"
    if cause is None or (evidence.request is None and cause.severity == "warning"):
        return "unknown"
    return "broken"


def _find_first_broken(evidence: Evidence, verdict: Verdict, cause: Finding | None) -> Hop | None:
    if verdict == "healthy":
        return None
    if cause is not None:
        return cause.hop
    if evidence.request is None or evidence.is_refused_by_envoy or not request_progress.is_conclusive(evidence):
        return None  # an Envoy's own response doesn't show which Envoy it was
    reached = request_progress.find_last_hop(evidence)
    is_unread = reached == "lookup" and evidence.source.sidecar is None
    later = (hop for hop in _list_hops(evidence) if order(hop) > order(reached))
    return None if is_unread else next(later, reached)


def _list_hops(evidence: Evidence) -> list[Hop]:
    return [hop for hop in PATH if evidence.route.crosses or hop not in GATEWAY_HOPS]


def _get_hops(evidence: Evidence, verdict: Verdict, first: Hop | None, cause: Finding | None) -> Iterator[HopResult]:
    results = [_measure(evidence, hop) for hop in _list_hops(evidence)]
    if not evidence.succeeded and first not in PATH:
        results = [replace(each, verdict="unknown", took_s=None) for each in results]
    marked = None
    if first:
        detail = cause.text if cause else f"the request stopped here; {_describe(evidence, first)}"
        is_degraded = verdict == "degraded"
        took_s = _get_time(evidence, first) if is_degraded else None
        marked = HopResult(first, "degraded" if is_degraded else "broken", took_s, detail)
    return MESH_PATH.mark_hops(results, marked)


def _measure(evidence: Evidence, hop: Hop) -> HopResult:
    detail = _describe(evidence, hop)
    if order(hop) > order("source sidecar") and request_progress.find_used_target(evidence):
        detail = "a failover target received the request" if hop == "service" else detail
        return HopResult(hop, "not reached", took_s=None, detail=detail)
    if _is_envoy(hop) and all(at != hop for _, _, at in list_path_envoys(evidence)):
        if not (observed := _describe_unread(evidence, hop)):
            return HopResult(hop, "unknown", took_s=None, detail=detail)
        detail = observed
    if gap := describe_gap(evidence, hop):
        return HopResult(hop, "unknown", _get_time(evidence, hop), f"{detail}; {gap}")
    return HopResult(hop, "passes", _get_time(evidence, hop), detail)


def _is_envoy(hop: Hop) -> bool:
    return "sidecar" in hop or "gateway" in hop


def _describe_unread(evidence: Evidence, hop: Hop) -> str:
    """Return what shows that an Envoy works although its state is unavailable, or an empty string."""
    if evidence.succeeded or order(request_progress.find_last_hop(evidence)) > order(hop):
        return "forwarded the request"
    return "" if _get_time(evidence, hop) is None else "accepted a test connection"


def _get_time(evidence: Evidence, hop: Hop) -> float | None:
    if hop == "service":
        request = evidence.request
        return request.took_s if request and request.ended == "answered" else None
    name = {
        "source gateway": measurement_keys.SOURCE_GATEWAY,
        "network": measurement_keys.FORWARD,
        "destination gateway": measurement_keys.AT_OWN_GATEWAY,
        "destination sidecar": measurement_keys.AT_SIDECAR,
    }.get(hop, "")
    found = evidence.measurements.get(name)
    if found is None or not found.ok:
        return None
    return found.rtt_s if hop in ("source gateway", "network") else found.total_s


def _describe(evidence: Evidence, hop: Hop) -> str:
    if _is_envoy(hop):
        proxy = next((proxy for proxy, _, at in list_path_envoys(evidence) if at == hop), None)
        if proxy is None:
            return "can't read the Envoy's admin interface"
        flags = f", response flags {', '.join(proxy.flags)}" if proxy.flags else ""
        return f"{proxy.id} in pod {proxy.pod}{flags}"
    if hop == "network":
        found = evidence.measurements.get(measurement_keys.FORWARD)
        return f"{found.sent - found.failed} of {found.sent} connections succeeded" if found else "not measured"
    if hop == "lookup":
        chain = evidence.source.chain
        shown = ", ".join(f"{target.service} in {target.datacenter}" for target in chain.targets) if chain else ""
        return f"resolves to {shown}" if shown else "unknown"
    return _describe_response(evidence)


def _describe_response(evidence: Evidence) -> str:
    request = evidence.request
    if request and (answering := sidecar_evidence.find_responder(evidence)):
        return f"no response; the {answering} returned HTTP status {request.status}"
    if request and request.protocol:
        return f"the server speaks {TITLES[request.protocol]}"
    if request and request.ended == "answered":
        return f"HTTP status {request.status}" if request.status else "response is not HTTP"
    return "no response"


def _list_observations(evidence: Evidence) -> Iterator[str]:
    request = evidence.request
    if request:
        ended = f"{request.ended} {request.status or ''}".strip()
        yield f"request {request.tag} from the source's pod: {ended} after {request.took_s:.2f} s"
    for name in measurement_keys.ORDER:
        if name in evidence.measurements:
            yield f"{name}: {_summarize(evidence, name)}"
    for side in evidence.sides:
        if side.consul:
            yield f"{side.datacenter}: read the Consul catalog, config entries, gateways, WAN members and CA roots"
    names = [proxy.id for side in evidence.sides for proxy in (side.sidecar, side.gateway) if proxy]
    if names:
        yield f"read Envoy counters before and after the request: {', '.join(names)}"


def _summarize(evidence: Evidence, name: str) -> str:
    found = evidence.measurements[name]
    if name in (measurement_keys.ROUTERS, measurement_keys.MTU) and found.answers:
        return "; ".join(found.answers)
    time_s = found.total_s if found.rtt_s is None or name in measurement_keys.HANDSHAKES else found.rtt_s
    took = f", {1000 * time_s:.1f} ms" if time_s is not None else ""
    return f"{found.reason}{took}" + (f" ({found.sent - found.failed} of {found.sent})" if found.sent > 1 else "")


def describe_gap(evidence: Evidence, hop: Hop) -> str:
    """Return why a partial fault of a hop may be unnoticed, or an empty string."""
    if hop == "network":
        found = evidence.measurements.get(measurement_keys.FORWARD)
        return "" if found and not found.failed else "packet loss is not ruled out"
    side = evidence.source if hop in ("source sidecar", "source gateway") else evidence.destination
    replicas = 1 if hop == "lookup" else _count_instances(side)
    passed = 1  # the replica that got the request
    if hop in ("source gateway", "destination gateway"):
        prefix = measurement_keys.SOURCE_POD if hop == "source gateway" else measurement_keys.DESTINATION_POD
        replicas = sum(pod.ready for pod in side.gateway_pods)
        passed = max(passed, _count_passed(evidence, prefix))
    elif hop == "destination sidecar":
        passed += _count_passed(evidence, measurement_keys.OTHER_INSTANCE)
    return f"verified only {passed} of {replicas} replicas" if passed < replicas else ""


def _count_instances(side: PathEnd) -> int:
    sidecars = (side.consul.sidecars if side.consul else ()) or ()
    return len({(each.address, each.port) for each in sidecars if not each.critical})


def _count_passed(evidence: Evidence, prefix: str) -> int:
    return sum(found.ok for name, found in evidence.measurements.items() if name.startswith(prefix))
