"""Add the agents of all nodes and their collector to a cluster's schedule."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from meshkit.base.errors import ForbiddenError, UsageError
from meshkit.base.kubernetes import RBAC
from meshkit.clusters.backends.client_protocols import Permission, Ref
from meshkit.clusters.cluster import Cluster
from meshkit.clusters.pod_problems import get_unready_reason
from meshkit.clusters.programs import pod_specs
from meshkit.clusters.programs.python_image import DEFAULT_IMAGE
from meshkit.clusters.session import AnySession
from meshkit.probes.control.agent_names import AGENT_CONTAINER, COLLECTOR, COLLECTOR_SELECTOR
from meshkit.probes.node_control import node_agents, node_selection
from meshkit.probes.node_control.node_agents import RESOURCES
from meshkit.probes.nodes.node_results import NODE, PEERS, ZONE
from meshkit.probes.pod import agent_responder
from meshkit.probes.pod.node_agent import KEPT, KEPT_FOR_PEERS
from meshkit.probes.probe import Probe
from meshkit.probes.probe_spec import LAYER_PROBES, ProbeSpec

PERMISSIONS = (
    Permission("list", "nodes"),
    Permission("create", "clusterroles", RBAC),
    Permission("create", "clusterrolebindings", RBAC),
    Permission("create", "priorityclasses", "scheduling.k8s.io"),
)


def list_entries(wanted: Sequence[ProbeSpec], cluster: str) -> list[ProbeSpec]:
    """Return the entries that run on the nodes of a cluster."""
    return [spec for spec in wanted if spec.is_for_nodes(cluster)]


def require_permissions(session: AnySession, wanted: Sequence[ProbeSpec]) -> None:
    """Raise ForbiddenError unless the user may create the objects for nodes that belong to no namespace."""

    def require(cluster: Cluster) -> None:
        kube = session.kube[cluster.name]
        if lacking := [f"{each.verb} {each.resource}" for each in PERMISSIONS if not kube.can(each)]:
            hint = "ask a cluster administrator to create the schedule, or schedule no probes from nodes"
            raise ForbiddenError(f"no permission to {', '.join(lacking)}", hint=hint, scope=cluster.name)

    session.each(require, [cluster for cluster in session.clusters if list_entries(wanted, cluster.name)])


def create_values(
    wanted: Sequence[ProbeSpec], cluster: str, addresses: node_selection.Addresses, probe_values: Mapping[str, Any]
) -> dict[str, Any]:
    """Return the schedule's Helm values for nodes, or none. ``probe_values`` are the user's for the mesh probe."""
    entries = list_entries(wanted, cluster)
    templates: dict[str, Probe] = {}
    for spec in entries:
        if spec.kind != LAYER_PROBES and spec.name in addresses:
            text = f"{spec.name}: an entry that runs from nodes can't have the name of a cluster"
            raise UsageError(text, hint="rename the entry")
        for template in node_selection.create_templates(spec, cluster, addresses):
            # Peers get more probes, so that their latest ones cover the same time as those of the other targets.
            share = KEPT / KEPT_FOR_PEERS if template.id == PEERS else 1.0
            templates.setdefault(template.id, replace(template, interval_s=template.interval_s * share))
    if not templates:
        return {}
    monitoring = probe_values.get("monitoring") or {}
    nodes = {
        "by": NODE if any(spec.by == NODE for spec in entries) else ZONE,
        "probes": [template.as_json() for template in templates.values()],
        "networkPolicies": (probe_values.get("networkPolicies") or {}).get("enabled", True),
        "monitoring": {
            key: monitoring[key] for key in ("enabled", "namespaces", "serviceMonitor") if key in monitoring
        },
    }
    return {"nodes": nodes}


def add_tolerations(session: AnySession, cluster: Cluster, values: dict[str, Any]) -> dict[str, Any]:
    """Return all Helm values of a schedule, with narrow tolerations if the cluster refuses the chart's wildcard."""
    if not values.get("nodes"):
        return values
    container = pod_specs.create_container(
        AGENT_CONTAINER,
        image=values.get("imagePython", DEFAULT_IMAGE),
        command=["python3"],
        resources=RESOURCES,
        readinessProbe={"tcpSocket": {"port": agent_responder.PORT}},
    )
    template = pod_specs.create_template([container], user=pod_specs.DEFAULT_USER, labels={"app": "mesh-probe-node"})
    chosen = node_agents.choose_tolerations(session, cluster, template)
    if chosen.allowed == node_agents.WILDCARD:
        return values
    narrow = {"tolerations": list(chosen.allowed), "reservedTaints": list(chosen.reserved)}
    return values | {"nodes": values["nodes"] | narrow}


def wait_for_collector(session: AnySession, task: str, cluster: Cluster) -> None:
    """Wait until the collector runs. Don't wait for the agents, because some nodes may never run one."""
    kube = session.kube[cluster.name]
    ref = Ref("Deployment", COLLECTOR, cluster.namespace)
    pods = {cluster.name: COLLECTOR_SELECTOR}
    session.wait(task, cluster.name, lambda: get_unready_reason(kube.get(ref), "node collector"), pods=pods)
