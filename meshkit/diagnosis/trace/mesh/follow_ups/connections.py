"""Examine why connections to sidecars, mesh gateways and Consul servers fail."""

from __future__ import annotations

from meshkit.base.kubernetes import Manifest, get_name, get_value
from meshkit.base.model.thresholds import SLOW_ROUND_TRIP_S
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.pod_problems import read_events
from meshkit.diagnosis.trace.common.evidence import list_manifests
from meshkit.diagnosis.trace.common.pod_traits import describe_shared
from meshkit.diagnosis.trace.engine.cause import Conclusion
from meshkit.diagnosis.trace.follow_ups import logs, network, pods
from meshkit.diagnosis.trace.mesh import components, measurement_keys
from meshkit.diagnosis.trace.mesh.collect.clusters import find_pod
from meshkit.diagnosis.trace.mesh.follow_ups.subject import Subject
from meshkit.diagnosis.trace.plain.policies import Flow, Party
from meshkit.mesh.consul.consul_names import GATEWAY_CONTAINER_PORT, GATEWAY_SERVICE
from meshkit.probes.reasons import MTU_BLACK_HOLE

RESTORE_SERVICE = "restore the Service: meshkit federate"


def explain_dns(subject: Subject) -> Conclusion | None:
    """Return why the cluster's DNS servers don't answer."""
    return network.explain_dns(subject.kube)


def explain_kube_proxy(subject: Subject) -> Conclusion | None:
    """Return why the addresses of Services don't work."""
    return network.explain_kube_proxy(subject.kube)


def explain_dropped(subject: Subject) -> Conclusion | None:
    """Evaluate the NetworkPolicies for the connection that ends at the finding's hop."""
    evidence = subject.evidence
    kube = subject.kube
    side = subject.side
    otherwise = network.create_plugin_fix(kube)
    if subject.finding.hop == "network":
        if not (public := evidence.destination.gateway_address):
            return None
        flows = [Flow(each, Party(public[0]), public[1]) for each in network.read_parties(kube, subject.pods)]
        return network.explain_flows(kube, flows, otherwise)
    if subject.finding.hop == "destination sidecar" and (entry := components.find_sidecar(side)):
        clients = list_manifests(side.gateway_pods if evidence.route.crosses else [evidence.source.pod])
        return network.explain_policies(kube, clients, subject.pods, entry.port, otherwise)
    return network.explain_policies(kube, list_manifests([side.pod]), subject.pods, GATEWAY_CONTAINER_PORT, otherwise)


def explain_public_service(subject: Subject) -> Conclusion | None:
    """Return whether the gateway's public Service is missing or wrong, or the error of its load balancer."""
    if _read_public_service(subject) is None:
        return Conclusion(f"Service {GATEWAY_SERVICE} doesn't exist", RESTORE_SERVICE)
    if subject.side.wrong_target_port:
        return Conclusion("", RESTORE_SERVICE)
    events = read_events(subject.kube, subject.side.namespace, GATEWAY_SERVICE)
    if events and events[-1].get("type") == "Warning":
        text = f"the load balancer's controller reports: {logs.clean(events[-1].get('message', ''))}"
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
    unresponsive = components.find_unresponsive_pods(evidence, prefix)
    return _compare(subject, list_manifests(pod for pod, _ in results if pod.address in unresponsive), working)


def _compare(subject: Subject, failing: list[Manifest], working: list[Manifest]) -> Conclusion | None:
    if not failing:
        return None
    fix = pods.create_replacement_fix(subject.kube, failing[0])
    reason = pods.explain_unready(subject.kube, failing) or Conclusion("", fix)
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
