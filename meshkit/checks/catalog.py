"""List all health checks. A failed check often explains why later checks fail."""

from meshkit.checks import clusters, failover, gateways, nodes, servers, settings, trust, wan
from meshkit.checks.check import Check
from meshkit.model.federation import FederationState

ALL_CHECKS = (
    *clusters.CHECKS,
    nodes.LOST,
    *nodes.SPREADING,
    *trust.CHECKS,
    *servers.CHECKS,
    *gateways.CHECKS,
    gateways.EXPOSURE,
    *wan.CHECKS,
    *settings.CHECKS,
    *failover.CHECKS,
)

CONVERGENCE = tuple(
    check for check in (*servers.CHECKS, *gateways.CHECKS, *wan.CHECKS, *settings.CHECKS) if check.on_failure == "fail"
)
"""Checks that may fail for some time after an installation. ``federate`` waits until these checks pass."""


def select_checks(state: FederationState) -> tuple[Check, ...]:
    """Return all checks, but leave out those of the pods' spreading if the user may list no cluster's nodes."""
    has_nodes = any(dc.crowding is not None for dc in state.datacenters)
    return tuple(check for check in ALL_CHECKS if has_nodes or check not in nodes.SPREADING)
