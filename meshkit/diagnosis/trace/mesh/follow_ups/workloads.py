"""Examine the pods of services, mesh gateways and Consul servers."""

from __future__ import annotations

from meshkit.base.kubernetes import get_name, get_value, kubectl
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.diagnosis.trace.common.evidence import list_manifests
from meshkit.diagnosis.trace.engine.cause import Conclusion
from meshkit.diagnosis.trace.engine.hops import CONTROL_PLANE, GATEWAY_HOPS
from meshkit.diagnosis.trace.follow_ups import logs, pods
from meshkit.diagnosis.trace.mesh.collect.clusters import find_pod
from meshkit.diagnosis.trace.mesh.follow_ups.subject import Subject
from meshkit.mesh.consul import envoy_admin
from meshkit.mesh.consul.consul_names import GATEWAY, GATEWAY_SELECTOR, SERVER_SELECTOR, SERVERS


def explain_pod(subject: Subject) -> Conclusion | None:
    """Return why a pod at the hop has exited or is not ready."""
    return pods.explain_exit(subject.kube, subject.pods) or pods.explain_unready(subject.kube, subject.pods)


def explain_gateways(subject: Subject) -> Conclusion | None:
    """Return why the mesh gateway lacks ready pods."""
    return pods.explain_workload(subject.kube, Ref("Deployment", GATEWAY, subject.side.namespace), GATEWAY_SELECTOR)


def explain_servers(subject: Subject) -> Conclusion | None:
    """Return why a datacenter without a known leader lacks ready servers."""
    side = subject.side
    if side.consul and side.consul.leader:
        return None
    return pods.explain_workload(subject.kube, Ref("StatefulSet", SERVERS, side.namespace), SERVER_SELECTOR)


def explain_throttling(subject: Subject) -> Conclusion | None:
    """Return whether a CPU limit slows down a pod at the hop."""
    return pods.explain_throttling(subject.kube, subject.pods)


def quote_service(subject: Subject) -> Conclusion | None:
    """Return the service's latest error."""
    return logs.quote_problem(subject.kube, subject.pods, skipped=envoy_admin.CONTAINERS)


def quote_envoy(subject: Subject) -> Conclusion | None:
    """Return the latest error about connections or the configuration in a pod at the hop."""
    return logs.quote_problem(subject.kube, subject.pods, "gRPC|xDS|ACL|upstream|regist")


def quote_servers(pattern: str, subject: Subject) -> Conclusion | None:
    """Return the latest error of the Consul servers that matches a pattern."""
    return logs.quote_problem(subject.kube, subject.list_servers(), pattern)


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
    return pods.create_replacement_fix(subject.kube, subject.pods[0]) if subject.pods else ""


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
    return pods.explain_unready(subject.kube, list_manifests([pod])) or unregistered


def name_registered_pod(subject: Subject) -> Conclusion | None:
    """Return the pod that has the address with which the service is registered."""
    if not (pod := subject.side.pod):
        return None
    text = f"{subject.service} is registered at {pod.address}, which belongs to pod {pod.namespace}/{pod.name}"
    return Conclusion(text, f"register the sidecar of {subject.service} with the address of its own pod")
