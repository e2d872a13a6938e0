"""Examine the Kubernetes side of a path between sidecars: pods, the connections to them, and the cluster's DNS.

The steps find the pods of a finding's service, mesh gateway or Consul servers, and ask why they have exited, are
slow or get no connections. If only some replicas fail, the steps compare them with those that work.
A lookup of a ``.consul`` name is followed from the cluster's DNS to the servers, up to the first part that fails.
"""

from __future__ import annotations

from meshkit.base.kubernetes import Manifest, get_labels, get_name, get_value, kubectl
from meshkit.base.model.thresholds import SLOW_ROUND_TRIP_S
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.pod_problems import read_events
from meshkit.diagnosis.trace.common.application_hop import describe_shared
from meshkit.diagnosis.trace.common.shared_evidence import list_manifests, list_pods
from meshkit.diagnosis.trace.engine.cause import Conclusion
from meshkit.diagnosis.trace.engine.hops import CONTROL_PLANE, GATEWAY_HOPS
from meshkit.diagnosis.trace.follow_ups import cluster_steps, network_steps, sidecar_subject
from meshkit.diagnosis.trace.follow_ups.sidecar_subject import Subject
from meshkit.diagnosis.trace.mesh import measurement_keys, sidecar_evidence
from meshkit.diagnosis.trace.mesh.collect.path_end_reader import find_pod
from meshkit.diagnosis.trace.plain.network_policies import Flow, Party
from meshkit.mesh.consul import envoy_admin
from meshkit.mesh.consul.consul_names import (
    DNS_PORT,
    DNS_SERVICE,
    GATEWAY,
    GATEWAY_CONTAINER_PORT,
    GATEWAY_SELECTOR,
    GATEWAY_SERVICE,
    SERVER_SELECTOR,
    SERVERS,
)
from meshkit.mesh.federation.dns import dns_configuration
from meshkit.probes.reasons import MTU_BLACK_HOLE


def explain_pod(subject: Subject) -> Conclusion | None:
    """Return why a pod at the hop has exited or is not ready."""
    return cluster_steps.explain_exit(subject.kube, subject.pods) or cluster_steps.explain_unready(
        subject.kube, subject.pods
    )


def explain_gateways(subject: Subject) -> Conclusion | None:
    """Return why the mesh gateway lacks ready pods."""
    return cluster_steps.explain_workload(
        subject.kube, Ref("Deployment", GATEWAY, subject.side.namespace), GATEWAY_SELECTOR
    )


def explain_servers(subject: Subject) -> Conclusion | None:
    """Return why a datacenter without a known leader lacks ready servers."""
    side = subject.side
    if side.consul and side.consul.leader:
        return None
    return cluster_steps.explain_workload(subject.kube, Ref("StatefulSet", SERVERS, side.namespace), SERVER_SELECTOR)


def explain_throttling(subject: Subject) -> Conclusion | None:
    """Return whether a CPU limit slows down a pod at the hop."""
    return cluster_steps.explain_throttling(subject.kube, subject.pods)


def quote_service(subject: Subject) -> Conclusion | None:
    """Return the service's latest error."""
    return cluster_steps.quote_problem(subject.kube, subject.pods, skipped=envoy_admin.CONTAINERS)


def quote_envoy(subject: Subject) -> Conclusion | None:
    """Return the latest error about connections or the configuration in a pod at the hop."""
    return cluster_steps.quote_problem(subject.kube, subject.pods, "gRPC|xDS|ACL|upstream|regist")


def quote_servers(pattern: str, subject: Subject) -> Conclusion | None:
    """Return the latest error of the Consul servers that matches a pattern."""
    return cluster_steps.quote_problem(subject.kube, subject.list_servers(), pattern)


