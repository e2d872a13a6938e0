"""Gather the evidence of paths to exposed ports. A step runs only for the paths that earlier steps leave open.

A calling proxy's pod sends the request to the imported Service. After a failure or a delay, a serving proxy's pod
sends it directly to each pod of the application. The proxies then test each replica on the path. If that leaves the
gateways and the network in doubt, a trace between the mesh probes examines them.

The proxies' agents send the requests, which needs few permissions. Headers can be secrets, so a request with
headers goes through the stdin of a program in the proxy's pod. No request starts in the calling workload, so the
tracer reads whether NetworkPolicies keep that workload from reaching the proxies.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from time import monotonic

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.kubernetes import Manifest, get_name, get_value, is_ready, is_selected
from meshkit.base.model.thresholds import SLOW_RESPONSE_S
from meshkit.base.process.repeats import repeated
from meshkit.clusters.concurrent_calls import call_all
from meshkit.clusters.programs.pod_program import Program
from meshkit.diagnosis.trace.common.shared_evidence import SERVER_ERROR
from meshkit.diagnosis.trace.common.user_headers import Headers
from meshkit.diagnosis.trace.engine.hops import ServicePath, ServiceRef
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis
from meshkit.diagnosis.trace.exposed import connection_legs
from meshkit.diagnosis.trace.exposed.causes.import_causes import detect_wrong_import
from meshkit.diagnosis.trace.exposed.causes.symptom_causes import NO_RESPONSE, list_probed
from meshkit.diagnosis.trace.exposed.collect import exposure_survey, host_callers, namespace_proxies, replica_tests
from meshkit.diagnosis.trace.exposed.collect.exposure_survey import (
    STEP_S,
    Paths,
    add_connections,
    add_error,
    add_results,
    has_choice,
    read_gateways,
    read_proxies,
)
from meshkit.diagnosis.trace.exposed.collect.namespace_proxies import read_junction
from meshkit.diagnosis.trace.exposed.exposed_evidence import (
    HOP_TESTS,
    NETWORK,
    REQUEST,
    ROUND_TRIPS,
    ExposedEvidence,
    Proxies,
    find_rejecting,
    has_failed,
)
from meshkit.diagnosis.trace.exposed.exposed_findings import find_causes
from meshkit.diagnosis.trace.exposed.exposed_path import ExposedPath
from meshkit.diagnosis.trace.mesh.collect.sidecar_tracer import Trace
from meshkit.diagnosis.trace.mesh.measurement_keys import BOTH_DIRECTIONS, FORWARD
from meshkit.diagnosis.trace.mesh.sidecar_evidence import API_SERVER, Evidence
from meshkit.diagnosis.trace.plain.plain_arguments import encode_path
from meshkit.mesh.consul.consul_names import probe_service
from meshkit.mesh.federation.context import Context
from meshkit.services.expose import proxy_status
from meshkit.services.expose.pod import direct_tests
from meshkit.services.expose.pod.direct_tests import LISTEN_S, format_request
from meshkit.services.expose.pod.proxy_names import CONTROL_CONTAINER, GREETING_FILES, POD_LABELS, READY, UNREACHABLE
from meshkit.services.expose.pod.proxy_view import Json

NEED_MESH_TRACE = frozenset({NO_RESPONSE, "gateway_lacks_route", "proxies_connection_closed"})
EXPLAIN_FAULTS = frozenset(
    {"node_lost", "proxies_envoy_silent", "proxies_relay_silent", "proxies_memory_limit", "gateway_lacks_route"}
)

Conclude = Callable[[Context, Evidence], Diagnosis]
"""A function that diagnoses the path between the mesh probes, and runs the follow-ups of its findings."""


def trace_ports(context: Context, paths: Sequence[ExposedPath], request: Request, conclude: Conclude) -> Paths:
    """Read the proxies of paths with the same source, send a request to each port, and examine failures."""
    found = _check_workload(context, read_proxies(context, paths))
    found = exposure_survey.add_records(context, found, lambda each: each.path.is_exposed and bool(each.source.serving))
    found = _send_requests(context, found, request)
    if any(each.error.startswith(("client", "source")) for each in found):
        # The proxies may have noticed an outage only during the request.
        again = zip(found, read_proxies(context, paths), strict=True)
        found = [replace(old, source=new.source, destination=new.destination) for old, new in again]
    found = _test_sites(context, found)
    found = _connect_to_imports(context, found)
    found = read_gateways(context, found)
    found = read_pods(context, found)
    found = _repeat_slow_requests(context, found, request)
    found = _call_pods(context, found, request)
    found = add_connections(context, found)
    found = _test_hops(context, found)
    return _trace_mesh(context, found, conclude)


def _check_workload(context: Context, found: Paths) -> Paths:
    origin = found[0].path.origin
    workload = found[0].path.workload
    # Shared proxies send the test request from their own namespace, so it passes none of the caller's policies.
    if not (workload or found[0].path.exposure.is_shared) or found[0].source.error:
        return found
    try:
        template = namespace_proxies.read_template(context, origin, workload) if workload else {}
        if get_value(template, "spec.hostNetwork"):  # no egress policy applies to such pods
            nodes = host_callers.list_nodes(context, origin, template)
            return [replace(each, denied_nodes=host_callers.find_denied(context, each.path, nodes)) for each in found]
        policies = context.kube[origin.datacenter].list("NetworkPolicy", origin.namespace)
    except UsageError:
        raise
    except MeshkitError as error:
        return [add_error(each, f"NetworkPolicies of {workload or origin}", error) for each in found]
    labels = (get_value(template, "metadata.labels") or {}) if workload else None
    find = partial(find_blocking_policies, policies, labels, is_local=origin == found[0].path.caller)
    return [replace(each, blocking=find(each.path.port.proxy_port)) for each in found]


def _send_requests(context: Context, found: Paths, request: Request) -> Paths:
    if request.headers:
        unsent = MeshkitError("not sent, because the port passes as TCP; trace from a workload to a URL instead")
        found = [add_error(each, "headers", unsent) if each.path.port.protocol == "tcp" else each for each in found]
    calls = {
        each.path.key: partial(_call_import, context, each, request)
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
    gateways, _ = call_all({name: partial(exposure_survey.read_gateway_pods, context, name) for name in names}, STEP_S)
    calls = {
        each.path: partial(exposure_survey.read_application, context, each)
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
        each.path.key: partial(_measure_import, context, each, request)
        for each in found
        if each.is_slow or _may_hide_delay(each)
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
        each.path: partial(call_pods, context, each, request)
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


def _test_sites(context: Context, found: Paths) -> Paths:
    """Let the sites at both ends answer now, and the serving ones connect to their application."""
    first = found[0].path
    calling = (
        {first.caller: partial(read_junction, context, first.caller.datacenter, [first.site])} if first.site else {}
    )
    found = add_results(
        found,
        "answer of the calling site",
        calling,
        get_key=lambda path: path.caller,
        store=lambda each, page: replace(each, source=replace(each.source, junction=page)),
    )
    paths = [each.path for each in found if each.path.serving_sites]
    return add_results(
        found,
        "answers of the serving sites",
        {
            path: partial(read_junction, context, path.server.datacenter, path.serving_sites, [path.key])
            for path in paths
        },
        get_key=lambda path: path,
        store=lambda each, page: replace(each, destination=replace(each.destination, junction=page)),
    )


def _connect_to_imports(context: Context, found: Paths) -> Paths:
    calls = {
        each.path.key: partial(namespace_proxies.connect, context, each.source, [each.path.address])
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

    def store(evidence: ExposedEvidence, result: tuple[connection_legs.Legs, replica_tests.Errors]) -> ExposedEvidence:
        tested, errors = result
        if evidence is not chosen[evidence.path.server]:
            tested = [each for each in tested if each.entry != connection_legs.Entry.APPLICATION]
        return replace(evidence, legs=tested, unavailable={**evidence.unavailable, **errors})

    calls = {place: partial(replica_tests.run, context, each) for place, each in chosen.items()}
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


def _trace_mesh(context: Context, found: Paths, conclude: Conclude) -> Paths:
    """Examine the gateways and the network with a trace between the mesh probes, whose path has the same hops."""
    paths = {each.path.server.datacenter: each.path for each in found if each.path.crosses and _needs_mesh_trace(each)}
    failed = {each.path.server.datacenter for each in found if not each.succeeded or UNREACHABLE in each.states}
    calls = {
        name: partial(_trace_probes, context, path, conclude, is_passed=name not in failed)
        for name, path in paths.items()
    }
    return add_results(found, NETWORK, calls, get_key=lambda path: path.server.datacenter, store=_store_mesh_trace)


def _needs_mesh_trace(evidence: ExposedEvidence) -> bool:
    """Return whether these hops can change the result. A request that succeeds doesn't rule out packet loss."""
    if whole_path := connection_legs.select(evidence.legs, connection_legs.Entry.WHOLE_PATH):
        is_at_proxies = evidence.fault and evidence.fault.entry in (
            connection_legs.Entry.CALLING_PROXY,
            connection_legs.Entry.SERVING_PROXY,
        )
        may_lack_ports = evidence.fault and connection_legs.is_mostly_unanswered(whole_path)
        is_crossing = evidence.fault and evidence.fault.legs[0].entry in connection_legs.CROSSING
        return bool(may_lack_ports and is_crossing) or (connection_legs.is_dead(whole_path) and not is_at_proxies)
    if evidence.succeeded and not evidence.is_elsewhere:
        return True
    findings = find_causes(evidence)
    has_error = any(each.severity == "error" for each in findings)
    return not has_error or any(each.code in NEED_MESH_TRACE for each in findings)


