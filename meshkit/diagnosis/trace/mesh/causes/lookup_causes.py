"""Detect why a source doesn't find its destination, or finds another one.

Both services must be in the Consul catalog, and the source's sidecar needs an upstream. The discovery chain then
leads to targets with healthy instances, perhaps after a failover. A failover target that would not work is a warning.
DNS matters only to programs that look up ``.consul`` names.

Each datacenter compiles the chain from its own config entries. If these differ, the difference replaces the findings
that it can lead to.
"""

from __future__ import annotations

from meshkit.base.model.problems import Problem, Problems, Severity
from meshkit.diagnosis.trace.common.consul_catalog import Chain, ChainTarget
from meshkit.diagnosis.trace.engine.cause import Causes, Finding
from meshkit.diagnosis.trace.mesh import measurement_keys, path_settings, request_progress, sidecar_evidence
from meshkit.diagnosis.trace.mesh.causes import authorization_causes
from meshkit.diagnosis.trace.mesh.sidecar_evidence import Evidence
from meshkit.mesh.consul.config_entries import INTENTIONS
from meshkit.mesh.consul.envoy_admin import EnvoyCluster

MAX_UPSTREAMS = 6
NO_RESPONSE = frozenset({"timeout_resolve", "timeout_reply", "refused", "unreachable", "no_route"})
NOT_RESOLVED = NO_RESPONSE | {"name_not_found", "name_no_data", "dns_failed", "dns_refused"}

LOOKUP = Causes[Evidence]("lookup")


def _get_chain(evidence: Evidence) -> Chain:
    view = evidence.source.consul
    return (view.chain if view else None) or Chain()


def _is_destination(evidence: Evidence, target: ChainTarget) -> bool:
    there = evidence.route.destination
    return (target.service, target.datacenter) == (there.service, there.datacenter)


def _get_first_targets(evidence: Evidence) -> tuple[ChainTarget, ...]:
    """Return the targets that get requests before any failover."""
    return tuple(target for target in _get_chain(evidence).targets if not target.failover)


def _describe_target(target: ChainTarget) -> str:
    state = "no healthy instance" if target.passing == 0 else "health unknown"
    return f"{target.datacenter}/{target.service} ({state})"


def _is_dns_silent(evidence: Evidence) -> bool:
    """Return whether no query was answered. "Name not found" is an answer."""
    found = [evidence.measurements.get(name) for name in (measurement_keys.DNS, measurement_keys.CLUSTER_DNS)]
    return all(each is not None and each.reason in NO_RESPONSE and each.failed == each.sent for each in found)


@LOOKUP.add(
    "source_not_registered",
    "the source is not in the Consul catalog",
    symptom="the source has no mesh identity and no sidecar, so it can't send requests through the mesh",
    evidence="the catalog in the source's datacenter has no instance of the service",
    fix="check the service name, and that the pod has a sidecar: {kubectl_all} get pods -A | grep {source}",
)
def _detect_source_not_registered(evidence: Evidence) -> Problems:
    view = evidence.source.consul
    if view and view.instances == () and view.sidecars == ():
        here = evidence.route.source
        yield Problem(f"the Consul catalog in {here.datacenter} has no service {here.service}", here.datacenter)


@LOOKUP.add(
    "source_sidecar_missing",
    "the source has no sidecar",
    hop="source sidecar",
    symptom="connections to the upstream's port in the source's pod are refused",
    evidence="the catalog contains the source, but no connect-proxy for it",
    fix="add the annotation consul.hashicorp.com/connect-inject: 'true' to the source's pod template. "
    "Find the pod with: {kubectl_all} get pods -A | grep {source}",
)
def _detect_source_without_sidecar(evidence: Evidence) -> Problems:
    view = evidence.source.consul
    if view and view.instances and view.sidecars == ():
        text = f"the Consul catalog contains {evidence.route.source}, but no sidecar for it"
        yield Problem(text, evidence.source.datacenter)


@LOOKUP.add(
    "failover_dead",
    "neither the service nor its failover targets have a healthy instance",
    symptom="requests fail although failover is configured",
    evidence="no target of the discovery chain has a passing instance",
    fix="start an instance of the service, or check the failover targets: "
    "{consul} config read -kind service-resolver -name {destination}",
)
def _detect_dead_failover(evidence: Evidence) -> Problems:
    failover = [target for target in _get_chain(evidence).targets if target.failover]
    first = _get_first_targets(evidence)[:1]
    if not failover or any(target.passing for target in (*first, *failover)):
        return
    text = f"no target is known to be healthy: {'; '.join(_describe_target(target) for target in (*first, *failover))}"
    is_known = all(target.passing == 0 for target in first)
    yield Problem(text, evidence.source.datacenter, severity=None if is_known else "suspected")


@LOOKUP.add(
    "destination_not_registered",
    "the destination is not in the Consul catalog",
    symptom="the source's sidecar has no endpoint for the destination, so all requests fail",
    evidence="the catalog in the destination's datacenter has no instance of the service",
    fix="check the service name, and that the pod has a sidecar: {kubectl_all} get pods -A | grep {destination}",
)
def _detect_destination_not_registered(evidence: Evidence) -> Problems:
    view = evidence.destination.consul
    if view and view.instances == () and view.sidecars == () and not request_progress.has_failed_over(evidence):
        there = evidence.route.destination
        yield Problem(f"the Consul catalog in {there.datacenter} has no service {there.service}")


