"""List the checks of Consul and its clusters. ``diagnosis.health`` adds those that need more than their state."""

from meshkit.base.model.federation_state import FederationState
from meshkit.mesh.checks import cluster_checks, link_checks, primary_checks, server_checks, trust_checks
from meshkit.mesh.checks.health_check import Check

FEDERATION_CHECKS: tuple[Check[FederationState], ...] = (
    *cluster_checks.CLUSTER_CHECKS,
    *primary_checks.PRIMARY_CHECKS,
    cluster_checks.LOST_NODES,
    *cluster_checks.SPREADING,
    *trust_checks.CHECKS,
    server_checks.FULL_VOLUMES,
    *server_checks.SERVER_CHECKS,
    server_checks.VULNERABLE,
    *link_checks.GATEWAY_CHECKS,
    link_checks.PUBLIC_GATEWAYS,
    *link_checks.WAN_CHECKS,
    *primary_checks.SETTINGS_CHECKS,
    *primary_checks.FAILOVER_CHECKS,
    link_checks.GATEWAY_LIMITS,
    *server_checks.ENVOY_CHECKS,
)

CONVERGENCE = tuple(
    check
    for check in (
        *server_checks.SERVER_CHECKS,
        *link_checks.GATEWAY_CHECKS,
        *link_checks.WAN_CHECKS,
        *primary_checks.SETTINGS_CHECKS,
    )
    if check.severity == "error"
)
"""Checks that may fail for some time after an installation. ``federate`` waits until these checks pass."""