def _trace_probes(
    context: Context, path: ExposedPath, conclude: Conclude, *, is_passed: bool
) -> tuple[Evidence, Diagnosis]:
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
    return (
        replace(evidence, legs=connection_legs.select(evidence.legs, connection_legs.Entry.CALLING_PROXY))
        if is_explained
        else evidence
    )


PROGRAM = Program(
    name="request",
    module="meshkit.diagnosis.trace.exposed.pod.request_program",
    files=(
        "meshkit/diagnosis/trace/exposed/pod/request_program.py",
        "meshkit/base/pod/timed_http.py",
        "meshkit/services/expose/pod/timed_calls.py",
        "meshkit/services/expose/pod/proxy_names.py",
        *GREETING_FILES,
    ),
)
PROGRAM_S = 20.0
"""The time that the program gets for a lookup, a connection and a response."""


@dataclass(frozen=True)
class Request:
    """The URL path and the headers that the user chose."""

    path: str = "/"
    headers: Headers = field(default=(), repr=False)

    def format(self, path: ExposedPath) -> str:
        """Return the request that the proxies' agents send, with the user's headers."""
        port = path.port
        return format_request(path.exposure.dns_name, port.port, port.protocol, encode_path(self.path), self.headers)


def _call_import(context: Context, evidence: ExposedEvidence, request: Request) -> Json:
    """Call the imported Service. Without headers, the proxy's agent does that, which needs fewer permissions."""
    path = evidence.path
    if request.headers and path.port.protocol != "tcp":
        return _measure_import(context, evidence, request)
    began = context.clock.monotonic()
    answer = proxy_status.send_request(context, path.caller, path.key, request.path)
    return answer | {"call_s": context.clock.monotonic() - began}