def advise_profiling(subject: Subject) -> Conclusion | None:
    """Return the fix for a service that is slow for a reason of its own."""
    if not (pod := subject.side.pod):
        return None
    command = f"{kubectl(subject.side.context, pod.namespace)} logs {pod.name} --all-containers --tail 50"
    return Conclusion("", f"find the slow step within the service. Start with its log: {command}")


def create_restart_fix(subject: Subject) -> str:
    """Return the fix that replaces the Envoy's pod, or an empty string if the pod is unknown."""
    if subject.finding.hop in GATEWAY_HOPS:
        command = kubectl(subject.side.context, subject.side.namespace)
        return f"restart the gateway: {command} rollout restart deployment {GATEWAY}"
    return cluster_steps.create_replacement_fix(subject.kube, subject.pods[0]) if subject.pods else ""


def advise_restart(subject: Subject) -> Conclusion:
    """Return the fix for an Envoy that hangs."""
    return Conclusion("", create_restart_fix(subject))


def advise_resync(subject: Subject) -> Conclusion | None:
    """Advise a restart only if a new Envoy would get a configuration and a certificate from Consul."""
    has_leader = subject.side.consul and subject.side.consul.leader
    return advise_restart(subject) if has_leader and subject.proxy and subject.proxy.connected else None


def name_node(subject: Subject) -> Conclusion | None:
    """Return the node of an Envoy whose clock is wrong."""
    proxy = subject.proxy if subject.finding.hop != CONTROL_PLANE else None
    for pod in subject.pods:
        if proxy and get_name(pod) == proxy.pod and (node := get_value(pod, "spec.nodeName")):
            return Conclusion(f"the pod runs on node {node}", f"synchronize the clock of node {node} with NTP")
    return None


def name_pod_without_sidecar(subject: Subject) -> Conclusion | None:
    """Return the pod of a service without a registered sidecar, and whether it has a container for Envoy."""
    instances = (subject.side.consul.instances if subject.side.consul else ()) or ()
    pod = find_pod(subject.kube, instances[0].address) if instances else None
    if pod is None:
        return None
    name = f"pod {pod.namespace}/{pod.name}"
    if set(pod.containers).isdisjoint(envoy_admin.CONTAINERS):
        fix = f"add the annotation consul.hashicorp.com/connect-inject: 'true' to the template of {name}"
        return Conclusion(f"{name} has no container for Envoy", fix)
    unregistered = Conclusion(f"{name} has a container for Envoy", f"register the sidecar of {name} in Consul")
    return cluster_steps.explain_unready(subject.kube, list_manifests([pod])) or unregistered


def name_registered_pod(subject: Subject) -> Conclusion | None:
    """Return the pod that has the address with which the service is registered."""
    if not (pod := subject.side.pod):
        return None
    text = f"{subject.service} is registered at {pod.address}, which belongs to pod {pod.namespace}/{pod.name}"
    return Conclusion(text, f"register the sidecar of {subject.service} with the address of its own pod")


RESTORE_SERVICE = "restore the Service: meshkit federate"


def explain_dns(subject: Subject) -> Conclusion | None:
    """Return why the cluster's DNS servers don't answer."""
    return network_steps.explain_dns(subject.kube)


def explain_kube_proxy(subject: Subject) -> Conclusion | None:
    """Return why the addresses of Services don't work."""
    return network_steps.explain_kube_proxy(subject.kube)


def explain_dropped(subject: Subject) -> Conclusion | None:
    """Evaluate the NetworkPolicies for the connection that ends at the finding's hop."""
    evidence = subject.evidence
    kube = subject.kube
    side = subject.side
    otherwise = network_steps.create_plugin_fix(kube)
    if subject.finding.hop == "network":
        if not (public := evidence.destination.gateway_address):
            return None
        flows = [Flow(each, Party(public[0]), public[1]) for each in network_steps.read_parties(kube, subject.pods)]
        return network_steps.explain_flows(kube, flows, otherwise)
    if subject.finding.hop == "destination sidecar" and (entry := sidecar_evidence.find_sidecar(side)):
        clients = list_manifests(side.gateway_pods if evidence.route.crosses else [evidence.source.pod])
        return network_steps.explain_policies(kube, clients, subject.pods, entry.port, otherwise)
    return network_steps.explain_policies(
        kube, list_manifests([side.pod]), subject.pods, GATEWAY_CONTAINER_PORT, otherwise
    )