@LOOKUP.add(
    "upstream_missing",
    "the source has no upstream for the destination",
    symptom="no port in the source's pod leads to the destination",
    evidence="the registration of the source's sidecar lists no upstream for the destination",
    fix="add this annotation to the source's pod template: consul.hashicorp.com/connect-service-upstreams: "
    "'{destination}:9000:{destination_dc}'",
)
def _detect_missing_upstream(evidence: Evidence) -> Problems:
    entry = sidecar_evidence.find_sidecar(evidence.source)
    if entry is None or sidecar_evidence.find_upstream(evidence.source, evidence.route):
        return
    if entry.transparent and not evidence.route.crosses:
        return  # transparent proxies need upstreams only for other datacenters
    shown = [f"{u.datacenter or evidence.source.datacenter}/{u.service}" for u in entry.upstreams][:MAX_UPSTREAMS]
    text = f"{entry.id} has no upstream {evidence.route.destination}; its upstreams: {', '.join(shown) or 'none'}"
    yield Problem(text, evidence.source.datacenter)


@LOOKUP.add(
    "subset_missing",
    "a resolver sends requests to a subset without healthy instances",
    symptom="the source's sidecar has no endpoint, even if other instances of the service are healthy",
    evidence="a target of the discovery chain has a filter that matches no healthy instance, "
    "or names an undefined subset",
    fix="correct the subset or its filter. Show the resolver with: "
    "{consul} config read -kind service-resolver -name {destination}",
)
def _detect_missing_subset(evidence: Evidence) -> Problems:
    chain = _get_chain(evidence)
    if "subset" in chain.error:
        yield Problem(f"Consul reports: {chain.error}", evidence.source.datacenter)
    for target in chain.targets:
        if target.filter and target.passing == 0 and _has_healthy_sidecar(evidence, target):
            subset = f"subset {target.subset} of {target.datacenter}/{target.service}"
            text = f"{subset} has no healthy instance for filter {target.filter}"
            yield Problem(text, target.datacenter)


def _has_healthy_sidecar(evidence: Evidence, target: ChainTarget) -> bool:
    """Return whether the target has a healthy sidecar if its subset filter is ignored."""
    if not _is_destination(evidence, target) or evidence.destination.consul is None:
        return False
    return any(not entry.critical for entry in evidence.destination.consul.sidecars or ())


@LOOKUP.add(
    "chain_invalid",
    "Consul can't compile the discovery chain",
    symptom="the source's sidecar keeps its last configuration, or has none",
    evidence="/v1/discovery-chain returns an error",
    fix="correct the resolver, router or splitter named in the error. List the resolvers with: "
    "{consul} config list -kind service-resolver",
)
def _detect_invalid_chain(evidence: Evidence) -> Problems:
    error = _get_chain(evidence).error
    if error and "subset" not in error and "protocol" not in error:
        yield Problem(f"Consul reports: {error}", evidence.source.datacenter)


@LOOKUP.add(
    "redirect_dead",
    "a resolver, router or splitter sends requests to a target without healthy instances",
    symptom="some or all requests fail, even if the original service is healthy",
    evidence="a target of the discovery chain is another service or datacenter and has no passing instances",
    fix="correct the target in the resolver, router or splitter of {destination}. Show the resolver with: "
    "{consul} config read -kind service-resolver -name {destination}",
)
def _detect_dead_redirect(evidence: Evidence) -> Problems:
    """Report unavailable targets other than the destination. With a router or splitter, only some requests fail."""
    targets = _get_first_targets(evidence)
    is_only_target = len({(target.service, target.datacenter) for target in targets}) == 1
    verb = "redirects" if is_only_target else "sends some"
    for target in targets:
        if target.passing or _is_destination(evidence, target):
            continue
        if target.passing is None and evidence.succeeded:
            continue  # the number of healthy instances is unknown
        severity: Severity | None = "warning" if evidence.succeeded and not is_only_target else "suspected"
        if is_only_target and target.passing == 0:
            severity = None
        text = f"Consul {verb} requests for {evidence.route.destination.service} to {_describe_target(target)}"
        yield Problem(text, evidence.source.datacenter, severity=severity)


@LOOKUP.add(
    "cluster_dns_down",
    "the cluster's DNS server does not answer",
    symptom="pods can't resolve any name; existing connections work, "
    "but restarted Consul pods can't find their servers",
    evidence="DNS lookups of cluster names and .consul names from the probe's pod get no response",
    fix="check the DNS pods: {kubectl_all} -n kube-system get pods,endpointslices -l k8s-app=kube-dns",
    severity="warning",
)
def _detect_dns_down(evidence: Evidence) -> Problems:
    if _is_dns_silent(evidence):
        reason = evidence.measurements[measurement_keys.CLUSTER_DNS].reason
        text = f"the DNS server of {evidence.source.datacenter} does not answer any query: {reason}"
        yield Problem(text, evidence.source.datacenter, severity="error" if evidence.by_name else None)


