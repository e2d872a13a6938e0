"""Detect causes in a Service's selector, ports and endpoints."""

from __future__ import annotations

import difflib
from collections.abc import Mapping

from meshkit.base.kubernetes import get_containers, get_labels, get_name
from meshkit.base.model.problems import Problem, Problems
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.plain.causes import repairs
from meshkit.diagnosis.trace.plain.causes.endpoint_comparison import find_empty
from meshkit.diagnosis.trace.plain.network_policies import get_stable_labels
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.plain_path import Backend, Endpoint
from meshkit.diagnosis.trace.plain.pod.trace_messages import TIMEOUT

CAUSES = Causes[PlainEvidence]("service")
SIMILAR = 0.8
HTTP_PORT = 80


def _format(labels: Mapping[str, str]) -> str:
    return ",".join(f"{key}={value}" for key, value in labels.items())


@CAUSES.add(
    "service_port_unknown",
    "the Service doesn't have the port",
    symptom="connections time out or are refused",
    evidence="no port of the Service has this number and protocol",
    fix="connect to one of the Service's ports, or add the port: {kubectl} describe service {service}",
    examines="service",
)
def _detect_service_port_unknown(e: PlainEvidence) -> Problems:
    if (backend := e.backend) and backend.lacks_port and not e.works and e.may_not_connect:
        ports = (f"{p['port']}/{p['protocol']} (targetPort {p['targetPort']})" for p in backend.spec.get("ports", ()))
        text = f"{backend} has no port {backend.port}/{backend.transport}, only {', '.join(ports)}"
        if e.redirects:
            yield Problem(text, fix="correct the redirect's port, in nginx with absolute_redirect off, or add the port")
        elif e.target.scheme == "https" and [each["port"] for each in backend.spec.get("ports", ())] == [HTTP_PORT]:
            yield Problem(text, fix="use http://{host}, or add TLS to the server and its port to the Service")
        else:
            yield Problem(text, fix=_add_port(backend), subject=backend.name)


def _add_port(backend: Backend) -> str:
    """Return a fix that adds the port, if only one of the pods' ports can be meant."""
    ports = backend.spec.get("ports") or []
    meant = [each for each in ports if backend.port in (each["port"], each["targetPort"])] or ports
    if len(meant) != 1:
        return ""
    name = f"{backend.transport.lower()}{backend.port}"
    added = {"name": name, "port": backend.port, "protocol": backend.transport, "targetPort": meant[0]["targetPort"]}
    named = [{"name": f"{each['protocol'].lower()}{each['port']}", **each} for each in ports]
    command = repairs.set_service_field(backend, "ports", [*named, added])
    own = f"{meant[0]['port']}/{meant[0]['protocol']}"
    return f"connect to port {own}, or add the port: {command}" if backend.spec.get("selector") else ""


@CAUSES.add(
    "service_no_pods",
    "the Service's workload has no pods",
    symptom="connections are refused",
    evidence="the selector matches a workload's template, but no pod",
    fix="remove what keeps the workload from creating pods: {kubectl} get events",
)
def _detect_service_no_pods(e: PlainEvidence) -> Problems:
    if (backend := find_empty(e)) and backend.workloads:
        name = get_name(backend.workloads[0])
        replicas = backend.workloads[0]["spec"].get("replicas")
        if replicas == 0:
            kind = "statefulset" if "podManagementPolicy" in backend.workloads[0]["spec"] else "deployment"
            command = repairs.create_command(backend.context, "scale", kind, backend.workloads[0], "--replicas=1")
            yield Problem(f"{backend} selects {name}, which is scaled to zero", fix=f"start a pod: {command}")
        else:
            yield Problem(f"{backend} selects {name}, which has no pod")


@CAUSES.add(
    "service_selects_nothing",
    "the Service's selector matches no pod",
    symptom="connections are refused",
    evidence="the Service has no endpoints, and no pod or workload in its namespace has all the labels",
    fix="make the selector and the pods' labels agree: {kubectl} get pods --show-labels",
)
def _detect_service_selects_nothing(e: PlainEvidence) -> Problems:
    if (backend := find_empty(e)) and backend.destination.selects_no_pod and not backend.workloads:
        selector = backend.spec["selector"]
        meant = _correct_selector(backend)
        pods = [pod for pod in backend.neighbors if meant.items() <= get_labels(pod).items()]
        known = {_format(get_stable_labels(pod)): get_name(pod) for pod in pods}
        closest = difflib.get_close_matches(_format(selector), known, n=1, cutoff=0 if meant else 0.4)
        near = [f"pod {known[each]} has {each}" for each in closest]
        fix = f"select these pods: {repairs.set_service_field(backend, 'selector', meant)}" if meant else ""
        yield Problem(
            "; ".join((f"{backend} selects {_format(selector)}", *near)), fix=fix, subject=backend.name if meant else ""
        )


def _correct_selector(backend: Backend) -> dict[str, str]:
    """Return the selector for the only group of pods that differs by a typo, or by one label that they lack."""
    selector = backend.spec["selector"]
    found = []
    for labels in map(get_labels, backend.neighbors):
        similar = {
            key: labels[key]
            for key, value in selector.items()
            if key in labels and difflib.get_close_matches(value, [labels[key]], cutoff=SIMILAR)
        }
        lacking = selector.keys() - labels.keys()
        if similar and len(lacking) <= 1 and len(similar) + len(lacking) == len(selector) and similar not in found:
            found.append(similar)
    return found[0] if len(found) == 1 else {}


