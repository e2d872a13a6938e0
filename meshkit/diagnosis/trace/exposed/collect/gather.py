"""Gather the evidence of paths to exposed ports. A step runs only for the paths that earlier steps leave open."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.kubernetes import is_ready
from meshkit.clusters.concurrent_calls import call_all
from meshkit.diagnosis.trace.common.evidence import SERVER_ERROR
from meshkit.diagnosis.trace.engine.hops import ServicePath, ServiceRef
from meshkit.diagnosis.trace.engine.result import Diagnosis
from meshkit.diagnosis.trace.exposed import egress, legs
from meshkit.diagnosis.trace.exposed.causes.federation import list_probed
from meshkit.diagnosis.trace.exposed.causes.route import detect_wrong_import
from meshkit.diagnosis.trace.exposed.causes.symptoms import NO_RESPONSE
from meshkit.diagnosis.trace.exposed.collect import applications, connections, hop_tests, namespaces, records, requests
from meshkit.diagnosis.trace.exposed.collect.requests import Request
from meshkit.diagnosis.trace.exposed.collect.steps import STEP_S, Paths, add_error, add_results
from meshkit.diagnosis.trace.exposed.collect.survey import (
    connect_to_applications,
    has_choice,
    read_gateways,
    read_proxies,
)
from meshkit.diagnosis.trace.exposed.evidence import HOP_TESTS, NETWORK, REQUEST, ExposedEvidence
from meshkit.diagnosis.trace.exposed.findings import find_causes
from meshkit.diagnosis.trace.exposed.path import ExposedPath
from meshkit.diagnosis.trace.mesh.collect.gather import Trace
from meshkit.diagnosis.trace.mesh.evidence import API_SERVER, Evidence
from meshkit.diagnosis.trace.mesh.follow_ups.table import conclude
from meshkit.diagnosis.trace.mesh.measurement_keys import BOTH_DIRECTIONS, FORWARD
from meshkit.mesh.consul.consul_names import probe_service
from meshkit.mesh.federation.context import Context
from meshkit.services.expose.pod.proxy_names import READY, UNREACHABLE
from meshkit.services.expose.pod.proxy_view import Json

NEED_MESH_TRACE = frozenset({NO_RESPONSE, "gateway_lacks_route", "proxies_connection_closed"})
EXPLAIN_FAULTS = frozenset({"node_lost", "proxies_envoy_silent", "proxies_memory_limit", "gateway_lacks_route"})


def trace_ports(context: Context, paths: Sequence[ExposedPath], request: Request) -> Paths:
    """Read the proxies of paths with the same source, send a request to each port, and examine failures."""
    found = _check_workload(context, read_proxies(context, paths))
    found = records.read(context, found, lambda each: each.path.is_exposed and bool(each.source.serving))
    found = _send_requests(context, found, request)
    if any(each.error.startswith(("client", "source")) for each in found):
        # The proxies may have noticed an outage only during the request.
        again = zip(found, read_proxies(context, paths), strict=True)
        found = [replace(old, source=new.source, destination=new.destination) for old, new in again]
    found = _connect_to_imports(context, found)
    found = read_gateways(context, found)
    found = read_pods(context, found)
    found = _repeat_slow_requests(context, found, request)
    found = _call_pods(context, found, request)
    found = connect_to_applications(context, found)
    found = _test_hops(context, found)
    return _trace_mesh(context, found)


def _check_workload(context: Context, found: Paths) -> Paths:
    origin = found[0].path.origin
    workload = found[0].path.workload
    # Shared proxies send the test request from their own namespace, so it passes none of the caller's policies.
    if not (workload or found[0].path.exposure.is_shared) or found[0].source.error:
        return found
    try:
        labels = namespaces.read_labels(context, origin, workload) if workload else None
        policies = context.kube[origin.datacenter].list("NetworkPolicy", origin.namespace)
    except UsageError:
        raise
    except MeshkitError as error:
        return [add_error(each, f"NetworkPolicies of {workload or origin}", error) for each in found]
    find = partial(egress.find_blocking, policies, labels, is_local=origin == found[0].path.caller)
    return [replace(each, blocking=find(each.path.port.proxy_port)) for each in found]


def _send_requests(context: Context, found: Paths, request: Request) -> Paths:
    if request.headers:
        unsent = MeshkitError("not sent, because the port passes as TCP; trace from a workload to a URL instead")
        found = [add_error(each, "headers", unsent) if each.path.port.protocol == "tcp" else each for each in found]
    calls = {
        each.path.key: partial(requests.call_import, context, each, request)
        for each in found
        if each.path.is_exposed and any(each.imports) and not any(detect_wrong_import(each))
    }
    return add_results(
        found, REQUEST, calls, get_key=lambda path: path.key, store=lambda each, answer: replace(each, answer=answer)
    )


def read_pods(context: Context, found: Paths) -> Paths:
    """Read the pods of the application and of the gateways."""
    crossing = [each for each in found if each.path.crosses]
    names = {side.place.datacenter for each in crossing for side, _ in each.sides}
    # A team may have rights only in its own namespaces.
    gateways, _ = call_all({name: partial(applications.read_gateway_pods, context, name) for name in names}, STEP_S)
    calls = {
        each.path: partial(applications.read_application, context, each)
        for each in found
        if each.path.is_exposed and not each.destination.error
    }
    return add_results(
        [replace(each, gateway_pods=gateways) if each.path.crosses else each for each in found],
        "pods of the application",
        calls,
        get_key=lambda path: path,
        store=lambda each, application: replace(each, application=application),
    )


def _repeat_slow_requests(context: Context, found: Paths, request: Request) -> Paths:
    calls = {
        each.path.key: partial(requests.measure_import, context, each, request)
        for each in found
        if each.is_slow or requests.may_hide_delay(each)
    }
    return add_results(
        found,
        "phases of the slow request",
        calls,
        get_key=lambda path: path.key,
        store=_store_repetition,
    )


def _store_repetition(evidence: ExposedEvidence, answer: Json) -> ExposedEvidence:
    """Keep the first answer if the second request fails, because a quick failure doesn't make a path healthy."""
    is_comparable = answer["error"] == evidence.error and answer["status"] < SERVER_ERROR
    return replace(evidence, repeated=answer) if is_comparable else evidence


