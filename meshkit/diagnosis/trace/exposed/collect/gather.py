"""Gather the evidence of paths to exposed ports. A step runs only for the paths that earlier steps leave open."""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import product
from typing import Any

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.model.exposure import Exposure
from meshkit.base.model.thresholds import SLOW_ROUND_TRIP_S
from meshkit.clusters.concurrent_calls import call_all
from meshkit.diagnosis.trace.evidence import SERVER_ERROR, DataSource
from meshkit.diagnosis.trace.exposed import egress, summary
from meshkit.diagnosis.trace.exposed.causes.degradation import SLOW
from meshkit.diagnosis.trace.exposed.causes.proxies import NO_RESPONSE
from meshkit.diagnosis.trace.exposed.causes.route import detect_wrong_import
from meshkit.diagnosis.trace.exposed.collect import applications, namespaces, requests
from meshkit.diagnosis.trace.exposed.collect.gateway_routes import read_routes
from meshkit.diagnosis.trace.exposed.collect.requests import Request
from meshkit.diagnosis.trace.exposed.evidence import REQUEST, ExposedEvidence, ExposedPath
from meshkit.diagnosis.trace.exposed.findings import find_causes
from meshkit.diagnosis.trace.hops import ServicePath, ServiceRef
from meshkit.diagnosis.trace.mesh.collect.gather import Trace
from meshkit.diagnosis.trace.mesh.follow_ups.table import conclude
from meshkit.diagnosis.trace.result import Diagnosis
from meshkit.mesh.consul.names import probe_service
from meshkit.mesh.federation.context import Context
from meshkit.services.exports import reader
from meshkit.services.expose.planning.configs import get_identity
from meshkit.services.expose.pod.names import READY, UNREACHABLE
from meshkit.services.expose.pod.view import Json
from meshkit.services.expose.proxy_config import find_places

STEP_S = 40.0
CONCURRENT_CALLS = 8
NEED_MESH_TRACE = frozenset({NO_RESPONSE, "gateway_lacks_route", "proxies_connection_closed"})
Paths = Sequence[ExposedEvidence]


def trace_ports(context: Context, paths: Sequence[ExposedPath], request: Request) -> Paths:
    """Read the proxies of paths with the same source, send a request to each port, and examine failures."""
    found = _check_workload(context, _read(context, paths))
    found = _send_requests(context, found, request)
    if any(each.error.startswith(("client", "source")) for each in found):
        # The proxies may have noticed an outage only during the request.
        again = zip(found, _read(context, paths), strict=True)
        found = [replace(old, source=new.source, destination=new.destination) for old, new in again]
    found = _connect_to_imports(context, found)
    found = _read_gateways(context, found)
    found = read_pods(context, found)
    found = _repeat_slow_requests(context, found, request)
    found = _call_pods(context, found, request)
    return _trace_mesh(context, _connect_to_applications(context, found))


def examine_exposures(context: Context, *, deep: bool = False) -> summary.ExposureSummary:
    """Return the issues of all exposures. Send no requests. With ``deep``, open connections to the applications."""
    exports = reader.read(context)
    context = exports.add_to(context)
    found = read_paths(context)
    if deep:
        found = _connect_to_applications(context, found)
    examined = replace(summary.summarize(found), evidence=found if deep else (), exports=exports)
    used = {place.datacenter for place in find_places(context.federation.all_exposures)}
    missing = used - {dc.name for dc in context.clusters}
    why = "this command doesn't read that datacenter"
    return replace(
        examined, unavailable={**examined.unavailable, **{f"exposures in {name}": why for name in sorted(missing)}}
    )


def read_paths(context: Context) -> Paths:
    """Read the path from each calling namespace to each exposed port in each serving datacenter."""
    known = {dc.name for dc in context.clusters}  # some commands leave out datacenters without a context
    paths = [
        path
        for exposure in context.federation.all_exposures
        for path in _list_paths(exposure)
        if {path.caller.datacenter, path.server.datacenter} <= known
    ]
    return _read_avoided_pods(context, _read_gateways(context, _read(context, paths)))


def _read_avoided_pods(context: Context, found: Paths) -> Paths:
    """Read the applications that have avoided pods. If that fails, the findings have addresses instead of names."""
    calls = {
        (each.path.server, each.path.key): partial(applications.read_application, context, each)
        for each in found
        if each.avoided
    }
    read, _ = call_all(calls, STEP_S, limit=CONCURRENT_CALLS)
    return [replace(each, application=read.get((each.path.server, each.path.key), each.application)) for each in found]


def _list_paths(exposure: Exposure) -> Iterator[ExposedPath]:
    parts = exposure.split() or [exposure]  # a headless Service without members may have some by now
    for part in parts:
        for port, caller, server in product(part.ports, part.callers, part.servers):
            yield ExposedPath(exposure=part, port=port, origin=part.get_origin(caller), caller=caller, server=server)