def explain_public_service(subject: Subject) -> Conclusion | None:
    """Return whether the gateway's public Service is missing or wrong, or the error of its load balancer."""
    if _read_public_service(subject) is None:
        return Conclusion(f"Service {GATEWAY_SERVICE} doesn't exist", RESTORE_SERVICE)
    if subject.side.wrong_target_port:
        return Conclusion("", RESTORE_SERVICE)
    events = read_events(subject.kube, subject.side.namespace, GATEWAY_SERVICE)
    if events and events[-1].get("type") == "Warning":
        text = f"the load balancer's controller reports: {cluster_steps.clean_line(events[-1].get('message', ''))}"
        return Conclusion(text, "correct the problem that the controller reports")
    if subject.side.gateway_lacks_address:
        fix = "wait for the load balancer. If the cluster has no controller for load balancers, install one"
    else:
        fix = "correct the load balancer's targets in the cloud console"
    return Conclusion(f"Service {GATEWAY_SERVICE} exists, and its events show no error", fix)


def explain_source_ranges(subject: Subject) -> Conclusion | None:
    """Return the ranges to which the gateway's load balancer limits its clients."""
    side = subject.side
    if ranges := get_value(_read_public_service(subject), "spec.loadBalancerSourceRanges"):
        return Conclusion(f"Service {GATEWAY_SERVICE} admits only {', '.join(ranges)}")
    if not side.gateway_address:
        return None
    host, port = side.gateway_address
    fix = f"allow TCP port {port} to {host} in the firewall or security group of {side.datacenter}"
    return Conclusion(f"Service {GATEWAY_SERVICE} doesn't limit its source ranges", fix)


def _read_public_service(subject: Subject) -> Manifest | None:
    return subject.kube.get(Ref("Service", GATEWAY_SERVICE, subject.side.namespace))


def compare_instances(subject: Subject) -> Conclusion | None:
    """Return the pods of the instances that fail, and what sets them apart."""
    measurements = subject.evidence.measurements
    failing: list[Manifest] = []
    first = measurements.get(measurement_keys.AT_SIDECAR)
    working = subject.pods if first and first.ok else []
    for key, found in measurements.items():
        if key.startswith(measurement_keys.OTHER_INSTANCE):
            address = key.removeprefix(measurement_keys.OTHER_INSTANCE).rpartition(":")[0]
            pod = find_pod(subject.kube, address)
            if pod is None and not found.ok:
                fix = f"deregister the instance at {address} from Consul, unless it runs outside Kubernetes"
                return Conclusion(f"no pod has the address {address}", fix)
            (working if found.ok else failing).extend(list_manifests([pod]))
    return _compare(subject, failing, working)


def compare_gateways(subject: Subject) -> Conclusion | None:
    """Return the gateway pods that fail, and what sets them apart. If all respond, the load balancer is at fault."""
    evidence = subject.evidence
    prefix = measurement_keys.SOURCE_POD if subject.side is evidence.source else measurement_keys.DESTINATION_POD
    results = [(pod, evidence.measurements.get(prefix + pod.address)) for pod in subject.side.gateway_pods]
    working = list_manifests(pod for pod, found in results if found and found.ok)
    if working and len(working) == len(results):
        fix = "remove the failed target from the load balancer in the cloud console"
        return Conclusion("all gateway pods respond in their own cluster", fix)
    unresponsive = sidecar_evidence.find_unresponsive_pods(evidence, prefix)
    return _compare(subject, list_manifests(pod for pod, _ in results if pod.address in unresponsive), working)


