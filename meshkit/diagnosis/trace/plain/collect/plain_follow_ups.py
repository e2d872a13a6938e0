"""Read what a cause calls for, so that the user needn't: events, logs, and the state of a node's network pods."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence

from meshkit.base.kubernetes import Manifest, get_containers, get_name, get_value, has_condition, is_ready
from meshkit.clusters.pod_problems import get_container_statuses
from meshkit.diagnosis.trace.common.container_readings import PROBLEM
from meshkit.diagnosis.trace.engine.cause import Conclusion
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis
from meshkit.diagnosis.trace.plain.causes.endpoint_comparison import (
    describe_state,
    find_deaf,
    find_failing,
    find_server,
)
from meshkit.diagnosis.trace.plain.causes.route_causes import get_annotations
from meshkit.diagnosis.trace.plain.collect import path_history, policy_readings
from meshkit.diagnosis.trace.plain.collect.cluster_objects import (
    Objects,
    get_cluster,
    get_controller,
    quote_lines,
    read_log,
)
from meshkit.diagnosis.trace.plain.collect.dns_readings import list_dns_pods
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.plain_path import Route
from meshkit.diagnosis.trace.plain.service_meshes import MESHES, get_application

LOG_S = 900.0
MAX_CONCLUSIONS = 3
MIDDLEWARES = "middlewares.v1alpha1.traefik.io"
MIDDLEWARES_ANNOTATION = "traefik.ingress.kubernetes.io/router.middlewares"
NETWORK_PODS = re.compile(
    r"kube-(proxy|router)|calico|canal|cilium|anetd|aws-node$|azure-cns|flannel|weave|antrea|kindnet"
)
"""The names of the DaemonSets that connect a node's pods."""
NODE_PROBLEMS = ("NetworkUnavailable", "MemoryPressure", "PIDPressure")

Conclusions = Iterator[Conclusion]


def read(evidence: PlainEvidence, clusters: Sequence[Objects], found: Diagnosis) -> None:
    """Add conclusions about the cause, and the errors in the log of the pod at the broken hop."""
    code = found.cause.code if found.cause else ""
    backend = evidence.backend
    objects = get_cluster(clusters, backend.context) if backend else clusters[0]
    if reader := SOURCE_READERS.get(code):
        evidence.conclusions[code] = list(reader(evidence, clusters[0]))[:MAX_CONCLUSIONS]
    elif reader := DESTINATION_READERS.get(code):
        evidence.conclusions[code] = list(reader(evidence, objects))[:MAX_CONCLUSIONS]
    elif code == "mesh_policy_denies":
        evidence.authorization = policy_readings.read_authorization(objects, evidence)
    elif code == "route_refuses" and evidence.route:
        evidence.middlewares = _list_middlewares(objects, evidence.route)
    if not any(map(PROBLEM.search, evidence.log_lines)):
        _read_logs(evidence, clusters[0], objects, found)


def _read_logs(evidence: PlainEvidence, home: Objects, objects: Objects, found: Diagnosis) -> None:
    code = found.cause.code if found.cause else ""
    if found.first_broken in ("destination pod", "application"):
        _read_destination_log(evidence, objects)
    elif found.first_broken == "dns" and evidence.uses_cluster_dns and code in DNS_SERVER_CODES:
        for pod in list_dns_pods(home)[:2]:
            _add_log(evidence, home, pod, get_application(pod)["name"])
    elif found.first_broken == "source pod":
        for name in {each["name"] for each in get_containers(evidence.pod)} & MESHES.keys():
            _add_log(evidence, home, evidence.pod, name)


def _read_destination_log(evidence: PlainEvidence, objects: Objects) -> None:
    if not (backend := evidence.backend):
        return
    endpoint = next(iter((*find_failing(evidence), *find_deaf(evidence), *backend.ready)), None)
    if endpoint and endpoint.pod:
        _add_log(evidence, objects, endpoint.pod, find_server(endpoint.pod, endpoint.port)["name"])
    elif backend.pods:
        pod = backend.pods[0]
        unready = (each["name"] for each in get_container_statuses(pod) if not each.get("ready"))
        _add_log(evidence, objects, pod, next(unready, get_application(pod)["name"]))


