"""List all health checks. A failed check often explains why later checks fail."""

from meshkit.checks import clusters
from meshkit.checks.catalog import FEDERATION_CHECKS
from meshkit.checks.check import Check
from meshkit.health import exposures, releases, schedules
from meshkit.health.observation import Observation

CHECKS: tuple[Check[Observation], ...] = (*FEDERATION_CHECKS, *exposures.CHECKS, *schedules.CHECKS, *releases.CHECKS)

PLAIN_CHECKS: tuple[Check[Observation], ...] = (clusters.REACHABLE, *schedules.CHECKS, *releases.CHECKS)
"""The checks that need no federation."""


def select_checks(observation: Observation) -> list[Check[Observation]]:
    """Return the checks whose subjects exist."""
    checks = CHECKS if observation.federation else PLAIN_CHECKS
    return [each for each in checks if each.applies(observation)]
