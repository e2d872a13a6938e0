"""Trace the path between two services."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from meshkit.api import trace_outages
from meshkit.diagnosis.trace.exposed.collect import ports
from meshkit.diagnosis.trace.exposed.collect.gather import trace_ports
from meshkit.diagnosis.trace.exposed.collect.requests import Request
from meshkit.diagnosis.trace.exposed.evidence import ExposedPath
from meshkit.diagnosis.trace.exposed.follow_ups import table as exposed_follow_ups
from meshkit.diagnosis.trace.headers import Headers
from meshkit.diagnosis.trace.mesh import arguments
from meshkit.diagnosis.trace.mesh.collect import gather
from meshkit.diagnosis.trace.mesh.follow_ups import table as mesh_follow_ups
from meshkit.diagnosis.trace.result import Diagnosis
from meshkit.diagnosis.trace.url_path import check_url_path
from meshkit.mesh.federation.context import Context


def check_arguments(source: str, destination: str, path: str) -> None:
    """Reject malformed arguments before any cluster is contacted."""
    if ports.has_kubernetes_form(source, destination):
        check_url_path(path)
        ports.parse_arguments(source, destination)
    else:
        arguments.check_arguments(source, destination, path)


def trace(  # noqa: PLR0913 - the options of the command
    context: Context, source: str, destination: str, path: str, *, by_name: bool, headers: Headers = ()
) -> Diagnosis:
    """Send a request from the source to the destination, and find the first broken hop."""
    began = context.clock.monotonic()
    if paths := ports.find_paths(context, source, destination):
        found = trace_exposure(context, paths, Request(path, headers))
    else:
        ends = arguments.parse_path(context.federation, source, destination)
        found = mesh_follow_ups.conclude(context, gather.Trace(context, ends, path, by_name, headers=headers)())
        pair = ends.source.datacenter, ends.destination.datacenter
        found = trace_outages.add_for_mesh(context, found, [pair], ends.destination.service)
    return replace(found, took_s=context.clock.monotonic() - began)


def trace_exposure(context: Context, paths: Sequence[ExposedPath], request: Request) -> Diagnosis:
    """Send a request to each exposed port, and return the diagnosis of the worst one."""
    began = context.clock.monotonic()
    found = exposed_follow_ups.conclude(context, trace_ports(context, paths, request))
    pairs = {(each.caller.datacenter, each.server.datacenter) for each in paths}
    found = trace_outages.add_for_mesh(context, found, pairs, paths[0].exposure.name)
    return replace(found, took_s=context.clock.monotonic() - began)
