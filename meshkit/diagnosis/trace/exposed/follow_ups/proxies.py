"""Examine the connections to and from the proxies."""

from __future__ import annotations

from dataclasses import replace

from meshkit.base.kubernetes import get_name, get_value
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.diagnosis.trace.common.evidence import list_manifests
from meshkit.diagnosis.trace.common.pod_reader import list_pods
from meshkit.diagnosis.trace.common.pod_traits import describe_shared
from meshkit.diagnosis.trace.engine.cause import Conclusion
from meshkit.diagnosis.trace.exposed.causes.route import REPAIR_ZONE
from meshkit.diagnosis.trace.exposed.collect import connections, namespaces
from meshkit.diagnosis.trace.exposed.evidence import CONNECTED
from meshkit.diagnosis.trace.exposed.follow_ups.subject import Subject
from meshkit.diagnosis.trace.follow_ups import network, pods
from meshkit.diagnosis.trace.plain.policies import Flow, Party
from meshkit.mesh.checks import server_checks
from meshkit.mesh.checks.health_check import fill_placeholders
from meshkit.mesh.consul.consul_names import GATEWAY_CONTAINER_PORT, HTTPS_PORT, SERVER_SELECTOR, SERVERS
from meshkit.mesh.federation import slow_observations
from meshkit.services.expose.pod.proxy_names import MESH_PORT, POD_LABELS, REFUSAL, UNREACHABLE


def explain_import(subject: Subject) -> Conclusion | None:
    """Tell DNS from kube-proxy and from the pod network, with connections that bypass them."""
    side = subject.side
    path = subject.evidence.path
    cluster_ip = get_value(side.services.get(path.exposure.import_name), "spec.clusterIP")
    if not cluster_ip or not side.ready:
        return None
    port = path.port.proxy_port
    denial = network.explain_policies(subject.kube, subject.proxies, subject.proxies, port)
    if denial and denial.fix:
        return Conclusion(denial.text, "restore the proxies' NetworkPolicy: meshkit federate")
    service = f"{cluster_ip}:{path.port.port}"
    direct = [f"{pod.address}:{port}" for pod in side.pods if pod.ready]
    results = connections.connect(subject.context, side, [service, *direct])
    opened = {at for at, result in results.items() if result == CONNECTED or result.startswith(REFUSAL)}
    if failed := [each for each in direct if each not in opened]:
        return Conclusion(f"connections to the proxy at {failed[0]} fail too", network.create_plugin_fix(subject.kube))
    if service in opened and (subject.evidence.succeeded or subject.evidence.entrance == CONNECTED):
        return Conclusion("the name and the Service's address worked during this trace")
    if service in opened:
        text = "connections to the Service's address succeed, so DNS fails"
        found = network.explain_dns(subject.kube) or Conclusion("")
        fix = REPAIR_ZONE if path.exposure.is_shared else "repair the cluster's DNS"
    else:
        text = "connections to the proxies' pods succeed, so the Service's address fails"
        found = network.explain_kube_proxy(subject.kube) or Conclusion("")
        fix = "repair kube-proxy or its replacement"
    return Conclusion("; ".join(filter(None, (text, found.text))), found.fix or fix)


def allow_egress(subject: Subject) -> Conclusion | None:
    """Return the NetworkPolicy that lets the calling workload reach the proxies."""
    path = subject.evidence.path
    if not path.workload:
        return None
    labels = namespaces.read_labels(subject.context, path.origin, path.workload)
    client = Party("", {"metadata": {"name": path.workload, "namespace": path.origin.namespace, "labels": labels}})
    selectors = [{"matchLabels": POD_LABELS}]
    servers = [replace(each, selectors=selectors) for each in network.read_parties(subject.kube, subject.proxies)]
    flows = [Flow(client, each, path.port.proxy_port) for each in servers]
    found = network.explain_flows(subject.kube, flows)
    return Conclusion("", found.fix) if found else None


def explain_consul(subject: Subject) -> Conclusion | None:
    """Return why the proxies can't reach the Consul servers."""
    kube = subject.kube
    namespace = subject.context.get_cluster(subject.side.place.datacenter).namespace
    for volume in slow_observations.find_full_volumes(kube, namespace):
        if volume.is_certain:
            problem = server_checks.describe_volume(subject.side.place.datacenter, volume)
            return Conclusion(problem.text, fill_placeholders(problem.fix, kube.context, namespace))
    servers = list_pods(kube, namespace, SERVER_SELECTOR)
    unready = pods.explain_workload(kube, Ref("StatefulSet", SERVERS, namespace), SERVER_SELECTOR)
    return unready or network.explain_policies(kube, subject.proxies, servers, HTTPS_PORT)


def compare_callers(subject: Subject) -> Conclusion | None:
    """Return the calling proxies that get no response, if others get one."""
    evidence = subject.evidence
    there = evidence.path.server.datacenter
    reports = zip(evidence.source.serving, evidence.imports, strict=True)
    states = {pod: each[there]["state"] for pod, each in reports if there in each}
    failing = [pod for pod in subject.proxies if states.get(get_name(pod)) == UNREACHABLE]
    working = [pod for pod in subject.proxies if states.get(get_name(pod), UNREACHABLE) != UNREACHABLE]
    if not failing or not working:
        return None
    parts = (f"this affects only pod {', '.join(map(get_name, failing))}", describe_shared(failing, working))
    return Conclusion("; ".join(filter(None, parts)))


def explain_departure(subject: Subject) -> Conclusion | None:
    """Evaluate the NetworkPolicies between the calling proxies and their mesh gateway."""
    gateways = subject.evidence.gateway_pods.get(subject.evidence.path.caller.datacenter, ())
    return network.explain_policies(subject.kube, subject.proxies, gateways, GATEWAY_CONTAINER_PORT)


def explain_arrival(
    subject: Subject, otherwise: str = "look for problems of the gateways and the servers: meshkit check --deep"
) -> Conclusion | None:
    """Evaluate the NetworkPolicies in front of the destination's proxies."""
    evidence = subject.evidence
    there = evidence.path.server.datacenter
    clients = evidence.gateway_pods.get(there, ()) if evidence.path.crosses else subject.proxies
    servers = list_manifests(evidence.destination.pods)
    return network.explain_policies(subject.context.kube[there], clients, servers, MESH_PORT, otherwise)


def quote_task(task: str, fix: str, subject: Subject) -> Conclusion | None:
    """Return the error of one of the agents' tasks."""
    errors = sorted(page["errors"][task] for page in subject.side.pages.values() if task in page["errors"])
    return Conclusion(f"the proxies report: {errors[0]}", fix) if errors else None
