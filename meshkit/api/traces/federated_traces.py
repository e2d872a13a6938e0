"""Resolve and trace paths through a federation.

``resolve`` turns the arguments into a path between two sidecars or to an exposure, and each kind has its own tracer.

A trace that started without a federation can also reach an imported Service. A ``Continuation`` then finds the
federation, traces the Service's exposure, and joins both diagnoses. Other plain traces never load this module.
"""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass, replace
from itertools import product

from meshkit.api.traces import recent_outages, site_paths
from meshkit.api.traces.trace_paths import ExposurePath, SidecarPath
from meshkit.base import denials
from meshkit.base.config.wording import find_closest
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.kubernetes import kubectl
from meshkit.base.model.exposure import Place
from meshkit.base.model.federation import Federation
from meshkit.base.process import invocation
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.diagnosis.trace.engine.cause import AT_DESTINATION, Finding, fill_placeholders
from meshkit.diagnosis.trace.engine.hops import ServicePath, ServiceRef
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis, PathService
from meshkit.diagnosis.trace.exposed import joined_traces
from meshkit.diagnosis.trace.exposed.causes.exposed_application_causes import READ_LOGS
from meshkit.diagnosis.trace.exposed.causes.import_causes import create_range_fix
from meshkit.diagnosis.trace.exposed.collect import export_paths, exposed_ports, host_callers, imported_services
from meshkit.diagnosis.trace.exposed.collect.exposed_ports import MAX_MEMBERS, find_imported
from meshkit.diagnosis.trace.exposed.collect.exposed_tracer import Request, trace_ports
from meshkit.diagnosis.trace.exposed.collect.imported_services import UNKNOWN_NAME
from meshkit.diagnosis.trace.exposed.exposed_path import ExposedPath
from meshkit.diagnosis.trace.exposed.joined_traces import Handover
from meshkit.diagnosis.trace.follow_ups import exposed_follow_ups, sidecar_follow_ups
from meshkit.diagnosis.trace.mesh import request_progress
from meshkit.diagnosis.trace.mesh.collect import sidecar_tracer
from meshkit.diagnosis.trace.mesh.sidecar_evidence import Evidence
from meshkit.diagnosis.trace.plain.plain_arguments import ObjectName, Target, TraceOptions
from meshkit.diagnosis.trace.trace_arguments import Arguments
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.desired import federation_lookup
from meshkit.mesh.federation.state_directory import State


def is_carried(caller: Caller, federation: Federation, state: State, arguments: Arguments) -> bool:
    """Return whether the destination is an exposed or exported Service. Only the clusters store the exports."""
    try:
        source, destination = arguments.get_exposed()
    except UsageError:
        return False
    if exposed_ports.is_exposure(federation, source, destination):
        return True
    if not exposed_ports.may_be_export(federation, source, destination):
        return False
    with caller.connect(federation, state) as context:
        return bool(exposed_ports.find_exported(context, source, destination))


def resolve(context: Context, arguments: Arguments) -> SidecarPath | ExposurePath:
    """Return the path that the arguments name in a federation, or raise UsageError."""
    if paths := site_paths.find(context, arguments):
        return ExposurePath(context, paths)
    arguments.check_federated()
    if arguments.has_kubernetes_form or exposed_ports.is_import(context, arguments.get_services()):
        return ExposurePath(context, exposed_ports.find_paths(context, *arguments.get_exposed()))
    ends = arguments.get_services()
    _check_datacenter(context.federation, ends.source)
    _check_datacenter(context.federation, ends.destination)
    return SidecarPath(context, ends)


def trace_sidecars(context: Context, ends: ServicePath, options: TraceOptions, *, by_name: bool) -> Diagnosis:
    """Send a request from one service to the other, and find the first broken hop."""
    began = context.clock.monotonic()
    evidence = sidecar_tracer.Trace(context, ends, options.path, by_name, headers=options.headers)()
    found = sidecar_follow_ups.conclude(context, evidence)
    pair = ends.source.datacenter, ends.destination.datacenter
    _require_permissions(found)
    _require_network(context, evidence, found)
    found = recent_outages.add_for_mesh(context, found, [pair], ends.destination.service)
    return replace(found, took_s=context.clock.monotonic() - began)


def trace_exposure(context: Context, paths: Sequence[ExposedPath], options: TraceOptions) -> Diagnosis:
    """Send a request to each exposed port, and return the diagnosis of the worst one."""
    began = context.clock.monotonic()
    evidence = trace_ports(context, paths, Request(options.path, options.headers), sidecar_follow_ups.conclude)
    found = exposed_follow_ups.conclude(context, evidence)
    pairs = {(each.caller.datacenter, each.server.datacenter) for each in paths}
    _require_permissions(found)
    found = recent_outages.add_for_exposure(context, found, pairs, paths[0].exposure)
    return replace(found, took_s=context.clock.monotonic() - began)


def _require_permissions(found: Diagnosis) -> None:
    """Raise ForbiddenError if a missing permission has left a trace without a verdict."""
    if found.verdict == "unknown":
        denials.require_none(found.unavailable, exit_code=1)


