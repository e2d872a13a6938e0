"""Describe the light chart, and assemble its parts."""

from __future__ import annotations

from meshkit.mesh.consul import acl, consul_names, server_rules
from meshkit.mesh.federation.charts.chart_interface import ConsulChart, Gateways, Pods
from meshkit.mesh.federation.charts.light import (
    absent_parts,
    defaults,
    entries,
    installation,
    preflight,
    source,
    upgrade_rules,
    values,
)
from meshkit.mesh.federation.mesh_components import GATEWAYS, PROBES, SERVERS

LIGHT = ConsulChart(
    pods=Pods(
        workloads=(SERVERS, GATEWAYS, PROBES),
        admitting=(),
        restarted_for_tokens=(SERVERS, GATEWAYS, PROBES),
        restarted_after_restore=(GATEWAYS, PROBES),
        placed_parts=values.PLACED_PARTS,
        spread_parts=(),
        requests={"server": ("100m", "200Mi"), "meshGateway": ("100m", "128Mi")},
        reload_ca=True,
    ),
    gateways=Gateways(
        pods_service=consul_names.GATEWAY_PODS,
        can_drain=True,
        are_ready_late=False,
        can_move=True,
        registration=absent_parts.NoRegistration(),
    ),
    tokens=acl.TokenSet(
        primary=("bootstrap", "agent", "dns", "mesh-gateway", "probe"),
        secondary=("replication", "agent", "dns", "mesh-gateway", "probe"),
        written=("agent", "dns", "mesh-gateway", "probe", "replication"),
    ),
    metrics_token="",
    argocd_values={},
    has_jobs=False,
    has_crds=False,
    selects_consul=False,
    starts_primary_first=True,
    promotion_obstacle="",
    complete_settings=defaults.complete_settings,
    create_server_rules=server_rules.create_for_light_chart,
    source=source,
    values=values,
    preflight=preflight,
    webhook=absent_parts.NoWebhook(),
    installation=installation,
    config_entries=entries,
    application_pods=absent_parts.NoApplicationPods(),
    upgrades=upgrade_rules,
    server_tokens=absent_parts.NoServerTokens(),
    restore=absent_parts.NoLogins(),
    removal=absent_parts.NoLeftovers(),
)
