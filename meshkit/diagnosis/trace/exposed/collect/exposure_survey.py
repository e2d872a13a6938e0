"""Read the paths of exposures without sending requests. Checks need only this, and traces start with it.

Each step takes the evidence of many paths, reads for all of them at the same time, and returns new evidence.
An error becomes an unavailable data source of the paths that needed the call.

All paths get the status of their proxies. The recorded requests, the gateways' routes and the application's pods
cost more requests, so a check reads them only where that status shows a problem.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import product
from typing import Any

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import Manifest, get_value, is_ready
from meshkit.base.model.exposure import Exposure
from meshkit.clusters.concurrent_calls import call_all, call_together
from meshkit.diagnosis.trace.common.shared_evidence import DataSource, list_pods
from meshkit.diagnosis.trace.exposed import exposed_findings
from meshkit.diagnosis.trace.exposed.collect import namespace_proxies
from meshkit.diagnosis.trace.exposed.connection_legs import Entry, Leg
from meshkit.diagnosis.trace.exposed.exposed_evidence import RECORD, Application, ExposedEvidence
from meshkit.diagnosis.trace.exposed.exposed_path import ExposedPath
from meshkit.mesh.consul import envoy_admin
from meshkit.mesh.consul.consul_names import GATEWAY_SELECTOR, service_sni
from meshkit.mesh.federation.context import Context
from meshkit.services.exports import export_reader
from meshkit.services.expose.planning.site_configs import get_identity
from meshkit.services.expose.pod.proxy_names import UNREACHABLE
from meshkit.services.expose.proxy_config import find_places
from meshkit.services.expose.requests import record_reader
from meshkit.services.expose.requests.recorded_requests import Record
from meshkit.services.sites import junction_status


def examine_exposures(context: Context, *, deep: bool = False) -> exposed_findings.ExposureSummary:
    """Return the issues of all exposures. Send no requests. With ``deep``, open connections to the applications."""
    exports = export_reader.read(context)
    context = exports.add_to(context)
    found, sites = call_together(partial(read_paths, context), partial(junction_status.read_states, context))
    if deep:
        found = _read_applications(context, add_connections(context, found), lambda each: bool(each.affected))
    examined = replace(exposed_findings.summarize(found), evidence=found if deep else (), exports=exports, sites=sites)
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
    found = read_gateways(context, list(map(_add_entrance_tests, read_proxies(context, paths))))
    return _read_applications(context, add_records(context, found, _has_bad_requests), _has_bad_pods)


def _add_entrance_tests(evidence: ExposedEvidence) -> ExposedEvidence:
    """Add the tests that the calling proxies repeat by themselves."""
    side = evidence.source
    if side.silent or side.lost_nodes or evidence.path.port.protocol == "tcp":  # other causes explain their faults
        return evidence
    names = {pod.address: pod.name for pod in side.pods}
    legs = [
        replace(Leg.parse(Entry.CALLING_PROXY, series, origin=origin, target=target), round=age)
        for origin, page in side.pages.items()
        for age, results in enumerate(reversed(page["entrance_tests"]))
        for address, series in results.items()
        if (target := names.get(address.rpartition(":")[0]))
    ]
    return replace(evidence, legs=legs)


def _has_bad_requests(evidence: ExposedEvidence) -> bool:
    return bool(evidence.outcomes["requests"] or evidence.stalls or evidence.differing)


def _has_bad_pods(evidence: ExposedEvidence) -> bool:
    return bool(evidence.avoided or evidence.differing or evidence.recorded)


def _read_applications(context: Context, found: Paths, is_wanted: Callable[[ExposedEvidence], bool]) -> Paths:
    """Read the applications of the wanted paths. If that fails, the fixes name no pod."""
    calls = {
        (each.path.server, each.path.key): partial(read_application, context, each) for each in found if is_wanted(each)
    }
    read, _ = call_all(calls, STEP_S, limit=CONCURRENT_CALLS)
    return [replace(each, application=read.get((each.path.server, each.path.key), each.application)) for each in found]


def _list_paths(exposure: Exposure) -> Iterator[ExposedPath]:
    parts = exposure.split() or [exposure]  # a headless Service without members may have some by now
    for part in parts:
        for port, caller, server in product(part.ports, part.callers, part.servers):
            yield ExposedPath(exposure=part, port=port, origin=part.get_origin(caller), caller=caller, server=server)


def read_proxies(context: Context, paths: Sequence[ExposedPath]) -> Paths:
    """Read the proxies at both ends of each path."""
    sides = namespace_proxies.read_places(context, (place for each in paths for place in (each.caller, each.server)))
    listeners = {
        (place, each["key"]): each["listen"] for place, side in sides.items() for each in side.config["imports"]
    }

    def locate(path: ExposedPath) -> ExposedPath:
        """Return a path with the port of the caller's proxies, which each controller chooses for itself."""
        port = replace(path.port, proxy_port=listeners.get((path.caller, path.key), path.port.proxy_port))
        return replace(path, port=port)

    return [ExposedEvidence(locate(each), sides[each.caller], sides[each.server]) for each in paths]


def read_gateways(context: Context, found: Paths) -> Paths:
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
    return add_results(
        found, name, calls, get_key=lambda path: path.server, store=lambda each, routes: replace(each, gateways=routes)
    )


