"""Detect causes in the destination's pods: their state, their sockets, their sidecars and their past.

The socket table of a pod shows why it refuses connections, and the kernel's counters show a full accept queue.
Pods that end during the trace explain failures that come and go. Restarts and rollouts without a delay are reported
also if the path works now, because they will interrupt it again.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

from meshkit.base.kubernetes import Manifest, get_containers, get_name, get_value
from meshkit.base.model.problems import Problem, Problems
from meshkit.diagnosis.trace.common.application_hop import Destination, find_port
from meshkit.diagnosis.trace.common.pod_history import OUT_OF_MEMORY, PathRestart
from meshkit.diagnosis.trace.engine.cause import Causes, Rank
from meshkit.diagnosis.trace.plain.causes import repairs
from meshkit.diagnosis.trace.plain.causes.endpoint_comparison import (
    REVISION,
    WORKLOAD,
    describe_state,
    find_deaf,
    find_empty,
    find_failing,
    find_server,
    find_shared,
    list_others,
)
from meshkit.diagnosis.trace.plain.causes.policy_causes import explain_mesh_denial
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.plain_path import Endpoint
from meshkit.diagnosis.trace.plain.pod.trace_messages import CLOSED, MESH_DENIED, RESET, TIMEOUT
from meshkit.diagnosis.trace.plain.service_meshes import MESHES, find_mesh

PODS = Causes[PlainEvidence]("destination pod")


def _detect(endpoint: Endpoint, text: str) -> Problem:
    return Problem(f"{endpoint} {text}", names={"pod": get_name(endpoint.pod)} if endpoint.pod else {})


@PODS.add(
    "destination_not_ready",
    "no pod of the Service is ready",
    symptom="connections are refused",
    evidence="the selector matches pods, but Kubernetes reports none of them as ready",
    fix="correct what the pod's state and events report: {kubectl} describe pod {pod}",
)
def _detect_destination_not_ready(e: PlainEvidence) -> Problems:
    if (backend := find_empty(e)) and backend.pods and backend.destination.has_only_unready_pods:
        pod = backend.pods[0]
        yield Problem(f"0 of {len(backend.pods)} pods are ready; pod {get_name(pod)} {describe_state(pod)}")


@PODS.add(
    "destination_terminated",
    "requests fail while destination pods terminate",
    symptom="some requests fail during each rollout, or when the application crashes",
    evidence="a pod that was ready terminated when the requests failed, or its application exited",
    fix="let the pods serve for some seconds after their deletion, for example with a preStop sleep",
)
def _detect_destination_terminated(e: PlainEvidence) -> Problems:
    if e.departed and e.works and e.failure and (e.failure.error or e.may_not_connect):
        text = f"{e.describe_failures()} while pod {', '.join(e.departed[:3])} terminated"
        if abrupt := _list_abrupt(e):
            yield Problem(f"{text}; the replaced endpoints have no preStop delay", fix=_add_delay(e, abrupt[0]))
        else:
            yield Problem(text, fix="lengthen the pods' preStop delay and their terminationGracePeriodSeconds")
    elif e.exited and e.failure and (e.failure.error or e.may_not_connect):
        pod, how = next(iter(e.exited.items()))
        is_out_of_memory = how.reason == OUT_OF_MEMORY
        advice = "raise the container's memory limit" if is_out_of_memory else "remove the reason for the exit"
        fix = f"{advice}: {{kubectl}} describe pod {{pod}}"
        yield Problem(f"{e.describe_failures()}; in pod {pod}, {how}", fix=fix, names={"pod": pod})


@PODS.add(
    "destination_loopback_only",
    "the application listens only on an address that other pods can't reach",
    symptom="connections are refused, but a port forward works",
    evidence="the pod's socket table has the port, but not for the pod's address",
    fix="make the application listen on 0.0.0.0 or ::, as with PostgreSQL's listen_addresses or MySQL's bind-address",
)
def _detect_destination_loopback_only(e: PlainEvidence) -> Problems:
    for endpoint, pod in list(find_deaf(e).items())[:1]:
        if pod.listens_at_other_address:
            yield _detect(endpoint, f"listens on port {pod.port} only at {', '.join(pod.bound_addresses)}")


@PODS.add(
    "destination_not_listening",
    "nothing listens on the port in the destination pod",
    symptom="connections are refused",
    evidence="the pod's socket table has no listener on the port",
    fix="correct the port or the Service's targetPort, or start the application: "
    "{kubectl} logs {pod} --all-containers --tail 50",
)
def _detect_destination_not_listening(e: PlainEvidence) -> Problems:
    for endpoint, pod in list(find_deaf(e).items())[:1]:
        if pod.has_closed_port:
            yield _explain_headless_port(e, endpoint, pod) or _explain_closed_port(e, endpoint, pod)


def _explain_headless_port(e: PlainEvidence, endpoint: Endpoint, pod: Destination) -> Problem | None:
    """Return a problem if the pod listens on the target port of a headless Service."""
    if not e.backend or e.backend.spec.get("clusterIP") != "None":
        return None
    wanted = e.backend.destination.target_port
    if endpoint.pod and isinstance(wanted, str):
        wanted = find_port(endpoint.pod, wanted)
    if wanted not in pod.ports:
        return None
    text = f"listens on port {wanted}, and a headless Service doesn't translate port {endpoint.port}"
    return replace(_detect(endpoint, text), fix=f"connect to port {wanted}, or use a Service with a cluster IP")


def _explain_closed_port(e: PlainEvidence, endpoint: Endpoint, pod: Destination) -> Problem:
    ports = ", ".join(map(str, pod.ports[:10])) or "none"
    found = _detect(endpoint, f"doesn't listen on port {endpoint.port}; its open {e.transport} ports are: {ports}")
    if fix := _exclude_workload(e, endpoint):
        return replace(found, fix=fix)
    if e.backend and (fix := _correct_port(e, endpoint, pod)):
        return replace(found, fix=fix, subject=e.backend.name)
    return found


def _exclude_workload(e: PlainEvidence, endpoint: Endpoint) -> str:
    """Return a fix if the failing endpoints belong to another workload than those that work."""
    failing = list(find_failing(e))
    if endpoint in failing and (workload := find_shared(failing, list_others(e, failing)).get(WORKLOAD)):
        return f"keep the pods of {workload} out of the Service's selector: {{kubectl}} get pods --show-labels"
    return ""


def _correct_port(e: PlainEvidence, endpoint: Endpoint, pod: Destination) -> str:
    """Return a fix if no pod has the Service's port, and only one other port or protocol can be meant."""
    backend = e.backend
    if not backend or not endpoint.pod or not backend.service_port or backend.entrance == "pod address" or e.works:
        return ""
    sockets = e.inside[endpoint].after
    if sockets and endpoint.port in sockets.other_ports:
        other = "UDP" if e.transport == "TCP" else "TCP"
        return (
            f"the pod listens on {other}; forward that protocol: {repairs.set_port_field(backend, 'protocol', other)}"
        )
    ports = set(pod.reachable_ports) - {each["targetPort"] for each in backend.spec["ports"]}
    declared = {port["containerPort"] for c in get_containers(endpoint.pod) for port in c.get("ports") or ()}
    if len(meant := ports & declared or ports) != 1:
        return ""
    return f"if the application has started, use its port: {repairs.set_port_field(backend, 'targetPort', meant.pop())}"


