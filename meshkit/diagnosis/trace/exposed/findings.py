"""Evaluate the causes of a path to an exposed port, and complete the commands in their fixes."""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from meshkit.base.errors import UnreachableError
from meshkit.base.kubernetes import get_name, kubectl
from meshkit.base.model.nodes import describe_lost, merge_lost
from meshkit.base.model.problems import Hop, Problem, Severity
from meshkit.base.model.shared_exposure import is_controller
from meshkit.base.process import hints
from meshkit.diagnosis.trace.cause import AT_DESTINATION, Cause, Finding, fill_placeholders
from meshkit.diagnosis.trace.exposed.causes import EXPOSURE_CAUSES
from meshkit.diagnosis.trace.exposed.causes.degradation import SLOW
from meshkit.diagnosis.trace.exposed.causes.proxies import NAMESPACE_DELETED, NO_RESPONSE, REQUESTS_FAILING
from meshkit.diagnosis.trace.exposed.evidence import ExposedEvidence
from meshkit.diagnosis.trace.hops import CONTROL_PLANE
from meshkit.diagnosis.trace.mesh.causes import MESH_CAUSES
from meshkit.diagnosis.trace.mesh.causes.nodes import NODE_LOST
from meshkit.services.expose.planning.configs import get_identity

BETWEEN: tuple[Hop, ...] = ("source gateway", "network", "destination gateway")
ONLY_PROBES = frozenset({"gateway_unknown_service", "sni_unknown", "gateway_wrong_inside_address"})
"""Causes at the gateways that can break the path between the mesh probes without affecting exposures."""

WHOLE_MESH = frozenset({"root_expired", "trust_domain_differs"})
"""Causes at the mesh probes' sidecars that affect all proxies."""

EXPLAIN_SILENCE = frozenset(
    {
        "proxies_missing",
        "proxies_not_ready",
        "proxies_envoy_silent",
        "proxies_not_registered",
        "proxies_certificate_expired",
        "gateway_lacks_route",
    }
)

SYMPTOMS = frozenset({REQUESTS_FAILING, "import_unreachable"})
"""Causes that the proxies notice after many other faults."""


def find_causes(evidence: ExposedEvidence) -> list[Finding]:
    """Return all findings. Leave out symptoms that another finding explains."""
    own = [_create_finding(evidence, cause, each) for cause in EXPOSURE_CAUSES for each in cause.detect(evidence)]
    if deleted := [each for each in own if each.code == NAMESPACE_DELETED]:
        return deleted
    if is_controller(evidence.path.exposure):  # polls fail at each start, and controllers report lasting failures
        own = [each for each in own if each.code != REQUESTS_FAILING]
    shared = [*_find_in_mesh(evidence), *_find_unreachable(evidence)]
    reasons = [*shared, *(each for each in own if each.code in EXPLAIN_SILENCE)]
    if any(each.severity in ("error", "suspected") for each in reasons):
        own = [each for each in own if each.code != NO_RESPONSE]
    if any(each.hop in BETWEEN for each in shared):
        own = [each for each in own if (each.code, each.hop) != (SLOW, "destination sidecar")]
    named = {each.datacenter for each in shared if each.code == NODE_LOST}
    lost = [each for each in _find_lost_nodes(evidence) if each.datacenter not in named]
    errors = [each for each in (*own, *shared) if each.severity in ("error", "suspected")]
    if lost or named or any(each.code not in SYMPTOMS for each in errors):
        own = [each for each in own if each.code not in SYMPTOMS]
    return list(dict.fromkeys([*lost, *own, *shared]))