def _require_network(context: Context, evidence: Evidence, found: Diagnosis) -> None:
    """Raise MeshkitError if a request that got no answer may have ended in a network that the user can't test."""
    ends = evidence.route
    is_untested = (
        ends.crosses and not evidence.measurements and any(map(denials.is_denial, evidence.unavailable.values()))
    )
    if not (is_untested and evidence.request and found.verdict == "broken" and found.first_broken in AT_DESTINATION):
        return
    if request_progress.find_last_hop(evidence) in AT_DESTINATION:
        return
    commands = (
        f"trace an exposed Service, whose proxies test the network: meshkit trace {caller} {server}/{each.hostname}"
        for each in context.federation.exposures
        for caller, server in product(each.callers, each.servers)
        if {caller.datacenter, server.datacenter} == {ends.source.datacenter, ends.destination.datacenter}
    )
    raise MeshkitError(
        f"the request was not seen in {ends.destination.datacenter}, and testing the network needs pods/exec",
        hint=next(
            commands, "trace an exported Service, whose proxies test the network. List them: meshkit expose list"
        ),
    )


def _check_datacenter(federation: Federation, end: ServiceRef) -> None:
    known = [dc.name for dc in federation.datacenters]
    if end.datacenter not in known:
        near = " or ".join(f"{name}/{end.service}" for name in find_closest(end.datacenter, known))
        hint = f"use {near}" if near else f"use one of these datacenters: {', '.join(known)}"
        raise UsageError(f"federation {federation.name} has no datacenter {end.datacenter}", hint=hint)


@dataclass(frozen=True)
class Continuation:
    """The arguments of a trace without a federation. ``clusters`` has a client for each of its contexts."""

    caller: Caller
    clusters: Mapping[str, Kube]
    source: ObjectName
    destination: Target | ObjectName
    options: TraceOptions
    is_export: bool
    """Whether the destination is a name that meshkit's DNS server for exports answers."""

    def follow(self, near: Diagnosis, service: PathService) -> Diagnosis:
        """Return the diagnosis of the whole path. ``near`` is the diagnosis up to the imported Service."""
        if self.options.via == "objects":
            return self._stop(near, service, "--via objects sends no requests")
        try:
            with self._connect(federation_lookup.find_common([service.context], "")) as context:
                return self._trace_exposure(context, near, service)
        except export_paths.UnusableExportError as error:
            if not _can_be_missing(near):
                return self._stop(near, service, error.message)
            return _blame(near, export_paths.EXPORT_PROBLEM, "the ServiceExport doesn't work as written", error)
        except MeshkitError as error:
            return self._stop(near, service, error.message)

    def follow_lost(self, near: Diagnosis, candidates: Sequence[PathService]) -> Diagnosis:
        """Continue if the federation exposes an unknown name, although its namespace has lost Service and proxies."""
        with suppress(MeshkitError):  # most unknown names have nothing to do with a federation
            if name := federation_lookup.find_common([self.source.cluster], ""):
                with self._connect(name) as context:
                    for service in candidates:
                        if find_imported(context.federation, service):
                            return self._trace_exposure(context, near, service)
        return near

    def follow_unexported(self, near: Diagnosis, service: PathService) -> Diagnosis:
        """Explain the failed lookup of an export's name in a cluster without meshkit's controller."""
        with suppress(MeshkitError):  # other products use this zone too
            if name := federation_lookup.find_common([self.source.cluster], ""):
                with self._connect(name) as context:
                    if error := export_paths.find_unexported(context, service.namespace, service.name):
                        return _blame_export(near, error)
        return near

    def _connect(self, name: str) -> AbstractContextManager[Context]:
        return self.caller.connect(
            *federation_lookup.FederationChoice(name).find_for_reading(self.caller, partial=True)
        )

    def _find_paths(self, context: Context, service: PathService) -> list[ExposedPath]:
        datacenter = next((dc.name for dc in context.clusters if dc.context == service.context), "")
        if context.federation.is_shared(Place(datacenter, service.namespace)):
            wanted = export_paths.ExportName(datacenter, namespace="", name=service.name)
        elif self.is_export:
            wanted = export_paths.ExportName(datacenter, service.namespace, name=service.name, member=service.member)
        else:
            return find_imported(context.federation, service)
        return export_paths.find_paths(context, Place(datacenter, self.source.namespace), wanted)

    def _trace_exposure(self, context: Context, near: Diagnosis, service: PathService) -> Diagnosis:
        ports = self._find_paths(context, service)
        paths = [each for each in ports if each.port.port == service.port]
        if not paths and _can_be_missing(near) and (ports or near.first_broken == "dns"):
            return _explain_missing(context, near, service, ports)
        if not paths:
            name = f"{_get_name(service)}:{service.port}"
            raise MeshkitError(f"federation {context.federation.name} doesn't expose {name} to {service.context}")
        known = {dc.name for dc in context.clusters}
        traced = [each for each in paths if each.server.datacenter in known][:MAX_MEMBERS]
        if not traced:
            raise MeshkitError(f"your kubeconfig has no context for {paths[0].server.datacenter}")
        url_path = self.destination.path if isinstance(self.destination, Target) else self.options.path
        headers = self.options.headers if traced[0].port.protocol != "tcp" else ()
        far = trace_exposure(context, traced, TraceOptions(url_path, headers=headers))
        if len(traced) < len(paths):
            why = f"a trace follows up to {MAX_MEMBERS} paths, to clusters in your kubeconfig"
            far = replace(far, unavailable=(*far.unavailable, (f"{len(paths) - len(traced)} more paths", why)))
        handover = _create_handover(context, service, traced)
        if near.services == (service,) and service.context == self.source.cluster:
            handover = replace(handover, admission=self._find_admission(context, near, traced[0]))
        return joined_traces.join(near, far, handover)

    def _find_admission(self, context: Context, near: Diagnosis, path: ExposedPath) -> str:
        """Return the fix that admits the source. A pod with hostNetwork doesn't count as part of its namespace."""
        if any(each and each.hop == "ingress policy" for each in (near.cause, *near.other_findings)):
            with suppress(MeshkitError):
                place = Place(path.caller.datacenter, self.source.namespace)
                if nodes := host_callers.read_nodes(context, place, self.source.name):
                    fix = create_range_fix(path, context.get_cluster(path.server.datacenter).context, nodes)
                    return invocation.complete_hint(fix)
        return _create_admission(path, self.source.namespace)

    def _stop(self, near: Diagnosis, service: PathService, reason: str) -> Diagnosis:
        ports = imported_services.read_imports(self.clusters[service.context], service)
        servers = " and ".join(sorted({name for each in ports for name in each["peers"]}))
        command = f"meshkit trace {shlex.quote(str(self.source))} {shlex.quote(str(self.destination))}"
        need = "requests" if self.options.via == "objects" else "access to the federation and the serving cluster"
        fix = invocation.complete_hint(f"repeat the trace with {need}: {command}")
        handover = Handover(service, servers=servers or "another cluster or namespace", fix=fix)
        return joined_traces.stop_at_import(near, handover, reason)


