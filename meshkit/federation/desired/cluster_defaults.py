"""Choose the settings that depend on a datacenter's cluster: its platform, load balancer and numbers of pods."""

from __future__ import annotations

from dataclasses import replace

from meshkit.errors import MeshkitError
from meshkit.events import Note
from meshkit.federation.context import Context
from meshkit.federation.preflight.capacity import Capacity, read_capacity
from meshkit.model import Datacenter
from meshkit.platforms import platform_detection
from meshkit.platforms.platform_detection import ClusterAttributes

SERVERS, GATEWAYS = 3, 2
"""The default numbers of Consul servers and mesh gateways in a cluster with enough nodes."""


def complete(context: Context, datacenter: Datacenter) -> Datacenter:
    """Return the datacenter with its platform, load balancer and numbers of pods. Keep existing settings."""
    if datacenter.load_balancer and datacenter.servers and datacenter.gateways:
        return datacenter
    try:
        kube = context.kube[datacenter.name]
        nodes, groups = kube.list("Node"), kube.api_groups()
        signs = ClusterAttributes(groups, kube.version(), nodes, kube.server, datacenter.context)
    except MeshkitError:
        return replace(datacenter, servers=datacenter.servers or 1, gateways=datacenter.gateways or 1)
    platform = platform_detection.detect_platform(signs)
    balancer = platform_detection.detect_load_balancer(platform, groups)
    datacenter = _choose_numbers(context, datacenter, read_capacity(nodes, groups))
    if datacenter.load_balancer:
        return datacenter
    return replace(
        datacenter,
        platform=platform.key if platform else "",
        load_balancer=balancer.key if balancer else "",
    )


def _choose_numbers(context: Context, datacenter: Datacenter, capacity: Capacity) -> Datacenter:
    """Return the datacenter with its numbers of servers and gateways.

    By default, several servers or gateways are used only if each can run on its own node.
    """
    nodes = max(len(capacity.nodes), SERVERS if capacity.autoscaled else 0)
    servers = datacenter.servers or (SERVERS if nodes >= SERVERS else 1)
    gateways = datacenter.gateways or (GATEWAYS if nodes >= GATEWAYS else 1)
    chosen = dict[str, str]()
    if not datacenter.servers:
        chosen["--servers"] = _format(servers, "Consul server")
    if not datacenter.gateways:
        chosen["--gateways"] = _format(gateways, "mesh gateway")
    if nodes > 1 and chosen:
        has = "adds nodes when necessary" if capacity.autoscaled else f"has {nodes} nodes for ordinary pods"
        text = f"{' and '.join(chosen.values())}, because the cluster {has}"
        other = "another number" if len(chosen) == 1 else "other numbers"
        text += f". To choose {other}, use {' and '.join(chosen)}, or mesh.yaml"
        context.observe(Note(text, datacenter.name))
    return replace(datacenter, servers=servers, gateways=gateways)


def _format(number: int, what: str) -> str:
    return f"{number} {what}{'s' if number > 1 else ''}"
