"""Detect causes in the destination's pods: their state, sockets and sidecars."""

from __future__ import annotations

from dataclasses import replace

from meshkit.base.kubernetes import get_containers, get_name, is_ready
from meshkit.base.model.problems import Problem, Problems
from meshkit.diagnosis.trace.common.pod_history import OUT_OF_MEMORY
from meshkit.diagnosis.trace.common.sockets import Sockets
from meshkit.diagnosis.trace.engine.cause import Causes
from meshkit.diagnosis.trace.plain.causes import repairs
from meshkit.diagnosis.trace.plain.causes.endpoints import (
    REVISION,
    WORKLOAD,
    find_deaf,
    find_empty,
    find_failing,
    find_shared,
    list_others,
)
from meshkit.diagnosis.trace.plain.causes.history import add_delay, list_abrupt
from meshkit.diagnosis.trace.plain.causes.mesh_denials import explain_denial
from meshkit.diagnosis.trace.plain.causes.pod_states import describe_state, find_server
from meshkit.diagnosis.trace.plain.evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.path import Endpoint
from meshkit.diagnosis.trace.plain.pod.messages import CLOSED, MESH_DENIED, RESET, TIMEOUT
from meshkit.diagnosis.trace.plain.policies import find_port
from meshkit.diagnosis.trace.plain.sidecars import find_mesh

CAUSES = Causes[PlainEvidence]("destination pod")


def _detect(endpoint: Endpoint, text: str) -> Problem:
    return Problem(f"{endpoint} {text}", names={"pod": get_name(endpoint.pod)} if endpoint.pod else {})


@CAUSES.add(
    "destination_not_ready",
    "no pod of the Service is ready",
    symptom="connections are refused",
    evidence="the selector matches pods, but Kubernetes reports none of them as ready",
    fix="correct what the pod's state and events report: {kubectl} describe pod {pod}",
)
def _detect_destination_not_ready(e: PlainEvidence) -> Problems:
    if (backend := find_empty(e)) and backend.pods:
        pod = backend.pods[0]
        if not any(is_ready(each) and "deletionTimestamp" not in each["metadata"] for each in backend.pods):
            yield Problem(f"0 of {len(backend.pods)} pods are ready; pod {get_name(pod)} {describe_state(pod)}")


@CAUSES.add(
    "destination_terminated",
    "requests fail while destination pods terminate",
    symptom="some requests fail during each rollout, or when the application crashes",
    evidence="a pod that was ready terminated when the requests failed, or its application exited",
    fix="let the pods serve for some seconds after their deletion, for example with a preStop sleep",
)
def _detect_destination_terminated(e: PlainEvidence) -> Problems:
    if e.departed and e.works and e.failure and (e.failure.error or e.may_not_connect):
        text = f"{e.describe_failures()} while pod {', '.join(e.departed[:3])} terminated"
        if abrupt := list_abrupt(e):
            yield Problem(f"{text}; the replaced endpoints have no preStop delay", fix=add_delay(e, abrupt[0]))
        else:
            yield Problem(text, fix="lengthen the pods' preStop delay and their terminationGracePeriodSeconds")
    elif e.exited and e.failure and (e.failure.error or e.may_not_connect):
        pod, how = next(iter(e.exited.items()))
        advice = "raise the container's memory limit" if OUT_OF_MEMORY in how else "remove the reason for the exit"
        fix = f"{advice}: {{kubectl}} describe pod {{pod}}"
        yield Problem(f"{e.describe_failures()}; in pod {pod}, {how}", fix=fix, names={"pod": pod})


@CAUSES.add(
    "destination_loopback_only",
    "the application listens only on an address that other pods can't reach",
    symptom="connections are refused, but a port forward works",
    evidence="the pod's socket table has the port, but not for the pod's address",
    fix="make the application listen on 0.0.0.0 or ::, as with PostgreSQL's listen_addresses or MySQL's bind-address",
)
def _detect_destination_loopback_only(e: PlainEvidence) -> Problems:
    if deaf := find_deaf(e):
        endpoint, sockets = next(iter(deaf.items()))
        if bound := sockets.get_bound(endpoint.port):
            yield _detect(endpoint, f"listens on port {endpoint.port} only at {', '.join(bound)}")


@CAUSES.add(
    "destination_not_listening",
    "nothing listens on the port in the destination pod",
    symptom="connections are refused",
    evidence="the pod's socket table has no listener on the port",
    fix="correct the port or the Service's targetPort, or start the application: "
    "{kubectl} logs {pod} --all-containers --tail 50",
)
def _detect_destination_not_listening(e: PlainEvidence) -> Problems:
    if deaf := find_deaf(e):
        endpoint, sockets = next(iter(deaf.items()))
        if sockets.get_bound(endpoint.port):
            return
        wanted = e.backend.service_port.get("targetPort") if e.backend else None
        wanted = find_port(endpoint.pod, wanted) if endpoint.pod and isinstance(wanted, str) else wanted
        if wanted and e.backend and e.backend.spec.get("clusterIP") == "None" and sockets.get_bound(wanted):
            text = f"listens on port {wanted}, and a headless Service doesn't translate port {endpoint.port}"
            yield replace(_detect(endpoint, text), fix=f"connect to port {wanted}, or use a Service with a cluster IP")
        else:
            ports = ", ".join(map(str, sorted({port for _, port in sockets.listeners})[:10])) or "none"
            text = f"doesn't listen on port {endpoint.port}; its open {e.transport} ports are: {ports}"
            fix = _exclude_workload(e, endpoint) or _correct_port(e, endpoint, sockets)
            yield replace(_detect(endpoint, text), fix=fix)


