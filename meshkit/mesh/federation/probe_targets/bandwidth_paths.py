"""Find the path between two mesh probes for a bandwidth measurement, and allow it temporarily."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import get_name, get_value, is_ready
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.consul.common_values import upstream_ports
from meshkit.mesh.consul.consul_names import GATEWAY_SELECTOR, probe_service
from meshkit.mesh.federation import temporary_intentions
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.mesh_request import PORTS_ANNOTATION, Pair
from meshkit.mesh.federation.probe_targets import mesh_runs
from meshkit.probes.bandwidth.bandwidth_report import MESH
from meshkit.probes.bandwidth.transfers import Container, Path, Proxy
from meshkit.probes.control.agent_names import AGENT_CONTAINER
from meshkit.probes.control.agent_reader import find_agent_pod


def find_path(context: Context, pair: Pair) -> Path:
    """Return the path through both sidecars and both datacenters' mesh gateways."""
    here, there = pair
    pods = {dc: find_agent_pod(context, dc) for dc in pair}

    def locate(dc: Datacenter, container: str) -> Container:
        return Container(context.kube[dc.name], namespace=dc.namespace, pod=pods[dc], name=container)

    # After a datacenter has left, the ports change as soon as the probe is updated.
    pod = context.kube[here.name].get(Ref("Pod", pods[here], here.namespace)) or {}
    ports = json.loads((get_value(pod, "metadata.annotations") or {}).get(PORTS_ANNOTATION, "{}"))
    return Path(
        source=here.name,
        destination=there.name,
        route=MESH,
        sender=locate(here, AGENT_CONTAINER),
        receiver=locate(there, AGENT_CONTAINER),
        host="127.0.0.1",
        port=ports.get(there.name) or upstream_ports(context.federation, here)[there],
        receiver_address="127.0.0.1",
        proxies=(
            Proxy(f"the probe's sidecar in {here.name}", locate(here, "sidecar")),
            *_list_gateways(context, here, is_exit=True),
            *_list_gateways(context, there, is_exit=False),
            Proxy(f"the probe's sidecar in {there.name}", locate(there, "sidecar")),
            Proxy(f"the probe's echo service in {there.name}", locate(there, "echo")),
        ),
    )


def find_undecided(context: Context, pairs: Sequence[Pair]) -> Sequence[Pair]:
    """Return the pairs that need a temporary intention. Raise MeshkitError if an intention of the user denies one."""
    entries = temporary_intentions.read_user_entries(context.consul(context.federation.primary.name))
    undecided = temporary_intentions.find_undecided(entries, pairs)
    for pair in pairs:
        intention = temporary_intentions.find_deciding_intention(entries, pair)
        if pair not in undecided and intention and intention.action == "deny":
            source = probe_service(pair[0].name)
            destination = probe_service(pair[1].name)
            raise MeshkitError(
                f"an intention denies connections from {source} to {destination}",
                hint=f"allow them: meshkit allow {source} {destination}",
            )
    return undecided


@contextmanager
def allow(context: Context, pairs: Sequence[Pair], lasts_s: float, notes: list[str]) -> Iterator[None]:
    """Create temporary intentions. If they can't be deleted afterwards, add a note, so that no result is lost."""
    owner = temporary_intentions.create_run_owner(context, lasts_s) if pairs else None
    try:
        if owner:
            temporary_intentions.allow(context, pairs, owner)
        yield
    finally:
        notes += mesh_runs.remove_intentions(context, pairs, owner)


def _list_gateways(context: Context, dc: Datacenter, *, is_exit: bool) -> Iterator[Proxy]:
    kube = context.kube[dc.name]
    for pod in filter(is_ready, kube.list("Pod", dc.namespace, selector=GATEWAY_SELECTOR)):
        container = Container(
            kube, namespace=dc.namespace, pod=get_name(pod), name="mesh-gateway"
        )  # the name in both charts
        yield Proxy(f"mesh gateway {container.pod} in {dc.name}", container, is_exit=is_exit)