def _compare(subject: Subject, failing: list[Manifest], working: list[Manifest]) -> Conclusion | None:
    if not failing:
        return None
    fix = cluster_steps.create_replacement_fix(subject.kube, failing[0])
    reason = cluster_steps.explain_unready(subject.kube, failing) or Conclusion("", fix)
    parts = (f"this affects pod {', '.join(map(get_name, failing))}", describe_shared(failing, working), reason.text)
    return Conclusion("; ".join(filter(None, parts)), reason.fix)


def rule_out_mtu(subject: Subject) -> Conclusion | None:
    """Return a fix without the MTU if large packets pass."""
    found = subject.evidence.measurements.get(measurement_keys.MTU)
    if not found or not found.ok or any(MTU_BLACK_HOLE in each for each in found.answers):
        return None
    return Conclusion("large packets pass", "exempt the mesh gateways from the firewall or proxy that inspects TLS")


def rule_out_nodes(subject: Subject) -> Conclusion | None:
    """Return a fix without the nodes if both gateways respond quickly within their clusters."""
    keys = (measurement_keys.SOURCE_GATEWAY, measurement_keys.DESTINATION_GATEWAY)
    local = [subject.evidence.measurements.get(key) for key in keys]
    if all(each and each.rtt_s is not None and each.rtt_s < SLOW_ROUND_TRIP_S / 10 for each in local):
        fix = "ask the network team to find the delay between the clusters. Measure it with: meshkit probe matrix"
        return Conclusion("both gateways respond quickly within their clusters", fix)
    return None


RESTORE_FORWARDING = "restore the forwarding: meshkit dns enable"


def explain_forwarding(subject: Subject) -> Conclusion | None:
    """Return the first part of a forwarded lookup that fails."""
    if not subject.side.dns_forwards:
        return None
    missing = sidecar_subject.find_reason(sidecar_subject.NO_INSTANCE, subject) if subject.evidence.by_name else None
    if (
        found := missing
        or sidecar_subject.find_separation(subject)
        or sidecar_subject.find_reason({"servers_apart"}, subject)
    ):
        return found
    kube = subject.kube
    resolvers = list_pods(kube, cluster_steps.SYSTEM, cluster_steps.DNS_SELECTOR)
    denial = network_steps.explain_policies(kube, resolvers, subject.list_servers(), DNS_PORT)
    if denial and denial.fix:
        return denial
    zone = _explain_zone(subject)
    logged = cluster_steps.quote_problem(kube, resolvers, r"\.consul\b")
    return Conclusion(f"{zone.text}; {logged.text}", zone.fix) if logged else zone


def _explain_zone(subject: Subject) -> Conclusion:
    side = subject.side
    found = dns_configuration.read(subject.kube, subject.context.get_cluster(side.datacenter))
    if found.user_object:
        command = f"{kubectl(side.context, cluster_steps.SYSTEM)} edit {found.user_object}"
        fix = f"forward the zone consul to port {DNS_PORT} of the Consul servers: {command}"
        return Conclusion(f"the zone in {found.user_object} is not from meshkit", fix)
    if found.state != "enabled":
        return Conclusion(f"{found.name} doesn't forward to Service {DNS_SERVICE}", RESTORE_FORWARDING)
    selector = get_value(subject.kube.get(Ref("Service", DNS_SERVICE, side.namespace)), "spec.selector")
    if not selector or not any(selector.items() <= get_labels(pod).items() for pod in subject.list_servers()):
        return Conclusion(f"Service {DNS_SERVICE} selects no Consul server", RESTORE_FORWARDING)
    if found.needs_tcp:
        return Conclusion(f"{found.name} forwards over UDP", "forward over TCP: meshkit dns enable")
    fix = f"find the failed query in the DNS server's log: {kubectl(side.context)} {found.setting.log}"
    return Conclusion(f"{found.name} and Service {DNS_SERVICE} are up to date", fix)