def _call_pods(context: Context, found: Paths, request: Request) -> Paths:
    """Send the request to each pod, to find the pods that fail and to time the application alone."""
    calls = {
        each.path: partial(requests.call_pods, context, each, request)
        for each in found
        if each.application.addresses and _can_call_pods(each) and _needs_direct_calls(each)
    }
    return add_results(
        found,
        "answers of the application's pods",
        calls,
        get_key=lambda path: path,
        store=lambda each, answers: replace(each, direct=answers),
    )


def _can_call_pods(evidence: ExposedEvidence) -> bool:
    """Return whether direct requests bypass no drain, intention or check of a JWT."""
    path = evidence.path
    is_admitted = evidence.answer and not (path.exposure.jwt and evidence.error) and evidence.states == {READY}
    is_used = path.server.datacenter in evidence.receivers
    return bool(evidence.destination.ready and is_admitted and is_used)


def _needs_direct_calls(evidence: ExposedEvidence) -> bool:
    """Return whether direct calls can show more. Pods with HTTP/2 or gRPC don't accept the program's HTTP/1.1."""
    if evidence.path.port.protocol == "http":
        return evidence.is_slow or has_choice(evidence) or len(evidence.receivers) > 1
    return evidence.path.port.protocol == "tcp" and evidence.is_slow


def _connect_to_imports(context: Context, found: Paths) -> Paths:
    calls = {
        each.path.key: partial(connections.connect, context, each.source, [each.path.address])
        for each in found
        if each.error.startswith("client") and each.source.ready
    }
    return add_results(
        found,
        "connection to the imported Service",
        calls,
        get_key=lambda path: path.key,
        store=lambda each, results: replace(each, entrance=results[each.path.address]),
    )


