"""Evaluate a cause on a path between two sidecars, and complete the commands in its fix."""

from __future__ import annotations

import shlex

from meshkit.base.kubernetes import kubectl
from meshkit.base.model.problems import Hop, Problem
from meshkit.base.process import hints
from meshkit.diagnosis.trace.cause import AT_DESTINATION, SERVER_LOGS, Cause, Finding, fill_placeholders
from meshkit.diagnosis.trace.mesh.evidence import Evidence, PathEnd


def evaluate(evidence: Evidence, cause: Cause[Evidence]) -> tuple[Finding, ...]:
    """Return a finding for each place where the evidence shows the cause."""
    return tuple(_create_finding(evidence, cause, detection) for detection in cause.detect(evidence))


def is_at_source(evidence: Evidence, datacenter: str, hop: Hop) -> bool:
    """Return whether a hop in a datacenter belongs to the source's end of the path."""
    return datacenter == evidence.route.source.datacenter and hop not in AT_DESTINATION


def _create_finding(evidence: Evidence, cause: Cause[Evidence], detection: Problem) -> Finding:
    datacenter = detection.datacenter or evidence.route.destination.datacenter
    hop = detection.hop or cause.hop
    severity = detection.severity or cause.severity
    fix = fill_placeholders(detection.fix or cause.fix, _get_names(evidence, datacenter, hop) | dict(detection.names))
    return Finding(
        code=cause.code,
        hop=hop,
        datacenter=datacenter,
        fact=cause.fact,
        text=detection.text,
        fix=hints.complete(fix),
        severity=severity,
    )


def _get_names(evidence: Evidence, datacenter: str, hop: Hop) -> dict[str, str]:
    route = evidence.route
    is_source = is_at_source(evidence, datacenter, hop)
    side, service = (evidence.source, route.source) if is_source else (evidence.destination, route.destination)
    return {
        "consul": f"meshkit consul --datacenter {side.datacenter} --",
        "kubectl": kubectl(side.context, side.namespace),
        "kubectl_all": kubectl(side.context),
        "server_logs": f"{kubectl(side.context, side.namespace)} {SERVER_LOGS}",
        "source": route.source.service,
        "destination": route.destination.service,
        "source_dc": route.source.datacenter,
        "destination_dc": route.destination.datacenter,
        "datacenter": datacenter,
    } | _get_pod_commands(side, hop, service.service)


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
