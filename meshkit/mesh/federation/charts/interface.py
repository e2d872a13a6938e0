"""Define what meshkit needs to know about a Consul chart."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.mesh.consul import acl
from meshkit.mesh.federation.charts import parts
from meshkit.mesh.federation.components import Workload
from meshkit.mesh.federation.context import Context


@dataclass(frozen=True, kw_only=True)
class Pods:
    """The pods that a chart runs. A ``part`` is a path in the chart's values, such as ``meshGateway``."""

    workloads: tuple[Workload, ...]
    """A datacenter's workloads in the order in which they become ready. The mesh probe is the last."""
    admitting: tuple[Workload, ...]
    """The workloads that must be ready before the cluster can create further pods of the mesh."""
    restarted_for_tokens: tuple[Workload, ...]
    """The order in which the workloads restart with new ACL tokens."""
    restarted_after_restore: tuple[Workload, ...]
    """The workloads that must register their addresses again at the end of a restore."""
    placed_parts: tuple[str, ...]
    """The parts that have a node selector and tolerations."""
    spread_parts: tuple[str, ...]
    """The parts whose pods each need their own node, unless the user sets an affinity."""
    requests: Mapping[str, tuple[str, str]]
    """The default CPU and memory requests of one pod of each part."""
    reload_ca: bool
    """Whether running pods read changed CA certificates. Otherwise, they must restart."""


@dataclass(frozen=True, kw_only=True)
class Gateways:
    """The behavior of a chart's mesh gateways."""

    pods_service: str
    """The name of the Service that resolves to the gateways' pods, or empty if the chart has none."""
    can_drain: bool
    """Whether a gateway that ends lets its connections finish."""
    are_ready_late: bool
    """Whether new gateways work some time before Kubernetes marks them as ready."""
    can_move: bool
    """Whether the keeper can register a new address, with the token ``mesh-gateway``."""
    registration: parts.GatewayRegistration


@dataclass(frozen=True, kw_only=True)
class ConsulChart:
    """A Consul chart. It has no state, so one object serves all federations and threads."""

    pods: Pods
    gateways: Gateways
    tokens: acl.TokenSet
    metrics_token: str
    """The Secret in which the user stores Prometheus' token for the servers, or empty if it needs none."""
    argocd_values: Mapping[str, Any]
    """The Helm values that the chart needs only with Argo CD."""
    has_jobs: bool
    """Whether Helm waits for Jobs of the chart, and so runs in the background."""
    has_crds: bool
    """Whether the release contains CRDs, whose resources Helm deletes with them."""
    selects_consul: bool
    """Whether the chart's version decides the version of Consul. Otherwise, only the image in the values does."""
    starts_primary_first: bool
    """Whether new secondaries are installed only after the primary's installation has begun."""
    promotion_obstacle: str
    """Why no other datacenter can become the primary, or empty."""

    complete_settings: Callable[[Context], Federation]
    """Return the context's federation with the chart's own settings that the user left out."""
    create_server_rules: Callable[[Datacenter], Sequence[Manifest] | None]
    """Return the rules that admit the chart's clients to the servers, or None if the user wants no NetworkPolicy."""
    source: parts.Source
    values: parts.HelmValues
    preflight: parts.Preflight
    webhook: parts.PodWebhook
    installation: parts.Installation
    config_entries: parts.ConfigEntries
    application_pods: parts.ApplicationPods
    upgrades: parts.Upgrades
    server_tokens: parts.ServerTokens
    restore: parts.Restore
    removal: parts.Removal
