"""Choose settings that the user left out: the chart, and each cluster's platform, load balancer and numbers of pods.

The desired state stores the chosen settings, because they could differ on another machine. Unreachable clusters are
skipped here, because preflight reports the problems of all clusters together.

A federation can't change its chart. So it gets the light chart by default only if nothing suggests the other one.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.base.events import Note
from meshkit.base.model.federation import LIGHT_CHART, Datacenter, Federation
from meshkit.base.platforms import platform_catalog
from meshkit.base.platforms.platform_catalog import ClusterAttributes, get_catalog
from meshkit.clusters.concurrent_calls import call_together
from meshkit.mesh.consul.pod_placement import get_placement
from meshkit.mesh.federation import markers
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.charts.official import application_pods, chart_versions
from meshkit.mesh.federation.cluster_features import read_features
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.preflight.node_capacity import NODE_FIELDS, Capacity, read_capacity

_CHOOSE = "with the key chart in mesh.yaml, or without a file with --chart official or --chart light"


def resolve_defaults(context: Context, on_error: Callable[[str, MeshkitError], None] = lambda *_: None) -> Context:
    """Choose the settings that the user left out. Return the context with the completed federation.

    ``on_error`` gets the name and the error of each datacenter whose cluster can't be read.
    """
    federation = context.federation
    if not federation.chart:
        _refuse_sidecars(context)
        federation = replace(federation, chart=LIGHT_CHART)
    placed = context.each(lambda dc: complete_datacenter(context, dc, on_error))
    federation = replace(federation, datacenters=tuple(placed[dc.name] for dc in federation.datacenters))
    federation = get_chart(federation).complete_settings(replace(context, federation=federation))
    return replace(context, federation=federation)


def _refuse_sidecars(context: Context) -> None:
    """Raise UsageError if pods ask for sidecar injection, which the default chart lacks."""
    if found := application_pods.find_without_sidecars(context):
        raise UsageError(
            "pods ask for sidecar injection, which only the official chart has",
            hint=f"choose the chart, which you can't change later, {_CHOOSE}",
            detail="\n".join(f"{name}: {application_pods.describe_missing_sidecars(found[name])}" for name in found),
        )


def refuse_outdated_chart(new: Federation) -> None:
    """Raise UsageError if a federation that doesn't exist yet would get an official chart with security holes."""
    if new.official:
        chart_versions.refuse_outdated(new.chart_version)


def check_chart_for_rendering(context: Context) -> None:
    """Check the chart of a federation without a state. It may exist already if one of its clusters can't be read."""
    federation = context.federation
    _, errors = context.try_each(lambda dc: markers.read_marker(context.kube[dc.name], dc.namespace))
    if not errors:
        refuse_outdated_chart(federation)
    elif not federation.chart:
        raise UsageError(
            f"can't tell whether federation {federation.name} exists, and which chart it has",
            hint=f"name the chart {_CHOOSE}. Before meshkit 0.5.0, the default was official with chartVersion 1.9.11",
            detail="\n".join(f"{name}: {error.text}" for name, error in errors.items()),
        )


# The default numbers of Consul servers and mesh gateways in a cluster with enough nodes.
SERVERS = 3
GATEWAYS = 2


def complete_datacenter(
    context: Context, datacenter: Datacenter, on_error: Callable[[str, MeshkitError], None]
) -> Datacenter:
    """Return the datacenter with its platform, load balancer and numbers of pods.

    Keep existing settings, except for a load balancer whose controller the cluster doesn't have.
    If the cluster can't be read, call ``on_error`` with the datacenter's name and the error.
    """
    stored = get_catalog().load_balancers.get(datacenter.load_balancer)
    needed = stored.feature if stored else ""
    if datacenter.load_balancer and datacenter.servers and datacenter.gateways and not needed:
        return datacenter
    try:
        kube = context.kube[datacenter.name]
        nodes, features, version = call_together(
            partial(kube.list, "Node", only=NODE_FIELDS), partial(read_features, kube), kube.version
        )
        signs = ClusterAttributes(
            kube.api_groups(), version=version, nodes=nodes, server=kube.server, context=datacenter.context
        )
    except MeshkitError as error:
        on_error(datacenter.name, error)
        return replace(datacenter, servers=datacenter.servers or 1, gateways=datacenter.gateways or 1)
    platform = platform_catalog.detect_platform(signs)
    balancer = platform_catalog.detect_load_balancer(platform, features)
    datacenter = _choose_numbers(context, datacenter, read_capacity(nodes, features))
    if datacenter.load_balancer and needed in ("", *features):
        return datacenter
    if needed:
        text = f"the cluster has no load balancer controller {datacenter.load_balancer}"
        context.observe(Note(f"{text}. An existing gateway keeps its load balancer", datacenter.name))
    return replace(
        datacenter,
        platform=platform.key if platform else "",
        load_balancer=balancer.key if balancer else "",
    )


def _choose_numbers(context: Context, datacenter: Datacenter, capacity: Capacity) -> Datacenter:
    """Return the datacenter with its numbers of servers and gateways.

    By default, several servers or gateways are used only if each can run on its own node.
    """
    for_servers = _count_nodes(capacity, datacenter, "server")
    for_gateways = _count_nodes(capacity, datacenter, "meshGateway")
    servers = datacenter.servers or (SERVERS if for_servers >= SERVERS else 1)
    gateways = datacenter.gateways or (GATEWAYS if for_gateways >= GATEWAYS else 1)
    nodes = for_gateways if datacenter.servers else for_servers
    chosen = dict[str, str]()
    if not datacenter.servers:
        chosen["--servers"] = _format_count(servers, "Consul server")
    if not datacenter.gateways:
        chosen["--gateways"] = _format_count(gateways, "mesh gateway")
    if nodes > 1 and chosen:
        has = "adds nodes when necessary" if capacity.autoscaled else f"has {nodes} nodes for these pods"
        text = f"{' and '.join(chosen.values())}, because the cluster {has}"
        other = "another number" if len(chosen) == 1 else "other numbers"
        text += f". To choose {other}, use {' and '.join(chosen)}, or mesh.yaml"
        context.observe(Note(text, datacenter.name))
    return replace(datacenter, servers=servers, gateways=gateways)


def _count_nodes(capacity: Capacity, datacenter: Datacenter, part: str) -> int:
    """Return the number of nodes for a part's pods. A cluster that adds nodes has enough for the default numbers."""
    nodes = len(capacity.find_nodes(get_placement(datacenter, part)))
    return max(nodes, SERVERS) if capacity.autoscaled else nodes


def _format_count(number: int, what: str) -> str:
    return f"{number} {what}{'s' if number > 1 else ''}"
