"""Resolve and trace paths through a federation."""

from __future__ import annotations

import difflib
from collections.abc import Sequence
from dataclasses import replace
from itertools import product

from meshkit.api.traces import recent_outages
from meshkit.api.traces.trace_paths import ExposurePath, SidecarPath
from meshkit.base import denials
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.model.federation import Federation
from meshkit.diagnosis.trace.engine.cause import AT_DESTINATION
from meshkit.diagnosis.trace.engine.hops import ServicePath, ServiceRef
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis
from meshkit.diagnosis.trace.exposed.collect import exposed_ports
from meshkit.diagnosis.trace.exposed.collect.exposed_tracer import Request, trace_ports
from meshkit.diagnosis.trace.exposed.exposed_path import ExposedPath
from meshkit.diagnosis.trace.follow_ups import exposed_follow_ups, sidecar_follow_ups
from meshkit.diagnosis.trace.mesh import request_progress
from meshkit.diagnosis.trace.mesh.collect import sidecar_tracer
from meshkit.diagnosis.trace.mesh.sidecar_evidence import Evidence
from meshkit.diagnosis.trace.plain.plain_arguments import TraceOptions
from meshkit.diagnosis.trace.trace_arguments import Arguments
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.context import Context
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
        near = difflib.get_close_matches(end.datacenter, known, 1)
        hint = f"use {near[0]}/{end.service}" if near else f"use one of these datacenters: {', '.join(known)}"
        raise UsageError(f"federation {federation.name} has no datacenter {end.datacenter}", hint=hint)