@LOOKUP.add(
    "dns_not_forwarded",
    "the cluster's DNS server does not resolve .consul names",
    symptom="programs that look up services by DNS name fail, but upstreams of sidecars work",
    evidence="a DNS lookup from the probe's pod fails. "
    "This is an error with --by-name, and a warning if the cluster's DNS forwards the zone consul",
    fix="forward the zone consul to Consul: meshkit dns enable",
    severity="warning",
)
def _detect_dns_not_forwarded(evidence: Evidence) -> Problems:
    """Report failed lookups of .consul names if the source uses such names or the cluster's DNS forwards them."""
    found = evidence.measurements.get(measurement_keys.DNS)
    here = evidence.source
    if found is None or found.reason not in NOT_RESOLVED or _is_dns_silent(evidence):
        return
    if not (evidence.by_name or here.dns_forwards) or authorization_causes.is_dns_denied(evidence):
        return
    severity: Severity | None = "error" if evidence.by_name else None
    text = f"DNS lookups of .consul names in {here.datacenter} fail: {found.reason}"
    if here.dns_forwards is not None:
        text += (
            "; the cluster's DNS forwards the zone consul" if here.dns_forwards else "; no zone consul is configured"
        )
    fix = "find out why lookups fail: meshkit dns status" if here.dns_forwards else ""
    yield Problem(text, here.datacenter, severity=severity, fix=fix)


EJECTED = "failed_outlier_check"
"""Envoy's flag for endpoints that Envoy has ejected for a while, because connections to the endpoints failed."""

FAILOVER = Causes[Evidence]("lookup")


@FAILOVER.add(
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
        why = _explain_unused_target(targets[0], request_progress.find_failover_clusters(proxy, evidence)[0])
        yield Problem(f"requests for {first} go to {other}, because {why}", evidence.source.datacenter)


def _explain_unused_target(target: ChainTarget, cluster: EnvoyCluster) -> str:
    """Return why Envoy doesn't use a target."""
    if target.passing == 0 or not cluster.endpoints:
        return f"{target.datacenter} has no healthy instance"
    if any(EJECTED in reason for _, _, reason in cluster.endpoints):
        return f"connections to {target.datacenter} failed"
    reasons = sorted({reason for _, _, reason in cluster.endpoints if reason})
    if reasons:
        return f"Envoy reports for {target.datacenter}: {', '.join(reasons)}"
    return f"{target.datacenter} did not respond"


@FAILOVER.add(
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


@FAILOVER.add(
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


MISMATCHES = frozenset({"protocol_mismatch", "tls_differs", "sni_unknown", "gateway_unknown_service"})
"""Causes that can result from different entries at the two ends of a path."""

SETTINGS = frozenset(
    {
        "chain_invalid",
        "connect_timeout_short",
        "gateway_mode_none",
        "intention_permissions",
        "redirect_dead",
        "request_timeout_short",
        "subset_missing",
    }
)
"""Causes that can result from an outdated entry in a secondary datacenter."""

CONFIG_ENTRIES = Causes[Evidence]("lookup")


def _can_cause(evidence: Evidence, difference: Finding, other: Finding) -> bool:
    """Return whether different config entries can be the reason for another finding."""
    is_outdated = any(side.datacenter == other.datacenter and not side.primary for side in evidence.sides)
    can_follow = other.code in MISMATCHES or (other.code in SETTINGS and is_outdated)
    return difference.severity == "suspected" and can_follow


@CONFIG_ENTRIES.add(
    "config_differs",
    "a config entry of the path differs between the datacenters",
    symptom="the Envoys at the two ends use different protocols, routes or settings, or ignore a change",
    evidence="the two datacenters return different service-defaults, resolvers, routers, splitters, intentions, "
    "proxy-defaults or mesh entries",
    fix="wait a minute. If the entries still differ, search the server log for replication errors: "
    "{server_logs} | grep -i replicat",
    severity="suspected",
    leads_to=_can_cause,
)
def _detect_difference(evidence: Evidence) -> Problems:
    """Report differences as suspected causes only if the network works, because replication needs it too."""
    secondary = evidence.destination if evidence.source.primary else evidence.source
    connections = (evidence.measurements.get(name) for name in measurement_keys.BOTH_DIRECTIONS)
    can_explain = not evidence.succeeded and all(found is None or found.ok for found in connections)
    actions = {side.consul.rule.action for side in evidence.sides if side.consul and side.consul.rule}
    problem = f"; {secondary.consul.replication}" if secondary.consul and secondary.consul.replication else ""
    for kind, name, difference in path_settings.list_differences(evidence):
        if kind == INTENTIONS and len(actions) > 1:
            continue  # intention_not_replicated reports it
        text = f"{kind} {name} {difference}{problem}"
        if can_explain:
            yield Problem(text, secondary.datacenter)
        else:
            yield Problem(text, secondary.datacenter, "control plane", severity="warning")
