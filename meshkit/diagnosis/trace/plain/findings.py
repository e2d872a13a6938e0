"""Define the path without a federation, and the commands in the fixes of its causes."""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from meshkit.base.kubernetes import get_name, kubectl
from meshkit.base.model.exposure import PROXY_LABELS, SHARED_NAMESPACE
from meshkit.base.model.problems import Hop, Problem
from meshkit.diagnosis.trace.engine.cause import Conclusion, Finding
from meshkit.diagnosis.trace.engine.hops import PLAIN_HOPS
from meshkit.diagnosis.trace.engine.path_kind import Location, PathKind
from meshkit.diagnosis.trace.plain.causes import PLAIN_CAUSES
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.measurements import Variation

ADMIT = (
    "admit the caller's namespace with the exposure's --allow-namespace, or with the ServiceExport's annotation "
    "meshkit.dev/allow-namespaces. If it is admitted, restore the proxies' NetworkPolicy: meshkit federate"
)


def _locate(e: PlainEvidence, hop: Hop, problem: Problem) -> Location:
    namespace = e.pod["metadata"]["namespace"]
    backend = e.backend
    names = {
        "kubectl_all": kubectl(e.context),
        "kubectl_origin": kubectl(e.context, namespace),
        "caller": shlex.quote(f"{e.context}/{namespace}/{get_name(e.pod)}"),
        "source_pod": get_name(e.pod),
        "pod_address": e.pod["status"]["podIP"],
        "node": e.pod["spec"]["nodeName"],
        "host": e.target.host,
        "port": str(e.target.port),
    }
    if backend:
        names |= {"kubectl": kubectl(backend.context, backend.namespace), "service": backend.name}
        names |= {"pod": get_name(backend.pods[0])} if backend.pods else {}
    context = backend.context if backend and PLAIN_PATH.is_after(hop, "network") else e.context
    return Location(problem.datacenter or context, names)


PLAIN_PATH: PathKind[PlainEvidence] = PathKind(tuple(PLAIN_HOPS), PLAIN_CAUSES, _locate)


def find_causes(e: PlainEvidence) -> list[Finding]:
    """Return the findings that can explain the requests' results."""
    found = PLAIN_PATH.find(e)
    if not e.works and e.is_remote and (e.proxied or e.lacks_sidecar):
        # The application's requests take another path than these direct requests.
        found = [each for each in found if each.hop not in ("dns", "egress policy", "network")]
    is_headless = e.backend and e.backend.spec.get("clusterIP") == "None" and not e.backend.ready
    if (e.failed_lookup and not is_headless) or e.works_with(Variation.OTHER_ADDRESS):
        # The requests never went to the right address, so later hops don't explain their failure.
        found = [each for each in found if each.hop in ("source pod", "dns")]
    return [each if each.severity == "note" else _add_details(e, each) for each in found]


def _add_details(e: PlainEvidence, finding: Finding) -> Finding:
    for conclusion in (*e.conclusions.get(finding.code, ()), *_explain_target(e), *_explain_import(e, finding)):
        finding = conclusion.add_to(finding)
    return finding


def _explain_import(e: PlainEvidence, finding: Finding) -> Iterator[Conclusion]:
    """Yield a replacement for a fix that would name a port or a Service that meshkit has generated."""
    backend = e.backend
    if not backend or backend.spec.get("selector") != PROXY_LABELS:
        return
    if finding.hop == "ingress policy":
        yield Conclusion("", ADMIT)
    elif backend.namespace == SHARED_NAMESPACE and backend.name in finding.fix:
        yield Conclusion("", "check the ports and the problems of the exported Service: meshkit expose list")


def _explain_target(e: PlainEvidence) -> Iterator[Conclusion]:
    """Yield why the trace tested another destination than the user named."""
    if e.redirects and not e.is_looping:
        yield Conclusion(f"{e.redirects[0]} redirects to {e.shown_target}")
    if e.replica_set and e.replica_set.traced in e.replica_set.advertised and not e.works:
        yield Conclusion(f"the replica set advertises the member {e.replica_set.traced}")