def _may_hide_delay(evidence: ExposedEvidence) -> bool:
    """Return whether a TCP test took long although it reports a short time.

    Without a greeting, the agent times only a tunnel, which has a status, and needs neither DNS nor the Service.
    """
    answer = evidence.answer
    if not answer or not evidence.succeeded or evidence.is_elsewhere or evidence.path.port.protocol != "tcp":
        return False
    return bool(answer["status"] and answer["call_s"] > SLOW_RESPONSE_S + LISTEN_S + ROUND_TRIPS * answer["seconds"])


def _measure_import(context: Context, evidence: ExposedEvidence, request: Request) -> Json:
    """Call the imported Service, and return the times of the lookup and the connection too."""
    path = evidence.path
    answer = send_request(context, evidence.source, path, request, [path.address])[path.address]
    if path.port.protocol == "tcp" and evidence.is_slow and answer["seconds"] <= SLOW_RESPONSE_S:
        # The proxy accepts a connection at once, so only the agent's tunnel times the path to a silent server.
        return answer | _call_import(context, evidence, request)
    return answer


def call_pods(context: Context, evidence: ExposedEvidence, request: Request) -> dict[str, Json]:
    """Call each address of the application from the destination's proxy. Delays and rejections must occur twice."""
    call = partial(send_request, context, evidence.destination, evidence.path, request)
    answers = call(evidence.application.addresses)
    slow = [at for at, each in answers.items() if each["seconds"] > SLOW_RESPONSE_S and not has_failed(each)]
    if slow and not evidence.is_slow:
        answers |= call(slow)
    if rejecting := find_rejecting(answers):
        # A rate limit that all pods share also rejects some requests, but not the same ones each time.
        again = find_rejecting(call([at for at, each in answers.items() if not has_failed(each)]))
        return {at: each for at, each in answers.items() if rejecting.get(at) == again.get(at) or at not in rejecting}
    return answers


