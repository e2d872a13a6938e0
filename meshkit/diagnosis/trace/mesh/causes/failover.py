"""Detect requests that another target answers after a failover, and failover targets that would not work."""

from __future__ import annotations

from meshkit.base.model.problems import Problem, Problems
from meshkit.diagnosis.trace.common.consul_values import ChainTarget
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.mesh import request_progress
from meshkit.diagnosis.trace.mesh.evidence import Evidence
from meshkit.mesh.consul.envoy_admin import EnvoyCluster

EJECTED = "failed_outlier_check"
"""Envoy's flag for endpoints that Envoy has ejected for a while, because connections to the endpoints failed."""

CAUSES = Causes[Evidence]("lookup")


@CAUSES.add(
    "failover_active",
    "requests fail over to another target, because the destination is unavailable",
    symptom="requests succeed, but may take longer",
    evidence="the source's Envoy sent the request to a later target of the discovery chain",
    fix="find out why {destination} is unavailable in {destination_dc}: meshkit check",
    severity="warning",
)
def _detect_active(evidence: Evidence) -> Problems:
    """Report a failover if a target other than the first one gets the requests."""
    targets = request_progress.get_failover_targets(evidence)
    proxy = evidence.source.sidecar
    used = request_progress.find_used_target(evidence)
    if proxy and evidence.succeeded and 0 < used < len(targets):
        first, other = (f"{target.datacenter}/{target.service}" for target in (targets[0], targets[used]))
        why = _explain(targets[0], request_progress.find_failover_clusters(proxy, evidence)[0])
        yield Problem(f"requests for {first} go to {other}, because {why}", evidence.source.datacenter)


def _explain(target: ChainTarget, cluster: EnvoyCluster) -> str:
    """Return why Envoy doesn't use a target."""
    if target.passing == 0 or not cluster.endpoints:
        return f"{target.datacenter} has no healthy instance"
    if any(EJECTED in reason for _, _, reason in cluster.endpoints):
        return f"connections to {target.datacenter} failed"
    reasons = sorted({reason for _, _, reason in cluster.endpoints if reason})
    if reasons:
        return f"Envoy reports for {target.datacenter}: {', '.join(reasons)}"
    return f"{target.datacenter} did not respond"


@CAUSES.add(
    "failover_target_missing",
    "a failover target has no healthy instance",
    symptom="requests succeed now, but would fail if the other targets became unavailable",
    evidence="a failover target of the discovery chain has no passing instance",
    fix="start the service in the failover datacenter, or choose other datacenters: "
    "meshkit failover {destination} --to nearest",
    severity="warning",
)
def _detect_missing(evidence: Evidence) -> Problems:
    """Report failover targets without healthy instances if another target works."""
    targets = request_progress.get_failover_targets(evidence)
    if not any(target.passing for target in targets):
        return
    for target in targets:
        if target.failover and target.passing == 0:
            text = f"the failover target {target.datacenter}/{target.service} has no healthy instance"
            yield Problem(text, target.datacenter)


@CAUSES.add(
    "failover_denied",
    "no intention allows requests to a failover target",
    symptom="requests are denied after a failover",
    evidence="a failover target of the discovery chain is another service, which has its own intentions",
    fix="allow the requests: meshkit allow {source} {destination}",
    severity="warning",
)
def _detect_denied(evidence: Evidence) -> Problems:
    """Report failover targets with another service name, to which no intention allows requests."""
    for target in request_progress.get_failover_targets(evidence):
        if target.failover and target.service != evidence.route.destination.service and not target.allowed:
            source = evidence.route.source.service
            text = f"no intention allows {source} to connect to the failover target {target.service}"
            yield Problem(text, target.datacenter, names={"destination": target.service})
