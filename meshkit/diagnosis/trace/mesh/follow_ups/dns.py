"""Find out why lookups of ``.consul`` names fail although the cluster's DNS forwards them."""

from __future__ import annotations

from meshkit.base.kubernetes import get_labels, get_value, kubectl
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.diagnosis.trace.common.pod_reader import list_pods
from meshkit.diagnosis.trace.engine.cause import Conclusion
from meshkit.diagnosis.trace.follow_ups import logs, network
from meshkit.diagnosis.trace.mesh.follow_ups import reasons
from meshkit.diagnosis.trace.mesh.follow_ups.subject import Subject
from meshkit.mesh.consul.consul_names import DNS_PORT, DNS_SERVICE
from meshkit.mesh.federation.dns import dns_configuration

RESTORE = "restore the forwarding: meshkit dns enable"


def explain_forwarding(subject: Subject) -> Conclusion | None:
    """Return the first part of a forwarded lookup that fails."""
    if not subject.side.dns_forwards:
        return None
    missing = reasons.find(reasons.NO_INSTANCE, subject) if subject.evidence.by_name else None
    if found := missing or reasons.find_separation(subject) or reasons.find({"servers_apart"}, subject):
        return found
    kube = subject.kube
    resolvers = list_pods(kube, network.SYSTEM, network.DNS_SELECTOR)
    denial = network.explain_policies(kube, resolvers, subject.list_servers(), DNS_PORT)
    if denial and denial.fix:
        return denial
    zone = _explain_zone(subject)
    logged = logs.quote_problem(kube, resolvers, r"\.consul\b")
    return Conclusion(f"{zone.text}; {logged.text}", zone.fix) if logged else zone


def _explain_zone(subject: Subject) -> Conclusion:
    side = subject.side
    found = dns_configuration.read(subject.kube, subject.context.get_cluster(side.datacenter))
    if found.user_object:
        command = f"{kubectl(side.context, network.SYSTEM)} edit {found.user_object}"
        fix = f"forward the zone consul to port {DNS_PORT} of the Consul servers: {command}"
        return Conclusion(f"the zone in {found.user_object} is not from meshkit", fix)
    if found.state != "enabled":
        return Conclusion(f"{found.name} doesn't forward to Service {DNS_SERVICE}", RESTORE)
    selector = get_value(subject.kube.get(Ref("Service", DNS_SERVICE, side.namespace)), "spec.selector")
    if not selector or not any(selector.items() <= get_labels(pod).items() for pod in subject.list_servers()):
        return Conclusion(f"Service {DNS_SERVICE} selects no Consul server", RESTORE)
    if found.needs_tcp:
        return Conclusion(f"{found.name} forwards over UDP", "forward over TCP: meshkit dns enable")
    fix = f"find the failed query in the DNS server's log: {kubectl(side.context)} {found.setting.log}"
    return Conclusion(f"{found.name} and Service {DNS_SERVICE} are up to date", fix)