def _create_finding(evidence: ExposedEvidence, cause: Cause[ExposedEvidence], detection: Problem) -> Finding:
    """Return a detection with a fix that can be pasted."""
    path = evidence.path
    exposure = evidence.path.exposure
    hop = detection.hop or cause.hop
    side = evidence.destination if hop in AT_DESTINATION or cause.code == "exposure_drained" else evidence.source
    services = " ".join(f"{place}/{exposure.service}" for place in exposure.servers)
    expose = f"meshkit expose create {services} --as {exposure.hostname}"
    is_managed = exposure.release or exposure.is_shared  # expose refuses these
    names = {
        "kubectl": kubectl(side.context, exposure.namespace if hop == "service" else side.place.namespace),
        "kubectl_all": kubectl(side.context),
        "kubectl_origin": kubectl(evidence.source.context, path.origin.namespace),
        "expose": expose,
        "restore": "meshkit federate" if is_managed else expose,
        "heal": f"meshkit deploy --heal -n {exposure.namespace} --context {shlex.quote(side.context)}",
        "trace": f"meshkit trace {path.origin} {path.home}/{path.address}",
        "caller": str(path.origin),
        "name": exposure.name if exposure.is_shared else exposure.full_name,
        "service": exposure.service,
        "application": next(map(get_name, evidence.application.find_pods(evidence.affected)), path.application),
        "source": get_identity(path.caller),
        "destination": get_identity(path.server),
        "destination_dc": path.server.datacenter,
    }
    fix = hints.complete(fill_placeholders(detection.fix or cause.fix, names | dict(detection.names)))
    severity = detection.severity or cause.severity
    return Finding(
        code=cause.code,
        hop=hop,
        datacenter=side.place.datacenter,
        fact=cause.fact,
        text=detection.text,
        fix=fix,
        severity=severity,
    )


def _find_in_mesh(evidence: ExposedEvidence) -> Iterator[Finding]:
    if mesh := evidence.mesh:
        for each in filter(None, (mesh.cause, *mesh.other_findings)):
            is_shared = (each.hop in BETWEEN and each.code not in ONLY_PROBES) or each.code in WHOLE_MESH
            if is_shared and (each is mesh.cause or each.severity != "suspected"):
                yield each


def _find_lost_nodes(evidence: ExposedEvidence) -> Iterator[Finding]:
    """Yield a finding for each cluster with lost nodes, at the first hop that has lost a proxy."""
    cause = next(each for each in MESH_CAUSES if each.code == NODE_LOST)
    for datacenter in dict.fromkeys(side.place.datacenter for side, _ in evidence.sides if side.lost_nodes):
        sides = [(side, hop) for side, hop in evidence.sides if side.place.datacenter == datacenter]
        nodes = merge_lost(node for side, _ in sides for node in side.lost_nodes)
        hit = [(side, hop) for side, hop in sides if any(pod.lost_node for pod in side.pods)]
        side, hop = min(hit, key=lambda each: bool(each[0].ready), default=(sides[0][0], CONTROL_PLANE))
        names = {"kubectl_all": kubectl(side.context), "node": nodes[0].name}
        # Until Kubernetes notices the loss, DNS queries also go to that node, which can stall the test request.
        partly: Severity = "suspected" if evidence.is_unanswered else "warning"
        yield Finding(
            code=cause.code,
            hop=hop,
            datacenter=datacenter,
            fact=cause.fact,
            text=f"{datacenter}: {describe_lost(nodes)}",
            fix=hints.complete(fill_placeholders(cause.fix, names)),
            severity="error" if hit and not side.ready else partly,
        )


def _find_unreachable(evidence: ExposedEvidence) -> Iterator[Finding]:
    cause = next(each for each in MESH_CAUSES if each.code == "cluster_unreachable")
    for side in (evidence.source, evidence.destination):
        if isinstance(side.error, UnreachableError):
            fix = hints.complete(fill_placeholders(cause.fix, {"kubectl_all": kubectl(side.context)}))
            severity: Severity = "note" if evidence.succeeded else "suspected"
            yield Finding(
                code=cause.code,
                hop=cause.hop,
                datacenter=side.place.datacenter,
                fact=cause.fact,
                text=side.error.message,
                fix=fix,
                severity=severity,
            )