def _add_log(evidence: PlainEvidence, objects: Objects, pod: Manifest, container: str) -> None:
    """Quote the errors of a container. While it waits for its restart, Kubernetes returns the log of its last run."""
    if errors := [line for line in read_log(objects.kube, pod, container, LOG_S) if PROBLEM.search(line)]:
        evidence.log_lines = quote_lines(errors, evidence.options.headers)
        evidence.log_pod = get_name(pod)


def _read_last_warning(objects: Objects, manifest: Manifest, kinds: Sequence[str]) -> Conclusions:
    """Yield the last warning of an object. A Deployment's warnings are those of its ReplicaSets."""
    for event in reversed(path_history.list_warnings(objects, manifest["metadata"]["namespace"])):
        kind = event["involvedObject"].get("kind")
        name = event["involvedObject"].get("name", "")
        if kind in kinds and get_name(manifest) == (name.rpartition("-")[0] if kind == "ReplicaSet" else name):
            yield Conclusion(f"{kind} {name} has {path_history.describe_event(event)}")
            return


def _read_pod_events(evidence: PlainEvidence, objects: Objects) -> Conclusions:
    if evidence.backend and evidence.backend.pods:
        yield from _read_last_warning(objects, evidence.backend.pods[0], ["Pod"])


def _read_service_events(evidence: PlainEvidence, objects: Objects) -> Conclusions:
    if evidence.backend:
        yield from _read_last_warning(objects, evidence.backend.service, ["Service"])


def _read_workload_events(evidence: PlainEvidence, objects: Objects) -> Conclusions:
    if evidence.backend:
        yield from _read_last_warning(
            objects, evidence.backend.workloads[0], ["ReplicaSet", "StatefulSet", "DaemonSet"]
        )


def _list_middlewares(objects: Objects, route: Route) -> list[Manifest]:
    """Return the Middlewares of a route that are in its own namespace."""
    references = get_annotations(route.manifest).get(MIDDLEWARES_ANNOTATION, "").replace(" ", "").split(",")
    namespace = route.manifest["metadata"]["namespace"]
    found = objects.list_custom(MIDDLEWARES, namespace) if any(references) else None
    return [each for each in found or () if f"{namespace}-{get_name(each)}@kubernetescrd" in references]


def _read_dns_pods(evidence: PlainEvidence, home: Objects) -> Conclusions:
    if evidence.uses_cluster_dns:
        yield from (
            Conclusion(f"DNS pod {get_name(pod)} {describe_state(pod)}")
            for pod in list_dns_pods(home)
            if not is_ready(pod)
        )


def _read_nodes(evidence: PlainEvidence, home: Objects) -> Conclusions:
    """Yield the problems of the source's node, and of the nodes whose endpoints accept no connections."""
    silent = [each.node for each, found in evidence.direct.items() if all(a.stage == "connect" for a in found)]
    names = [evidence.pod["spec"]["nodeName"], *([] if evidence.is_remote else silent[:2])]
    for name in filter(None, dict.fromkeys(names)):
        node = home.get("Node", name)
        if node and get_value(node, "status.conditions"):
            if not has_condition(node, "Ready"):
                yield Conclusion(f"node {name} is not ready")
            yield from (
                Conclusion(f"node {name} reports {each}") for each in NODE_PROBLEMS if has_condition(node, each)
            )
        for pod in home.list("Pod", fields=f"spec.nodeName={name}") or ():
            kind, owner = get_controller(pod)
            if kind == "DaemonSet" and NETWORK_PODS.search(owner) and not is_ready(pod):
                yield Conclusion(
                    f"pod {pod['metadata']['namespace']}/{get_name(pod)} on node {name} {describe_state(pod)}"
                )


Reader = Callable[[PlainEvidence, Objects], Conclusions]
DNS_SERVER_CODES = ("", "dns_no_endpoints", "dns_server_error", "dns_unreliable", "dns_slow", "dns_upstream_failing")
NODE_CODES = ("", "service_not_forwarded", "works_elsewhere", "blocked_between_nodes", "no_route", "endpoint_failing")
SOURCE_READERS: dict[str, Reader] = {
    **dict.fromkeys(DNS_SERVER_CODES, _read_dns_pods),
    **dict.fromkeys(NODE_CODES, _read_nodes),
}
"""The readers for the source's cluster, by the code of the cause. The empty code is a failure without a cause."""
DESTINATION_READERS: dict[str, Reader] = {
    "destination_not_ready": _read_pod_events,
    "load_balancer_pending": _read_service_events,
    "service_no_pods": _read_workload_events,
}