def add_connections(context: Context, found: Paths) -> Paths:
    """Connect to the applications that have not certainly answered the request."""
    untested = [each for each in found if each.path.is_exposed and not _has_application_answered(each)]
    keys = {each.path.key for each in untested}
    calls = {
        each.path.server: partial(namespace_proxies.connect_to_applications, context, each.destination, keys)
        for each in untested
        if each.destination.ready
    }
    return add_results(
        found,
        "connections to the application",
        calls,
        get_key=lambda path: path.server,
        store=lambda each, results: replace(each, connections=results.get(each.path.key, {})),
    )


def _has_application_answered(evidence: ExposedEvidence) -> bool:
    if not evidence.answer or (evidence.error and not evidence.refusal):
        return False
    if has_choice(evidence) and not evidence.refusal:
        return bool(evidence.direct) and all(
            "connect_s" in each and "refusal" not in each for each in evidence.direct.values()
        )
    return evidence.receivers == [evidence.path.server.datacenter]


def has_choice(evidence: ExposedEvidence) -> bool:
    """Return whether another request could reach another pod. A lost node already explains pods that fail."""
    return len(evidence.application.addresses) > 1 and not evidence.destination.lost_nodes


STEP_S = 40.0
CONCURRENT_CALLS = 8
Paths = Sequence[ExposedEvidence]


def add_results(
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
            return add_error(each, name, errors[key], part=f"({key})")
        return store(each, results[key]) if key in results else each

    return list(map(update, found))


def add_error(evidence: ExposedEvidence, name: str, error: MeshkitError, *, part: str = "") -> ExposedEvidence:
    """Return the evidence with another unavailable data source."""
    return replace(evidence, unavailable={**evidence.unavailable, DataSource(name, part=part): error})


RECORD_PERIOD_S = 60.0


def add_records(context: Context, found: Paths, is_wanted: Callable[[ExposedEvidence], bool]) -> Paths:
    """Read the records of the wanted paths."""
    exposures = {each.path.exposure for each in found if is_wanted(each)}
    if not exposures:
        return found
    record = record_reader.read(context, exposures, since_s=RECORD_PERIOD_S)
    return [_add_record(each, record) if is_wanted(each) else each for each in found]


def _add_record(evidence: ExposedEvidence, record: Record) -> ExposedEvidence:
    path = evidence.path
    requests = [
        each
        for each in record.requests
        if (each.key, each.source) == (path.key, path.caller.datacenter)
        and each.destination in ("", path.server.datacenter)
        and (not each.calling_proxy or each.calling_proxy in evidence.source.pages)
    ]
    expected = {str(side.place) for side, _ in evidence.sides}
    expected |= {f"{side.place}/{pod}" for side, _ in evidence.sides for pod in side.serving}
    errors = {
        DataSource(RECORD, part=f"of {name}"): error for name, error in record.unavailable.items() if name in expected
    }
    recorded = requests if requests or not errors else None
    return replace(evidence, recorded=recorded, unavailable={**evidence.unavailable, **errors})


def read_routes(context: Context, datacenter: str, service: str) -> dict[str, set[tuple[str, int]]]:
    """Return the addresses to which each ready gateway pod sends connections for a service."""
    kube = context.kube[datacenter]
    namespace = context.get_cluster(datacenter).namespace
    prefix = service_sni(service, datacenter)
    endpoints = {}
    for pod in kube.list("Pod", namespace, selector=GATEWAY_SELECTOR):
        name = pod["metadata"]["name"]
        if not is_ready(pod) or pod["metadata"].get("deletionTimestamp"):
            continue
        (text,) = kube.loopback_get(name, namespace, envoy_admin.ADMIN_PORT, (envoy_admin.CLUSTERS,))
        try:
            clusters = envoy_admin.parse_clusters(envoy_admin.parse_document(text), {}).values()
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            raise MeshkitError(f"can't read the response of pod {name}", scope=datacenter) from error
        routes = (cluster for cluster in clusters if cluster.name.startswith(prefix))
        endpoints[name] = {(address, port) for route in routes for address, port, _ in route.endpoints}
    return endpoints


def read_application(context: Context, evidence: ExposedEvidence) -> Application:
    """Return the pods that the exposed Service selects, or the pod of one member."""
    path = evidence.path
    member = path.exposure.pod_hostname
    labels = get_value(evidence.service, "spec.selector") or {}
    selector = ",".join(f"{key}={value}" for key, value in labels.items())
    pods = list_pods(context.kube[path.server.datacenter], path.home.namespace, selector) if selector else []
    return Application(
        pods=[pod for pod in pods if not member or member in _list_names(pod)],
        addresses=namespace_proxies.read_addresses(context, evidence.destination, [path.key]).get(path.key, []),
    )


def _list_names(pod: Manifest) -> tuple[str, str]:
    """Return the names that a pod can have in a headless Service."""
    return pod["spec"].get("hostname", ""), (get_value(pod, "status.podIP") or "").replace(".", "-")


def read_gateway_pods(context: Context, datacenter: str) -> list[Manifest]:
    """Return the pods of a datacenter's mesh gateway."""
    return list_pods(context.kube[datacenter], context.get_cluster(datacenter).namespace, GATEWAY_SELECTOR)
