"""Find the lost nodes at one end of a path, so that a trace uses the instances on other nodes."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from meshkit.base.model.federation_state import merge_lost_nodes
from meshkit.clusters.concurrent_calls import call_all
from meshkit.diagnosis.trace.common.evidence import Pod
from meshkit.diagnosis.trace.mesh.collect import clusters
from meshkit.diagnosis.trace.mesh.collect.measure import MAX_INSTANCES
from meshkit.diagnosis.trace.mesh.evidence import PathEnd
from meshkit.mesh.federation.context import Context

READ_S = 6.0


def skip_lost_instances(context: Context, side: PathEnd) -> PathEnd:
    """Add the lost nodes of the service's pods. Leave out the sidecars on these nodes, unless no other one is left.

    Consul lists such a sidecar as healthy until a controller removes it, because no agent on the node checks it.
    """
    view = side.consul
    if not (view and view.sidecars and side.reachable and context.nodes.has_nodes(side.datacenter)):
        return side
    kube = context.kube[side.datacenter]
    healthy_first = sorted(view.sidecars, key=lambda entry: bool(entry.critical))[: MAX_INSTANCES + 1]
    calls = {entry.address: partial(clusters.find_pod, kube, entry.address) for entry in healthy_first}
    pods: dict[str, Pod | None] = call_all(calls, READ_S)[0]
    lost = {address: pod.lost_node for address, pod in pods.items() if pod and pod.lost_node}
    if not lost:
        return side
    others = tuple(entry for entry in view.sidecars if entry.address not in lost)
    is_served = any(not entry.critical for entry in others)
    return replace(
        side,
        consul=replace(view, sidecars=others) if is_served else view,
        lost_nodes=merge_lost_nodes((*side.lost_nodes, *lost.values())),
        lost_instances=len(lost),
        has_lost_service=not is_served,
    )