@PODS.add(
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


@PODS.add(
    "istio_mtls_required",
    "the destination accepts only Istio's mutual TLS, and the source has no Istio proxy",
    symptom="connections are reset",
    evidence="a PeerAuthentication sets STRICT for the pod's port",
    fix="add the source to the mesh, or set the port's mode to PERMISSIVE",
)
def _detect_istio_mtls_required(e: PlainEvidence) -> Problems:
    if e.strict_mtls and find_mesh(e.pod) != "Istio" and (not e.failure or e.failure.error in (RESET, CLOSED)):
        yield Problem(f"{e.strict_mtls} sets STRICT, and pod {get_name(e.pod)} has no Istio proxy")


@PODS.add(
    "mesh_policy_denies",
    "an authorization policy of the mesh denies the request",
    symptom="requests get status 403",
    evidence="the response is the denial of Envoy or of Linkerd's proxy",
    fix="trace the path that the application uses with --path, or allow the source in the mesh's AuthorizationPolicy",
)
def _detect_mesh_policy_denies(e: PlainEvidence) -> Problems:
    if e.failure and e.failure.marker == MESH_DENIED and not e.lacks_sidecar:
        yield explain_mesh_denial(e)


@PODS.add(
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


@PODS.add(
    "endpoint_failing",
    "some endpoints of the Service fail, while others work",
    symptom="some requests fail",
    evidence="all direct requests to one endpoint fail, and all requests to another succeed",
    fix="repair or remove the endpoint: {kubectl} describe service {service}",
    severity="suspected",
    examines="service",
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


HISTORY = Causes[PlainEvidence]("destination pod")
FRESH = timedelta(minutes=15)
MAX_RESTARTS = 3
DELAY_S = 10


@HISTORY.add(
    "container_restarted",
    "a container on the path restarted recently",
    symptom="requests failed for a while, and work again",
    evidence="a pod's status has an exit in the last hour; this is a warning if a server or a proxy ran out of memory, "
    "failed its liveness probe, or crashed in the last 15 minutes, and otherwise a note",
    fix="remove the reason for the exit, which the trace names",
    severity="warning",
    rank=Rank.PAST,
)
def _detect_container_restarted(e: PlainEvidence) -> Problems:
    for each in sorted(e.restarts, key=lambda each: (not _is_serious(each), each.restart.age))[:MAX_RESTARTS]:
        text = "; ".join(filter(None, (str(each.restart), each.failed_probe)))
        fix = f"{_advise_on_restart(each)}: {each.restart.create_log_command(each.context)}"
        yield Problem(text, each.context, each.hop, fix=fix, severity="warning" if _is_serious(each) else "note")


def _is_serious(found: PathRestart) -> bool:
    """Return whether the restart may repeat and interrupts the path. Clients often exit because of a broken path."""
    restart = found.restart
    if found.hop == "source pod" and restart.container not in MESHES:
        return False
    has_crashed = restart.exit_code and restart.age < FRESH and restart.reason != "Unknown"  # a node's reboot
    return bool(restart.is_out_of_memory or found.failed_probe or has_crashed)


def _advise_on_restart(found: PathRestart) -> str:
    restart = found.restart
    if restart.is_out_of_memory:
        change = f"limit above {restart.memory_limit}" if restart.memory_limit else "request"
        return f"raise the container's memory {change}; to see what needed the memory, run"
    if found.failed_probe:
        return "correct the liveness probe, or give it more time; to see what the container was doing, run"
    return "correct the error at the end of the container's log"


@HISTORY.add(
    "rollout_without_delay",
    "deleted pods stop at once, while nodes and proxies can still send them requests",
    symptom="a few requests fail during each rollout",
    evidence="during --watch, a pod without a preStop hook was deleted, and no request shows that it kept serving",
    fix="let the pods serve for some seconds after their deletion, with a preStop sleep",
    severity="warning",
)
def _detect_rollout_without_delay(e: PlainEvidence) -> Problems:
    if (abrupt := _list_abrupt(e)) and not e.departed:
        text = f"endpoints were replaced during the watch, and have no preStop delay: {', '.join(map(str, abrupt[:3]))}"
        yield Problem(text, fix=_add_delay(e, abrupt[0]))


def _list_abrupt(e: PlainEvidence) -> list[Endpoint]:
    """Return the endpoints that were deleted during the trace, and whose pods don't delay their end."""
    departures = e.watch.departures if e.watch else []
    ready = e.backend.ready if e.backend else []
    deleted = [each.endpoint for each in departures if not each.kept_serving]
    deleted += [each for each in ready if each.pod and get_name(each.pod) in e.departed]
    return [each for each in deleted if not get_value(_get_server(each), "lifecycle.preStop")]


def _add_delay(e: PlainEvidence, endpoint: Endpoint) -> str:
    """Return a fix that adds a preStop sleep to the destination's workload, or an empty string."""
    change = {"name": _get_server(endpoint)["name"], "lifecycle": {"preStop": {"sleep": {"seconds": DELAY_S}}}}
    command = repairs.patch_server(e, change)
    return command and f"let deleted pods serve for {DELAY_S} more seconds, which replaces the pods: {command}"


def _get_server(endpoint: Endpoint) -> Manifest:
    return find_server(endpoint.pod, endpoint.port) if endpoint.pod else {}
