"""Read and check each cluster's DNS servers, whose failure explains most problems of the exposures in that cluster.

Not every user may read kube-system, and some clusters have no DNS pods, as with Cloud DNS on GKE. So unreadable pods
are no problem, and missing ones only if the proxies can't resolve names.
"""

from __future__ import annotations

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import is_ready, kubectl
from meshkit.base.model.federation_state import DnsState
from meshkit.base.model.problems import Problem, Problems
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.diagnosis.health.health_observation import Observation
from meshkit.diagnosis.trace.common.shared_evidence import list_pods
from meshkit.diagnosis.trace.follow_ups import cluster_steps
from meshkit.diagnosis.trace.follow_ups.cluster_steps import DNS_SELECTOR, SYSTEM
from meshkit.mesh.checks import health_check
from meshkit.mesh.checks.health_check import Check


def read_dns(kube: Kube) -> DnsState | None:
    """Return the state of a cluster's DNS pods, or None if they can't be read."""
    try:
        pods = list_pods(kube, SYSTEM, DNS_SELECTOR)
    except MeshkitError:
        return None
    ready = sum(map(is_ready, pods))
    try:
        # While other servers answer, a pod that is still starting is no problem.
        found = cluster_steps.explain_exit(kube, pods) if ready else cluster_steps.explain_unready(kube, pods)
    except MeshkitError:
        found = None
    return DnsState(len(pods), ready, reason=found.text if found else "", fix=found.fix if found else "")


def _find_problems(observation: Observation) -> Problems:
    for dc in observation.datacenters:
        if dc.dns is None:
            continue
        has_failed_lookups = dc.name in observation.exposed.unresolving
        is_down = dc.dns.pods > 0 and not dc.dns.ready
        if not dc.dns.pods and has_failed_lookups:
            text = f"{dc.name}: names don't resolve, and {SYSTEM} has no DNS pod, such as CoreDNS"
            yield Problem(text, dc.name, fix=f"start the DNS server: {kubectl(dc.context, SYSTEM)} get deployments")
        elif dc.dns.reason or is_down:
            count = f"{dc.name}: {dc.dns.ready} of {dc.dns.pods} pods of the cluster's DNS are ready"
            yield Problem(
                "; ".join(filter(None, (count, dc.dns.reason))),
                dc.name,
                fix=dc.dns.fix or f"find out why: {kubectl(dc.context, SYSTEM)} describe pods -l {DNS_SELECTOR}",
                severity="error" if is_down or has_failed_lookups else "warning",
            )


def _has_dns(observation: Observation) -> bool:
    return any(dc.dns and (dc.dns.pods or dc.name in observation.exposed.unresolving) for dc in observation.datacenters)


CHECK = Check[Observation](
    code=health_check.DNS_FAULT,
    category="clusters",
    fact="the DNS servers of all clusters are running",
    fix=f"find out why the pods with the label {DNS_SELECTOR} in {SYSTEM} are missing, exit or are not ready",
    detect=_find_problems,
    needs="nothing",
    codes=frozenset({"cluster_dns_down"}),
    caused_by=health_check.NODE_FAULTS,
    applies=_has_dns,
)