@repeated
def send_request(
    context: Context, side: Proxies, path: ExposedPath, request: Request, addresses: Collection[str]
) -> dict[str, Json]:
    """Send a request from a ready proxy to each ``HOST:PORT``, or for TCP only connect. Return answers by address."""
    if request.headers and path.port.protocol != "tcp":
        return _run_program(context, side, request.format(path), addresses)
    return _ask_agent(context, side, path, request, addresses)


def _run_program(context: Context, side: Proxies, request: str, addresses: Collection[str]) -> dict[str, Json]:
    """Run the program in a ready proxy, with the addresses and the request on stdin."""
    kube = context.kube[side.place.datacenter]
    pod = side.ready[0]
    with PROGRAM.execute(kube, pod=pod, namespace=side.place.namespace, container=CONTROL_CONTAINER) as execution:
        execution.send(f"{json.dumps(sorted(addresses))}\n{json.dumps(request)}\n".encode())
        text = b"".join(execution.lines(monotonic() + PROGRAM_S, lambda: False))
    try:
        found = json.loads(text)
        return {address: found[address] for address in addresses}
    except (ValueError, LookupError, TypeError) as error:
        raise MeshkitError(f"can't read the response of pod {pod}") from error


def _ask_agent(
    context: Context, side: Proxies, path: ExposedPath, request: Request, addresses: Collection[str]
) -> dict[str, Json]:
    """Return the answers of these addresses. A pod that has just ended has none."""
    to = direct_tests.IMPORT if path.address in addresses and side.place == path.caller else direct_tests.PODS
    query = {"to": to, "test": direct_tests.CALL, "path": encode_path(request.path)}
    found = namespace_proxies.read_tests(context, side, side.ready[0], path.key, **query)
    if found.keys().isdisjoint(addresses):
        raise namespace_proxies.create_untested_error(side, addresses)
    return {address: found[address] for address in addresses if address in found}


def find_blocking_policies(
    policies: Sequence[Manifest], labels: Mapping[str, str] | None, port: int, *, is_local: bool = True
) -> list[str]:
    """Return the egress policies of pods with these labels, unless a rule may allow the proxies' port.

    Assume that address blocks and namespace selectors match. ``is_local`` proxies are in the pods' own namespace.
    Without labels, return policies only if no pod of the namespace can pass.
    """
    specs = {get_name(each): each["spec"] for each in policies if "Egress" in each["spec"].get("policyTypes", ())}
    if labels is not None:
        specs = {name: spec for name, spec in specs.items() if is_selected(spec.get("podSelector"), labels)}
    elif all(spec.get("podSelector") for spec in specs.values()):
        return []
    rules = (rule for spec in specs.values() for rule in spec.get("egress") or ())
    return [] if any(_can_allow(rule, port, is_local=is_local) for rule in rules) else sorted(specs)


def _can_allow(rule: Manifest, port: int, *, is_local: bool) -> bool:
    peers = (peer for peer in rule.get("to") or [{}] if is_local or peer.keys() != {"podSelector"})
    has_peer = any(is_selected(peer.get("podSelector"), POD_LABELS) for peer in peers)
    return has_peer and any(_has_port(each, port) for each in rule.get("ports") or [{}])


def _has_port(entry: Manifest, port: int) -> bool:
    """Return whether an entry of a rule's ports contains a TCP port. An entry without a port contains all."""
    first = entry.get("port", port)
    if entry.get("protocol", "TCP") != "TCP" or not isinstance(first, int):
        return False
    last: int = entry.get("endPort", first)
    return first <= port <= last
