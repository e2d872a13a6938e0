"""Stop the keeper, and repair it with the command that ``status`` and the alerts name."""

import pytest

pytestmark = pytest.mark.lab


def test_federate_starts_keeper_with_0_replicas(federated):
    deadline = federated.status()["deadline"]
    federated.kubectl(federated.names[1], "scale", "deployment/mesh-keeper", "--replicas=0")
    assert federated.status()["deadline"]["at"] < deadline["at"]
    federated.federate()
    assert federated.status()["deadline"] == deadline
