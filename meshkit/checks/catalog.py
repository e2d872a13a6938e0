"""List all health checks. A failed check often explains why later checks fail."""

from meshkit.checks import clusters, failover, gateways, servers, settings, trust, wan

ALL_CHECKS = (
    *clusters.CHECKS,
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
