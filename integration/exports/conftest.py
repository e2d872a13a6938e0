"""Provide a federation that follows ServiceExports, and a team with applications in it."""

import pytest
from exports.teams import TURN_ON, Team

from expose import apps, databases


@pytest.fixture(scope="module")
def exporting(federated):
    """Turn ServiceExports on for a module."""
    databases.run_block(federated.lab, TURN_ON, *federated.names)
    yield federated
    if federated.folder.exists():
        federated.meshkit("federate", "--no-service-exports", "--yes")


@pytest.fixture(scope="module")
def installed_team(exporting):
    lab = exporting.lab
    lab.meshkit("lab", "load", str(apps.build_image()), *(f"--cluster={name}" for name in lab.names))
    made = Team(lab, *lab.names)
    try:
        made.install()
        yield made
    finally:
        made.remove()


@pytest.fixture
def team(installed_team):
    """Yield the team, and delete all exports afterwards."""
    yield installed_team
    installed_team.unexport_all()
