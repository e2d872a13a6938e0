"""List all health checks. A failed check often explains why later checks fail."""

from meshkit.diagnosis.health import exposures, releases, schedules
from meshkit.diagnosis.health.observation import Observation
from meshkit.mesh.checks import access_checks, cluster_checks
from meshkit.mesh.checks.federation_checks import FEDERATION_CHECKS
from meshkit.mesh.checks.health_check import Check

CHECKS: tuple[Check[Observation], ...] = (
    *FEDERATION_CHECKS,
    *access_checks.CHECKS,
    *exposures.CHECKS,
    *schedules.CHECKS,
    *releases.CHECKS,
)

PLAIN_CHECKS: tuple[Check[Observation], ...] = (cluster_checks.REACHABLE, *schedules.CHECKS, *releases.CHECKS)
"""The checks that need no federation."""


def select_checks(observation: Observation) -> list[Check[Observation]]:
    """Return the checks whose subjects exist."""
    checks = CHECKS if observation.federation else PLAIN_CHECKS
    return [each for each in checks if each.applies(observation)]