def _can_be_missing(near: Diagnosis) -> bool:
    """Return whether a trace has failed in a way that a missing name or port explains."""
    if near.first_broken == "dns":
        return near.cause is not None and near.cause.code == UNKNOWN_NAME
    return near.verdict in ("broken", "unknown") and near.first_broken != "source pod"


def _explain_missing(
    context: Context, near: Diagnosis, service: PathService, ports: Sequence[ExposedPath]
) -> Diagnosis:
    """Return the diagnosis for a name or a port that no cluster shares, or raise UnusableExportError."""
    name = f"{service.namespace}/{service.name}"
    if ports:
        export_paths.explain_port(context, ports, service.port)
        numbers = ", ".join(map(str, sorted({each.port.port for each in ports})))
        text = f"port {service.port} of {ports[0].exposure.full_name} is not exposed"
        error = MeshkitError(text, f"use one of these ports: {numbers}", scope=service.context)
        return _blame(near, "service_port_unknown", "the imported Service lacks the port", error)
    if unexported := export_paths.find_unexported(context, service.namespace, service.name):
        return _blame_export(near, unexported)
    hint = "correct the name, or export the Service. List all shared Services: meshkit expose list"
    if similar := export_paths.find_similar(context, service.namespace, service.name):
        hint = f"use the name {similar.dns_name}"
    error = MeshkitError(f"{service.context} imports no Service {name}", hint, scope=service.context)
    return _blame(near, UNKNOWN_NAME, "the name doesn't exist", error)


def _blame_export(near: Diagnosis, error: MeshkitError) -> Diagnosis:
    return _blame(near, export_paths.EXPORT_PROBLEM, "the Service is not exported", error)


def _blame(near: Diagnosis, code: str, fact: str, error: MeshkitError) -> Diagnosis:
    cause = Finding(
        code=code,
        hop="dns" if near.first_broken == "dns" else "service",
        datacenter=error.scope,
        fact=fact,
        text=error.text if error.scope in error.text.split() else error.message,
        fix=invocation.complete_hint(error.hint),
        severity="error",
    )
    return joined_traces.replace_cause(near, cause)


def _create_admission(path: ExposedPath, namespace: str) -> str:
    exposure = path.exposure
    if exposure.is_shared or exposure.release or namespace in (path.caller.namespace, *exposure.allowed):
        return ""
    services = " ".join(exposure.arguments)
    command = f"meshkit expose create {services} --as {exposure.hostname} --allow-namespace {namespace}"
    return invocation.complete_hint(f"admit namespace {namespace}: {command}")


def _get_name(service: PathService) -> str:
    return f"{service.member}.{service.name}" if service.member else service.name


def _create_handover(context: Context, service: PathService, paths: Sequence[ExposedPath]) -> Handover:
    path = paths[0]
    command = kubectl(context.get_cluster(path.server.datacenter).context, path.home.namespace)
    fix = fill_placeholders(READ_LOGS, {"kubectl": command, "application": path.application})
    servers = " and ".join(sorted({str(each.home) for each in paths}))
    return Handover(
        service, servers, f"read the application's log on {path.host}" if path.host else invocation.complete_hint(fix)
    )