def _exclude_workload(e: PlainEvidence, endpoint: Endpoint) -> str:
    """Return a fix if the failing endpoints belong to another workload than those that work."""
    failing = list(find_failing(e))
    if endpoint in failing and (workload := find_shared(failing, list_others(e, failing)).get(WORKLOAD)):
        return f"keep the pods of {workload} out of the Service's selector: {{kubectl}} get pods --show-labels"
    return ""


def _correct_port(e: PlainEvidence, endpoint: Endpoint, sockets: Sockets) -> str:
    """Return a fix if no pod has the Service's port, and only one other port or protocol can be meant."""
    backend = e.backend
    if not backend or not endpoint.pod or not backend.service_port or backend.entrance == "pod address" or e.works:
        return ""
    if endpoint.port in sockets.other_ports:
        other = "UDP" if e.transport == "TCP" else "TCP"
        return (
            f"the pod listens on {other}; forward that protocol: {repairs.set_port_field(backend, 'protocol', other)}"
        )
    ports = {port for _, port in sockets.listeners if sockets.is_listening(endpoint.address, port)}
    ports -= {each["targetPort"] for each in backend.spec["ports"]}
    declared = {port["containerPort"] for c in get_containers(endpoint.pod) for port in c.get("ports") or ()}
    if len(meant := ports & declared or ports) != 1:
        return ""
    return f"if the application has started, use its port: {repairs.set_port_field(backend, 'targetPort', meant.pop())}"


@CAUSES.add(
    "accept_queue_full",
    "the application doesn't accept connections fast enough",
    symptom="connections time out, or take a second longer",
    evidence="the pod's counter ListenOverflows rises during the requests",
    fix="find out why the application is blocked, or add replicas: {kubectl} logs {pod} --all-containers --tail 50",
)
def _detect_accept_queue_full(e: PlainEvidence) -> Problems:
    delayed = sum(bool(each.error == TIMEOUT or each.syn_retransmits) for each in e.attempts)
    for endpoint, inside in e.inside.items():
        if (count := inside.count("ListenOverflows")) and (delayed > 1 or (e.plateau and e.plateau.error)):
            found = _detect(endpoint, f"dropped {count} packets, because its accept queue was full")
            yield found if e.failures else replace(found, severity="warning")


@CAUSES.add(
    "istio_mtls_required",
    "the destination accepts only Istio's mutual TLS, and the source has no Istio proxy",
    symptom="connections are reset",
    evidence="a PeerAuthentication sets STRICT for the pod's port",
    fix="add the source to the mesh, or set the port's mode to PERMISSIVE",
)
def _detect_istio_mtls_required(e: PlainEvidence) -> Problems:
    if e.strict_mtls and find_mesh(e.pod) != "Istio" and (not e.failure or e.failure.error in (RESET, CLOSED)):
        yield Problem(f"{e.strict_mtls} sets STRICT, and pod {get_name(e.pod)} has no Istio proxy")


@CAUSES.add(
    "mesh_policy_denies",
    "an authorization policy of the mesh denies the request",
    symptom="requests get status 403",
    evidence="the response is the denial of Envoy or of Linkerd's proxy",
    fix="trace the path that the application uses with --path, or allow the source in the mesh's AuthorizationPolicy",
)
def _detect_mesh_policy_denies(e: PlainEvidence) -> Problems:
    if e.failure and e.failure.marker == MESH_DENIED and not e.lacks_sidecar:
        yield explain_denial(e)


@CAUSES.add(
    "endpoint_roles_differ",
    "the Service mixes a master with read-only replicas",
    symptom="some writes fail with READONLY",
    evidence="the Redis or MongoDB servers behind one cluster IP report different roles",
    fix="send writes to a Service that selects only the master, or let the client ask Sentinel for it: "
    "{kubectl} get services,pods --show-labels",
    severity="warning",
)
def _detect_endpoint_roles_differ(e: PlainEvidence) -> Problems:
    has_roles = e.protocol == "redis" or (e.replica_set and e.replica_set.options.is_direct)
    roles = {each.reply for each in e.all_attempts if has_roles and each.ok and each.reply}
    if len(roles) > 1 and e.backend and e.backend.entrance != "pod address":
        pods = [f"{endpoint} has {found[0].reply}" for endpoint, found in e.direct.items() if found[0].ok]
        yield Problem(", ".join(pods[:5]) or f"the answers have {' and '.join(sorted(roles))}")


@CAUSES.add(
    "endpoint_failing",
    "some endpoints of the Service fail, while others work",
    symptom="some requests fail",
    evidence="all direct requests to one endpoint fail, and all requests to another succeed",
    fix="repair or remove the endpoint: {kubectl} describe service {service}",
    severity="suspected",
)
def _detect_endpoint_failing(e: PlainEvidence) -> Problems:
    for endpoint, result in list(find_failing(e).items())[:3]:
        where = f"on node {endpoint.node} " if endpoint.node else ""
        found = _detect(endpoint, f"{where}fails ({result}), while other endpoints work")
        found = replace(found, fix=_advise_on_failing(e, endpoint))
        yield found if e.failures else replace(found, severity="warning")


def _advise_on_failing(e: PlainEvidence, endpoint: Endpoint) -> str:
    """Return the fix that follows from what the failing endpoints share."""
    if not endpoint.pod:
        return ""
    if fix := _exclude_workload(e, endpoint):
        return fix
    failing = list(find_failing(e))
    shared = find_shared(failing, list_others(e, failing))
    if REVISION in shared:
        advice = f"replace revision {shared[REVISION]} with the revision that works"
    elif "readinessProbe" in find_server(endpoint.pod, endpoint.port):
        advice = "replace the pod, and let its readiness probe test this request, because the probe still passes"
    else:
        advice = "replace the pod, and add a readiness probe, without which failing pods stay in the Service"
    return f"{advice}: {{kubectl}} describe pod {{pod}}"
