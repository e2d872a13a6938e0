"""Define the path between two sidecars, and the commands in the fixes of its causes."""

from __future__ import annotations

import shlex

from meshkit.base.kubernetes import kubectl
from meshkit.base.model.problems import Hop, Problem
from meshkit.diagnosis.trace.engine.cause import AT_DESTINATION, SERVER_LOGS
from meshkit.diagnosis.trace.engine.hops import PATH
from meshkit.diagnosis.trace.engine.path_kind import Location, PathKind
from meshkit.diagnosis.trace.mesh.causes import MESH_CAUSES
from meshkit.diagnosis.trace.mesh.evidence import Evidence, PathEnd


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
