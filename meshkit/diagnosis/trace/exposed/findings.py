"""Define the path to an exposed port, and the commands in the fixes of its causes."""

from __future__ import annotations

import shlex

from meshkit.base.kubernetes import get_name, kubectl
from meshkit.base.model.problems import Hop, Problem
from meshkit.diagnosis.trace.engine.cause import AT_DESTINATION, Finding
from meshkit.diagnosis.trace.engine.hops import GATEWAY_HOPS, PATH
from meshkit.diagnosis.trace.engine.path_kind import Location, PathKind
from meshkit.diagnosis.trace.exposed.causes import EXPOSURE_CAUSES, federation, replicas
from meshkit.diagnosis.trace.exposed.causes.proxies import NAMESPACE_DELETED
from meshkit.diagnosis.trace.exposed.evidence import ExposedEvidence, Proxies
from meshkit.services.expose.planning.site_configs import get_identity


def _find_side(evidence: ExposedEvidence, hop: Hop, problem: Problem) -> Proxies:
    if problem.datacenter and evidence.path.crosses:
        is_destination = problem.datacenter == evidence.path.server.datacenter
    else:
        is_destination = hop in AT_DESTINATION
    return evidence.destination if is_destination else evidence.source


def _get_namespace(evidence: ExposedEvidence, hop: Hop, side: Proxies) -> str:
    gateways = evidence.gateway_pods.get(side.place.datacenter)
    if hop in GATEWAY_HOPS and gateways:
        return str(gateways[0]["metadata"]["namespace"])
    return evidence.path.exposure.namespace if hop == "service" else side.place.namespace


def _locate(evidence: ExposedEvidence, hop: Hop, problem: Problem) -> Location:
    path = evidence.path
    exposure = path.exposure
    side = _find_side(evidence, hop, problem)
    services = " ".join(f"{place}/{exposure.service}" for place in exposure.servers)
    expose = f"meshkit expose create {services} --as {exposure.hostname}"
    is_managed = exposure.release or exposure.is_shared  # expose refuses these
    names = {
        "kubectl": kubectl(side.context, _get_namespace(evidence, hop, side)),
        "kubectl_all": kubectl(side.context),
        "kubectl_origin": kubectl(evidence.source.context, path.origin.namespace),
        "expose": expose,
        "restore": "meshkit federate" if is_managed else expose,
        "heal": f"meshkit deploy --heal -n {exposure.namespace} --context {shlex.quote(side.context)}",
        "trace": f"meshkit trace {path.origin} {path.home}/{path.address}",
        "requests": f"meshkit traffic {exposure.full_name} --requests",
        "caller": str(path.origin),
        "name": exposure.name if exposure.is_shared else exposure.full_name,
        "service": exposure.service,
        "application": next(map(get_name, evidence.application.find_pods(evidence.affected)), path.application),
        "source": get_identity(path.caller),
        "destination": get_identity(path.server),
        "destination_dc": path.server.datacenter,
    }
    return Location(side.place.datacenter, names)


EXPOSED_PATH = PathKind(PATH, (*federation.CAUSES, *replicas.SHARED_CAUSES, *EXPOSURE_CAUSES), _locate)


def find_causes(evidence: ExposedEvidence) -> list[Finding]:
    """Return the findings of a path. A deleted namespace explains all others."""
    found = EXPOSED_PATH.find(evidence, () if evidence.fault else federation.list_probed(evidence))
    found = [each for each in found if not replicas.is_effect(evidence, each)]
    return [each for each in found if each.code == NAMESPACE_DELETED] or found
