"""Examine the pods of an exposed application."""

from __future__ import annotations

import json
import shlex
import ssl
from contextlib import suppress

from meshkit.base.kubernetes import get_labels, get_name, get_value, is_ready, kubectl
from meshkit.diagnosis.trace.common.pod_reader import parse_pod
from meshkit.diagnosis.trace.engine.cause import Conclusion
from meshkit.diagnosis.trace.exposed.follow_ups.subject import Subject
from meshkit.diagnosis.trace.follow_ups import network, pods
from meshkit.diagnosis.trace.mesh.collect.clusters import read_sockets
from meshkit.diagnosis.trace.plain.policies import find_port
from meshkit.services.expose.pod.proxy_names import REFUSED

TLS_RECORDS = (b"\x15\x03", b"\x16\x03")
"""The start of an alert and of a handshake message (RFC 8446, section 5.1)."""
TLS_S = 2.0


def explain_selector(subject: Subject) -> Conclusion | None:
    """Return why the Service selects no pod."""
    service = subject.evidence.service
    selector = get_value(service, "spec.selector")
    if not service or not selector or subject.pods:
        return None
    kube = subject.kube
    namespace = subject.evidence.path.home.namespace
    command = kubectl(kube.context, namespace)
    for kind in ("Deployment", "StatefulSet"):
        for workload in kube.list(kind, namespace):
            if selector.items() <= (get_value(workload, "spec.template.metadata.labels") or {}).items():
                fix = f"find out why it creates no pod: {command} describe {kind.lower()} {get_name(workload)}"
                unknown = Conclusion(f"the selector matches {kind} {get_name(workload)}", fix)
                return pods.explain_replicas(kube, kind, workload) or unknown
    labels = [get_labels(pod).items() for pod in kube.list("Pod", namespace, only=("metadata",))]
    missing = min((selector.items() - each for each in labels), key=len, default=selector.items())
    if not missing:
        return None
    text = f"the selector matches no pod or workload, because of {', '.join(sorted(map('='.join, missing)))}"
    return Conclusion(text, f"correct the Service's selector. List the labels: {command} get pods --show-labels")


def explain_port_name(subject: Subject) -> Conclusion | None:
    """Return a target port whose name no pod has."""
    ports = get_value(subject.evidence.service, "spec.ports") or ()
    target = next((each.get("targetPort") for each in ports if each["port"] == subject.evidence.path.port.port), None)
    if not isinstance(target, str) or not subject.pods or any(find_port(pod, target) for pod in subject.pods):
        return None
    return Conclusion(f"no pod has a port with the name {target}", "correct targetPort in the Service")


def explain_unready(subject: Subject) -> Conclusion | None:
    """Return why no pod is ready. A running member may wait for peers that can't reach it until it is ready."""
    evidence = subject.evidence
    if not evidence.service or any(map(is_ready, subject.pods)):
        return None
    if exited := pods.explain_exit(subject.kube, subject.pods):
        return exited
    found = pods.explain_unready(subject.kube, subject.pods)
    is_running = any(get_value(pod, "status.phase") == "Running" for pod in subject.pods)
    if found and is_running and evidence.path.exposure.member and not evidence.publishes_unready:
        return Conclusion(found.text)
    return found


def explain_listener(subject: Subject) -> Conclusion | None:
    """Compare the target port with the sockets of a pod that refuses connections."""
    refusing = [at for at, result in subject.evidence.connections.items() if result == REFUSED]
    found = subject.evidence.application.find_pods(refusing[:1])
    if not found:
        return None
    pod = parse_pod(found[0])
    port = int(refusing[0].rpartition(":")[2])
    sockets = read_sockets(subject.kube, pod)
    if sockets.is_listening(pod.address, port):
        return Conclusion(f"pod {pod.name} listens on port {port}")
    if bound := sockets.get_bound(port):
        return Conclusion(f"pod {pod.name} listens only on {', '.join(bound)}", "let the application listen on 0.0.0.0")
    others = sorted({number for _, number in sockets.listeners if sockets.is_listening(pod.address, number)})
    if not others:
        command = f"{kubectl(subject.kube.context, pod.namespace)} logs {pod.name} --all-containers --tail 50"
        return Conclusion(
            f"pod {pod.name} listens on no port", f"start the application's server. Read its log: {command}"
        )
    text = f"pod {pod.name} doesn't listen on port {port}, but on {', '.join(map(str, others))}"
    return Conclusion(text, _create_port_fix(subject, port, others))


def _create_port_fix(subject: Subject, port: int, others: list[int]) -> str:
    """Return a fix that changes the Service only if that can't break working pods or the clients of a member."""
    evidence = subject.evidence
    path = evidence.path
    if path.exposure.member or set(evidence.connections.values()) != {REFUSED}:
        return f"let the application listen on port {port}"
    command = kubectl(subject.kube.context, path.home.namespace)
    name = path.exposure.service
    if len(others) > 1 or len(get_value(evidence.service, "spec.ports") or ()) > 1:  # such as a port for metrics
        fix = f"set targetPort in Service {name} to the application's port"
        return f"{fix}. Show the Service's ports: {command} describe service {name}"
    patch = json.dumps({"spec": {"ports": [{"port": path.port.port, "targetPort": others[0]}]}})
    return f"correct the target port: {command} patch service {name} -p {shlex.quote(patch)}"


def explain_policies(subject: Subject) -> Conclusion | None:
    """Evaluate the NetworkPolicies between the proxies and the application."""
    evidence = subject.evidence
    addresses = evidence.affected or evidence.application.addresses
    if not addresses:
        return None
    port = int(addresses[0].rpartition(":")[2])
    otherwise = network.create_plugin_fix(subject.kube) if evidence.affected else ""
    return network.explain_policies(subject.kube, subject.proxies, subject.pods, port, otherwise)


def explain_tls(subject: Subject) -> Conclusion | None:
    """Return whether a pod that closes HTTP connections answers the start of a TLS handshake."""
    path = subject.evidence.path
    addresses = subject.evidence.affected or subject.evidence.application.addresses
    found = subject.evidence.application.find_pods(addresses[:1])
    if not found:
        return None
    port = int(addresses[0].rpartition(":")[2])
    reply = subject.kube.loopback_send(get_name(found[0]), path.home.namespace, port, _create_client_hello(), TLS_S)
    if not reply.data.startswith(TLS_RECORDS):
        return Conclusion("the port doesn't answer TLS either")
    fix = f"let callers use TLS, and repeat the exposure with --protocol {path.port.port}=tcp"
    if path.exposure.is_shared:
        fix = f"let callers use TLS, and remove appProtocol from port {path.port.port} of the Service"
    return Conclusion("the port expects TLS", "expose a port without TLS" if path.exposure.jwt else fix)


def _create_client_hello() -> bytes:
    outgoing = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).wrap_bio(
            ssl.MemoryBIO(), outgoing, server_hostname="localhost"
        ).do_handshake()
    return outgoing.read()