def _test_hops(context: Context, found: Paths) -> Paths:
    """Test the replicas on the path to each datacenter once, with the port that has the most failures."""
    testable = sorted(filter(_can_test_hops, found), key=lambda each: (not each.succeeded, each.outcomes["failed"]))
    chosen = {each.path.server: each for each in testable}

    def store(evidence: ExposedEvidence, result: tuple[legs.Legs, hop_tests.Errors]) -> ExposedEvidence:
        tested, errors = result
        if evidence is not chosen[evidence.path.server]:
            tested = [each for each in tested if each.entry != legs.Entry.APPLICATION]
        return replace(evidence, legs=tested, unavailable={**evidence.unavailable, **errors})

    calls = {place: partial(hop_tests.run, context, each) for place, each in chosen.items()}
    return add_results(found, HOP_TESTS, calls, get_key=lambda path: path.server, store=store)


def _can_test_hops(evidence: ExposedEvidence) -> bool:
    """Return whether both ends have proxies and gateways, and no known fault would make their test connections fail."""
    if not (evidence.path.is_exposed and evidence.source.serving and evidence.destination.serving):
        return False
    ends = [evidence.gateway_pods.get(side.place.datacenter) for side, _ in evidence.sides]
    if any(pods is not None and not any(map(is_ready, pods)) for pods in ends):
        return False
    return not any(
        each.code in EXPLAIN_FAULTS or (each.severity == "error" and each.hop != "service")
        for each in find_causes(evidence)
    )


def _trace_mesh(context: Context, found: Paths) -> Paths:
    """Examine the gateways and the network with a trace between the mesh probes, whose path has the same hops."""
    paths = {each.path.server.datacenter: each.path for each in found if each.path.crosses and _needs_mesh_trace(each)}
    failed = {each.path.server.datacenter for each in found if not each.succeeded or UNREACHABLE in each.states}
    calls = {name: partial(_trace_probes, context, path, is_passed=name not in failed) for name, path in paths.items()}
    return add_results(found, NETWORK, calls, get_key=lambda path: path.server.datacenter, store=_store_mesh_trace)


def _needs_mesh_trace(evidence: ExposedEvidence) -> bool:
    """Return whether these hops can change the result. A request that succeeds doesn't rule out packet loss."""
    if whole_path := legs.select(evidence.legs, legs.Entry.WHOLE_PATH):
        is_at_proxies = evidence.fault and evidence.fault.entry in (legs.Entry.CALLING_PROXY, legs.Entry.SERVING_PROXY)
        may_lack_ports = evidence.fault and legs.is_mostly_unanswered(whole_path)
        is_crossing = evidence.fault and evidence.fault.legs[0].entry in legs.CROSSING
        return bool(may_lack_ports and is_crossing) or (legs.is_dead(whole_path) and not is_at_proxies)
    if evidence.succeeded and not evidence.is_elsewhere:
        return True
    findings = find_causes(evidence)
    has_error = any(each.severity == "error" for each in findings)
    return not has_error or any(each.code in NEED_MESH_TRACE for each in findings)


def _trace_probes(context: Context, path: ExposedPath, *, is_passed: bool) -> tuple[Evidence, Diagnosis]:
    """Trace between the mesh probes. Their own request usually fails, because no intention allows it."""
    ends = (ServiceRef(each.datacenter, probe_service(each.datacenter)) for each in (path.caller, path.server))
    probed = replace(Trace(context, ServicePath(*ends))(), is_passed=is_passed)
    return probed, conclude(context, probed)


def _store_mesh_trace(evidence: ExposedEvidence, traced: tuple[Evidence, Diagnosis]) -> ExposedEvidence:
    probed, diagnosis = traced
    if not evidence.legs and not any(each in probed.measurements for each in BOTH_DIRECTIONS):
        here = evidence.path.caller.datacenter
        error = probed.find_error(API_SERVER, here) or probed.find_error(FORWARD, here)
        evidence = add_error(evidence, NETWORK, error or MeshkitError("the mesh probes opened no test connections"))
    evidence = replace(evidence, mesh=diagnosis)
    is_explained = any(each.severity == "error" for each in list_probed(evidence))  # that says more than a place
    return replace(evidence, legs=legs.select(evidence.legs, legs.Entry.CALLING_PROXY)) if is_explained else evidence
