"""Parse the arguments of a trace, resolve them into a path, and run that path's tracer."""

from __future__ import annotations

from meshkit.api.traces import path_resolution, recent_outages
from meshkit.api.traces.path_resolution import is_context
from meshkit.api.traces.trace_paths import ExposurePath, PlainPath, SidecarPath, TracePath
from meshkit.clusters import clients
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis
from meshkit.diagnosis.trace.exposed.collect import imported_services
from meshkit.diagnosis.trace.plain.collect.plain_tracer import Tracer
from meshkit.diagnosis.trace.plain.collect.service_backends import read_pod_target
from meshkit.diagnosis.trace.plain.plain_arguments import ObjectName, Target, TraceOptions
from meshkit.diagnosis.trace.trace_arguments import parse_arguments
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.desired.federation_lookup import FederationChoice


def trace_any(  # noqa: PLR0913 - the options of the command
    caller: Caller, source: str, destination: str, choice: FederationChoice, options: TraceOptions, *, by_name: bool
) -> Diagnosis:
    """Trace through a federation if the arguments name its services or one of its exposures, and else without."""
    arguments = parse_arguments(source, destination, options.path, is_context)
    with path_resolution.resolve(caller, arguments, choice, options) as path:
        return trace(caller, path, options, by_name=by_name)


def trace_workload(
    caller: Caller, source: str, destination: str, choice: FederationChoice, options: TraceOptions
) -> Diagnosis:
    """Trace from a workload without searching for a federation. Only the choice's contexts and namespace count."""
    arguments = parse_arguments(source, destination, options.path, is_context)
    return trace(caller, path_resolution.resolve_plain(arguments, choice.contexts, choice.namespace), options)


def trace(caller: Caller, path: TracePath, options: TraceOptions, *, by_name: bool = False) -> Diagnosis:
    """Send requests along a path, and find the first broken hop."""
    match path:
        case PlainPath():
            return _trace_plain(caller, path, options)
        case SidecarPath(context, ends):
            from meshkit.api.traces.federated_traces import trace_sidecars

            return trace_sidecars(context, ends, options, by_name=by_name)
        case ExposurePath(context, ports):
            from meshkit.api.traces.federated_traces import trace_exposure

            return trace_exposure(context, ports, options)


def _trace_plain(caller: Caller, path: PlainPath, options: TraceOptions) -> Diagnosis:
    """Trace from a workload, and continue through an imported Service."""
    start = path.source
    end = path.destination
    session = clients.connect(path.clusters, caller.observe, caller.timeout_s)
    if isinstance(end, ObjectName) and end.kind == "Pod":
        end = read_pod_target(session.kube[end.cluster], end, options.path)
    near = Tracer(
        session=session, title=path.title, source=start, destination=end, options=options, confirm=caller.confirm
    ).run()
    address = (end.host, end.port) if isinstance(end, Target) else ("", 0)
    near = recent_outages.add_for_address(session, near, start.cluster, address)
    exported = imported_services.find_by_name(session.kube, start, end)
    service = exported or imported_services.find_on_path(session.kube, start, end, near)
    unknown = imported_services.list_unknown(start, end, near) if options.via != "objects" else []
    unexported = imported_services.find_unresolved_export(start, end, near)
    if not service and not unknown and not unexported:
        return near

    from meshkit.api.traces.federated_traces import Continuation

    rest = Continuation(caller, session.kube, source=start, destination=end, options=options, is_export=bool(exported))
    if service:
        return rest.follow(near, service)
    return rest.follow_unexported(near, unexported) if unexported else rest.follow_lost(near, unknown)
