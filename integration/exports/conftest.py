"""Provide a federation that follows ServiceExports, and a team with applications in it."""

import pytest
from exports.teams import TURN_ON, install_team
from expose import databases


@pytest.fixture(scope="module")
def exporting(federated):
    """Turn ServiceExports on for a module."""
    databases.run_block(federated.lab, TURN_ON, *federated.names)
    yield federated
    if federated.folder.exists():
        federated.meshkit("federate", "--no-service-exports", "--yes")


@pytest.fixture(scope="module")
def installed_team(exporting):
    with install_team(exporting.lab) as made:
        yield made


@pytest.fixture
def team(installed_team):
    """Yield the team, and delete all exports afterwards."""
    yield installed_team
    installed_team.unexport_all()