@CAUSES.add(
    "service_target_port_unknown",
    "the Service's targetPort is a name that no pod has",
    symptom="connections are refused, although the pods are ready",
    evidence="no container of the selected pods has a port with this name",
    fix="use the name or number of a container's port as targetPort: {kubectl} describe service {service}",
    examines="service",
)
def _detect_service_target_port_unknown(e: PlainEvidence) -> Problems:
    if (backend := find_empty(e)) and backend.pods and backend.destination.lacks_named_port:
        pod = backend.pods[0]
        ports = [port["containerPort"] for each in get_containers(pod) for port in each.get("ports") or ()]
        command = repairs.set_port_field(backend, "targetPort", ports[0]) if len(ports) == 1 else ""
        text = f"{backend} has targetPort {backend.destination.target_port}, and pod {get_name(pod)} has no such port"
        yield Problem(text, fix=command and f"use the pod's only port: {command}", subject=backend.name)


@CAUSES.add(
    "service_no_endpoints",
    "the Service has no selector and no ready endpoint",
    symptom="connections are refused",
    evidence="no EndpointSlice of the Service has a ready address for the port",
    fix="add a selector, or an EndpointSlice with the same port name: {kubectl} describe service {service}",
    examines="service",
)
def _detect_service_no_endpoints(e: PlainEvidence) -> Problems:
    if (backend := find_empty(e)) and not backend.spec.get("selector"):
        yield Problem(f"{backend} has no selector, and no ready endpoint for port {backend.port}")


@CAUSES.add(
    "service_local_only",
    "internalTrafficPolicy is Local, and the source's node has no endpoint",
    symptom="connections time out from some nodes",
    evidence="all ready endpoints are on other nodes",
    fix="run a pod on each node, or set internalTrafficPolicy to Cluster: {kubectl} get service {service} -o yaml",
    examines="service",
)
def _detect_service_local_only(e: PlainEvidence) -> Problems:
    backend = e.first.backend
    node = e.pod["spec"]["nodeName"]
    if backend and backend.entrance == "cluster IP" and backend.spec.get("internalTrafficPolicy") == "Local":
        is_elsewhere = backend.ready and node not in {each.node for each in backend.ready}
        if is_elsewhere and e.may_not_connect and not e.is_remote:
            command = repairs.set_service_field(backend, "internalTrafficPolicy", "Cluster")
            fix = f"run a pod on each node, or use the pods of all nodes: {command}"
            yield Problem(f"{backend} has no ready endpoint on node {node}", fix=fix, subject=backend.name)


@CAUSES.add(
    "service_endpoint_dead",
    "the Service's own list of endpoints has only addresses that don't accept connections",
    symptom="connections time out or are refused",
    evidence="the Service has no selector, and direct connections to its endpoints fail too",
    fix="update the addresses, or trace the path to one of them: {kubectl} describe service {service}",
    severity="suspected",
    examines="service",
)
def _detect_service_endpoint_dead(e: PlainEvidence) -> Problems:
    is_manual = e.backend and not e.backend.spec.get("selector") and not any(each.pod for each in e.direct)
    results = [each for found in e.direct.values() for each in found]
    if is_manual and results and all(each.stage == "connect" for each in results) and e.leg.is_allowed:
        yield Problem(f"{e.backend} has no selector; {next(iter(e.direct))} fails ({results[0]})")


@CAUSES.add(
    "service_not_forwarded",
    "the source's node doesn't forward the Service's address to its current pods",
    symptom="the pods work, but the Service doesn't",
    evidence="connections to the cluster IP fail, and all connections to the endpoints succeed",
    fix="restart kube-proxy or its replacement on node {node}, so that it writes the Service's rules again: "
    "{kubectl_all} -n kube-system get pods -o wide",
    severity="suspected",
)
def _detect_service_not_forwarded(e: PlainEvidence) -> Problems:
    results = [each for found in e.direct.values() for each in found]
    is_frequent = sum(each.stage == "connect" for each in e.attempts) > len(e.attempts) / 4
    is_clean = results and all(each.ok and not each.syn_retransmits for each in results) and not e.departed
    if (
        (backend := e.backend)
        and backend.entrance == "cluster IP"
        and is_frequent
        and is_clean
        and len(e.direct) == len(backend.ready)
    ):
        text = f"at {e.addresses[0]}, {e.describe_failures()}; all direct requests to the endpoints work"
        if endpoint := _find_untranslated(e):
            text += f"; the handshakes of {endpoint} on the source's node get reset, so its replies bypass the NAT"
            fix = "load the module br_netfilter on node {node}, and set net.bridge.bridge-nf-call-iptables to 1"
            yield Problem(text, fix=fix)
        else:
            yield Problem(text)


def _find_untranslated(e: PlainEvidence) -> Endpoint | None:
    """Return an endpoint on the source's node whose replies keep its own address, so that the source resets them."""
    reset = [each for each, inside in e.inside.items() if inside.count("EmbryonicRsts")]
    is_local = {each.node for each in reset} == {e.pod["spec"].get("nodeName")}
    return reset[0] if is_local and e.failure and e.failure.error == TIMEOUT else None