def _read(context: Context, paths: Sequence[ExposedPath]) -> Paths:
    sides = namespaces.read_places(context, (place for each in paths for place in (each.caller, each.server)))
    listeners = {
        (place, each["key"]): each["listen"] for place, side in sides.items() for each in side.config["imports"]
    }

    def locate(path: ExposedPath) -> ExposedPath:
        """Return a path with the port of the caller's proxies, which each controller chooses for itself."""
        port = replace(path.port, proxy_port=listeners.get((path.caller, path.key), path.port.proxy_port))
        return replace(path, port=port)

    return [ExposedEvidence(locate(each), sides[each.caller], sides[each.server]) for each in paths]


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
        return [_add_error(each, f"NetworkPolicies of {workload or origin}", error) for each in found]
    find = partial(egress.find_blocking, policies, labels, is_local=origin == found[0].path.caller)
    return [replace(each, blocking=find(each.path.port.proxy_port)) for each in found]


def _send_requests(context: Context, found: Paths, request: Request) -> Paths:
    if request.headers:
        unsent = MeshkitError("not sent, because the port passes as TCP; trace from a workload to a URL instead")
        found = [_add_error(each, "headers", unsent) if each.path.port.protocol == "tcp" else each for each in found]
    calls = {
        each.path.key: partial(requests.call_import, context, each, request)
        for each in found
        if each.path.is_exposed and any(each.imports) and not any(detect_wrong_import(each))
    }
    return _add(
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
    return _add(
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
    return _add(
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
    return _add(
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
        return evidence.is_slow or _has_choice(evidence) or len(evidence.receivers) > 1
    return evidence.path.port.protocol == "tcp" and evidence.is_slow


def _has_choice(evidence: ExposedEvidence) -> bool:
    """Return whether another request could reach another pod. A lost node already explains pods that fail."""
    return len(evidence.application.addresses) > 1 and not evidence.destination.lost_nodes


def _connect_to_imports(context: Context, found: Paths) -> Paths:
    calls = {
        each.path.key: partial(namespaces.connect, context, each.source, [each.path.address])
        for each in found
        if each.error.startswith("client") and each.source.ready
    }
    return _add(
        found,
        "connection to the imported Service",
        calls,
        get_key=lambda path: path.key,
        store=lambda each, results: replace(each, entrance=results[each.path.address]),
    )


def _connect_to_applications(context: Context, found: Paths) -> Paths:
    """Connect to the applications that have not certainly answered the request."""
    untested = [each for each in found if each.path.is_exposed and not _has_application_answered(each)]
    keys = {each.path.key for each in untested}
    calls = {
        each.path.server: partial(namespaces.connect_to_applications, context, each.destination, keys)
        for each in untested
        if each.destination.ready
    }
    return _add(
        found,
        "connections to the application",
        calls,
        get_key=lambda path: path.server,
        store=lambda each, results: replace(each, connections=results.get(each.path.key, {})),
    )


def _has_application_answered(evidence: ExposedEvidence) -> bool:
    if not evidence.answer or (evidence.error and not evidence.refusal):
        return False
    if _has_choice(evidence) and not evidence.refusal:
        return bool(evidence.direct) and all(
            "connect_s" in each and "refusal" not in each for each in evidence.direct.values()
        )
    return evidence.receivers == [evidence.path.server.datacenter]


def _read_gateways(context: Context, found: Paths) -> Paths:
    """Read the routes of the destination's gateways if a calling proxy got no response."""
    servers = {
        each.path.server
        for each in found
        if each.path.crosses
        and not each.destination.error
        and (UNREACHABLE in each.states or each.error.startswith("source"))
    }
    calls = {each: partial(read_routes, context, each.datacenter, get_identity(each)) for each in servers}
    name = "routes of the mesh gateways"
    return _add(
        found, name, calls, get_key=lambda path: path.server, store=lambda each, routes: replace(each, gateways=routes)
    )


def _trace_mesh(context: Context, found: Paths) -> Paths:
    """Trace between the mesh probes, which use the same gateways and network, if proxies fail for no known reason."""

    def run(path: ExposedPath) -> Diagnosis:
        ends = (ServiceRef(each.datacenter, probe_service(each.datacenter)) for each in (path.caller, path.server))
        return conclude(context, Trace(context, ServicePath(*ends))())

    calls = {
        each.path.server: partial(run, each.path) for each in found if each.path.crosses and _needs_mesh_trace(each)
    }
    name = "gateways and network"
    return _add(found, name, calls, get_key=lambda path: path.server, store=lambda each, mesh: replace(each, mesh=mesh))


def _needs_mesh_trace(evidence: ExposedEvidence) -> bool:
    findings = find_causes(evidence)
    is_slow = any((each.code, each.hop) == (SLOW, "destination sidecar") for each in findings)
    return is_slow or evidence.rtt_s > SLOW_ROUND_TRIP_S or any(each.code in NEED_MESH_TRACE for each in findings)


def _add(
    found: Paths,
    name: str,
    calls: Mapping[Any, Callable[[], Any]],
    get_key: Callable[[ExposedPath], Hashable],
    store: Callable[[ExposedEvidence, Any], ExposedEvidence],
) -> Paths:
    """Run the calls, and store each result or error in the paths with the call's key."""
    results, errors = call_all(calls, STEP_S, limit=CONCURRENT_CALLS)

    def update(each: ExposedEvidence) -> ExposedEvidence:
        if (key := get_key(each.path)) in errors:
            return _add_error(each, f"{name} ({key})", errors[key])
        return store(each, results[key]) if key in results else each

    return list(map(update, found))


def _add_error(evidence: ExposedEvidence, name: str, error: MeshkitError) -> ExposedEvidence:
    return replace(evidence, unavailable={**evidence.unavailable, DataSource(name): error})
