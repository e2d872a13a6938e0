"""Repeat a failed request from temporary pods: on the source's node, on another node, and in the other cluster."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Message, Progress
from meshkit.base.kubernetes import OS_LABEL, ZONE_LABEL, Manifest, get_labels, get_name, get_value, has_condition
from meshkit.base.model.federation import is_address
from meshkit.clusters.concurrent_calls import call_all
from meshkit.clusters.session import AnySession
from meshkit.diagnosis.trace.plain.causes.endpoint_comparison import find_failing
from meshkit.diagnosis.trace.plain.causes.plain_network_causes import find_crossing
from meshkit.diagnosis.trace.plain.collect import source_access
from meshkit.diagnosis.trace.plain.collect.cluster_objects import Objects
from meshkit.diagnosis.trace.plain.collect.experiments import MAX_ENDPOINTS
from meshkit.diagnosis.trace.plain.collect.source_access import Agent, start_agent
from meshkit.diagnosis.trace.plain.path_record import MIN_SAMPLES, Origin, Variation
from meshkit.diagnosis.trace.plain.plain_evidence import PlainEvidence
from meshkit.diagnosis.trace.plain.plain_path import Endpoint
from meshkit.diagnosis.trace.plain.pod.trace_messages import Attempt, Lookup, Question, Request

UNSPECIFIC = frozenset({"no_route", "port_filtered", "service_not_forwarded", "endpoint_failing", "handshakes_lost"})
"""Causes that don't show whether other sources are affected too."""

TIMEOUT_S = 1.5
"""Enough for one lost packet. Only a success leads to a conclusion."""

NODE_FIELDS = ("metadata.name", "metadata.labels", "spec.taints", "spec.unschedulable", "status.conditions")
OTHER_SOURCES = "other sources"
UNUSED_PORT = 64_999
"""A port above those that Linux and Kubernetes assign. Security groups for nodes usually allow high ports."""


class Comparison(NamedTuple):
    """A task for a stand-in of ``pod`` in a context. With ``endpoints``, the request goes to each of them."""

    origin: Origin
    context: str
    pod: Manifest
    task: Request | Question
    endpoints: Sequence[Endpoint] = ()


def compare(
    session: AnySession, evidence: PlainEvidence, clusters: Sequence[Objects], confirm: Callable[[str], None]
) -> None:
    """Add the results from other sources to the evidence, after asking the user."""
    planned = []
    for each in (*_plan(evidence, clusters), *_plan_crossing(evidence), *_plan_endpoints(evidence)):
        if obstacle := source_access.find_obstacle(session.kube[each.context], each.pod, "stand-in", evidence.options):
            evidence.unavailable[f"requests from {each.origin.text}"] = obstacle
        else:
            planned.append(each)
    if not planned:
        return
    places = "; ".join(each.origin.text for each in planned)
    try:
        session.observe(Message(f"to narrow the failure down, the trace needs temporary pods: {places}"))
        confirm("Create the pods?")
    except MeshkitError:
        evidence.unavailable[f"requests from {OTHER_SOURCES}"] = "they need temporary pods; allow them with --yes"
        return
    session.observe(Progress(source_access.TASK, f"comparing with {OTHER_SOURCES}", evidence.context))
    results, errors = call_all({each.origin: partial(_run, session, evidence, each) for each in planned})
    for each in planned:
        if (found := results.get(each.origin)) and each.endpoints:
            evidence.nearby = {one: found[place :: len(each.endpoints)] for place, one in enumerate(each.endpoints)}
        elif found:
            evidence.origins[each.origin] = found
    evidence.unavailable |= {f"requests from {origin.text}": error.text for origin, error in errors.items()}


def try_unused_port(evidence: PlainEvidence, agent: Agent) -> None:
    """Find out whether any packets reach a pod on another node. A refused connection shows that they do."""
    if (
        (crossing := find_crossing(evidence))
        and crossing.node == evidence.pod["spec"]["nodeName"]
        and not evidence.mesh
    ):
        request = Request(crossing.endpoint.address, UNUSED_PORT, connect_timeout_s=TIMEOUT_S)
        evidence.variations[Variation.UNUSED_PORT] = [agent.send(request)]


def _run(session: AnySession, evidence: PlainEvidence, comparison: Comparison) -> list[Attempt | Lookup]:
    kube = session.kube[comparison.context]
    tasks = [comparison.task]
    if comparison.endpoints and isinstance(comparison.task, Request):
        tasks = [replace(comparison.task, address=each.address, port=each.port) for each in comparison.endpoints]
    with (
        source_access.start_stand_in(session, kube, comparison.pod, evidence.options.image, 0) as container,
        start_agent(kube, container) as agent,
    ):
        return agent.run(tasks * (1 if evidence.risk else MIN_SAMPLES))


