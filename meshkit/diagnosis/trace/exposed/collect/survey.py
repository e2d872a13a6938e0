"""Read the paths of exposures without sending requests. Checks need only this, and traces start with it."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from itertools import product

from meshkit.base.model.exposure import Exposure
from meshkit.clusters.concurrent_calls import call_all
from meshkit.diagnosis.trace.exposed import summary
from meshkit.diagnosis.trace.exposed.collect import applications, connections, namespaces, records
from meshkit.diagnosis.trace.exposed.collect.gateway_routes import read_routes
from meshkit.diagnosis.trace.exposed.collect.steps import CONCURRENT_CALLS, STEP_S, Paths, add_results
from meshkit.diagnosis.trace.exposed.evidence import ExposedEvidence
from meshkit.diagnosis.trace.exposed.legs import Entry, Leg
from meshkit.diagnosis.trace.exposed.path import ExposedPath
from meshkit.mesh.federation.context import Context
from meshkit.services.exports import export_reader
from meshkit.services.expose.planning.site_configs import get_identity
from meshkit.services.expose.pod.proxy_names import UNREACHABLE
from meshkit.services.expose.proxy_config import find_places


def examine_exposures(context: Context, *, deep: bool = False) -> summary.ExposureSummary:
    """Return the issues of all exposures. Send no requests. With ``deep``, open connections to the applications."""
    exports = export_reader.read(context)
    context = exports.add_to(context)
    found = read_paths(context)
    if deep:
        found = connect_to_applications(context, found)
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
    found = read_gateways(context, list(map(_add_entrance_tests, read_proxies(context, paths))))
    return _read_applications(context, records.read(context, found, _has_bad_requests))


def _add_entrance_tests(evidence: ExposedEvidence) -> ExposedEvidence:
    """Add the tests that the calling proxies repeat by themselves."""
    side = evidence.source
    if side.silent or side.lost_nodes or evidence.path.port.protocol == "tcp":  # other causes explain their faults
        return evidence
    names = {pod.address: pod.name for pod in side.pods}
    legs = [
        replace(Leg.parse(Entry.CALLING_PROXY, series, origin=origin, target=target), round=age)
        for origin, page in side.pages.items()
        for age, results in enumerate(reversed(page.get("entrance_tests", ())))
        for address, series in results.items()
        if (target := names.get(address.rpartition(":")[0]))
    ]
    return replace(evidence, legs=legs)


def _has_bad_requests(evidence: ExposedEvidence) -> bool:
    return bool(evidence.outcomes["requests"] or evidence.stalls)


def _read_applications(context: Context, found: Paths) -> Paths:
    """Read the applications with avoided pods or bad requests. If that fails, the fixes name no pod."""
    calls = {
        (each.path.server, each.path.key): partial(applications.read_application, context, each)
        for each in found
        if each.avoided or each.recorded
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
    sides = namespaces.read_places(context, (place for each in paths for place in (each.caller, each.server)))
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


def connect_to_applications(context: Context, found: Paths) -> Paths:
    """Connect to the applications that have not certainly answered the request."""
    untested = [each for each in found if each.path.is_exposed and not _has_application_answered(each)]
    keys = {each.path.key for each in untested}
    calls = {
        each.path.server: partial(connections.connect_to_applications, context, each.destination, keys)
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