def _plan(evidence: PlainEvidence, clusters: Sequence[Objects]) -> Iterator[Comparison]:
    if not (task := _find_task(evidence)):
        return
    pod = evidence.pod
    node = pod["spec"]["nodeName"]
    if evidence.via == "ephemeral" and not pod["spec"].get("hostNetwork"):
        yield Comparison(Origin("pod", f"another pod on node {node}"), evidence.context, pod, task)
    crossing = find_crossing(evidence)
    if other := _choose_node(clusters[0], pod, avoided=crossing.endpoint.node if crossing else ""):
        yield Comparison(Origin("node", f"a pod on node {other}"), evidence.context, _move(pod, other), task)
    backend = evidence.first.backend
    if backend and backend.pods and evidence.is_remote and isinstance(task, Request):
        if is_address(address := backend.spec.get("clusterIP", "")) and not evidence.direct:
            task = replace(task, address=address, port=backend.port)
        origin = Origin("cluster", f"a pod in {backend.context}/{backend.namespace}")
        yield Comparison(origin, backend.context, _create_neighbor(backend.pods[0]), task)


def _plan_crossing(evidence: PlainEvidence) -> Iterator[Comparison]:
    """Connect to a pod from its own node, and from the node of the ingress controller in front of it."""
    if not (crossing := find_crossing(evidence)):
        return
    node, endpoint = crossing
    task = Request(endpoint.address, endpoint.port, connect_timeout_s=TIMEOUT_S)
    origin = Origin("destination node", f"a pod on the destination's node {endpoint.node}")
    yield Comparison(origin, evidence.context, _move(evidence.pod, endpoint.node), task)
    if evidence.leg is not evidence.first:
        origin = Origin("proxy node", f"a pod on the ingress controller's node {node}")
        yield Comparison(origin, evidence.context, _move(evidence.pod, node), task)


def _plan_endpoints(evidence: PlainEvidence) -> Iterator[Comparison]:
    """Test each endpoint from its own namespace, if some requests fail and the source can't choose the endpoint."""
    backend = evidence.backend
    if not backend or not backend.pods or not evidence.request or not (evidence.works and evidence.failures):
        return
    if len(backend.ready) > 1 and backend.ready[0] not in evidence.direct and not find_failing(evidence):
        scheme = evidence.scheme if evidence.leg is evidence.first else "tcp"
        task = replace(evidence.request, scheme=scheme, connect_timeout_s=TIMEOUT_S, max_bytes=0)
        origin = Origin("cluster", f"a pod in {backend.context}/{backend.namespace}")
        yield Comparison(
            origin, backend.context, _create_neighbor(backend.pods[0]), task, backend.ready[:MAX_ENDPOINTS]
        )


def _move(pod: Manifest, node: str) -> Manifest:
    return {**pod, "spec": {**pod["spec"], "nodeName": node}}


def _find_task(evidence: PlainEvidence) -> Request | Question | None:
    """Return what always fails without an answer. Another source would get the same answer from the server."""
    if evidence.failed_lookup:
        return Question(evidence.target.host, tries=2) if evidence.failed_lookup.silent else None
    request = evidence.request
    failure = evidence.failure
    if not request or evidence.proxied:
        return None
    if failing := [each for each in find_failing(evidence) if each in evidence.direct]:
        endpoint = failing[0]
        failure = evidence.direct[endpoint][0]
        request = replace(request, address=endpoint.address, port=endpoint.port)
    if not failure or failure.is_answer or (evidence.works and request is evidence.request):
        return None
    if evidence.risk and failure.stage != "connect":
        return None
    return replace(request, connect_timeout_s=TIMEOUT_S, timeout_s=min(request.timeout_s, TIMEOUT_S), max_bytes=0)


def _choose_node(home: Objects, pod: Manifest, avoided: str) -> str:
    """Return another ready node without taints on which the pod could run. Prefer the pod's own zone."""
    nodes = {get_name(each): each for each in home.list("Node", only=NODE_FIELDS) or ()}
    own = get_labels(nodes.pop(pod["spec"]["nodeName"], {"metadata": {}}))
    nodes.pop(avoided, None)
    wanted = {OS_LABEL: "linux", **pod["spec"].get("nodeSelector", {})}
    usable = [
        node
        for node in nodes.values()
        if has_condition(node, "Ready")
        and not (get_value(node, "spec.taints") or get_value(node, "spec.unschedulable"))
        and wanted.items() <= get_labels(node).items()
    ]
    zone = own.get(ZONE_LABEL)
    return get_name(min(usable, key=lambda each: get_labels(each).get(ZONE_LABEL) != zone)) if usable else ""


def _create_neighbor(pod: Manifest) -> Manifest:
    """Return a pod for any node, without the destination's labels and service account."""
    kept = {
        key: pod["spec"][key] for key in ("containers", "securityContext", "imagePullSecrets") if key in pod["spec"]
    }
    spec = {**kept, "nodeSelector": {OS_LABEL: "linux"}}
    return {"metadata": {"name": get_name(pod), "namespace": pod["metadata"]["namespace"]}, "spec": spec, "status": {}}
