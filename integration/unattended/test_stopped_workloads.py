"""Stop meshkit's pods or delete or edit their ConfigMaps, and repair that with the command that ``status`` names."""

import pytest

pytestmark = pytest.mark.lab


def read_drift(federated, name):
    return next(each["drift"] for each in federated.status()["datacenters"] if each["name"] == name)


def test_federate_starts_keeper_with_0_replicas(federated):
    deadline = federated.status()["deadline"]
    federated.kubectl(federated.names[1], "scale", "deployment/mesh-keeper", "--replicas=0")
    assert federated.status()["deadline"]["at"] < deadline["at"]
    federated.federate()
    assert federated.status()["deadline"] == deadline


def test_status_reports_stopped_mesh_probe_and_deleted_config_maps(federated):
    name = federated.names[1]
    federated.kubectl(name, "scale", "deployment/mesh-probe", "--replicas=0")
    federated.kubectl(name, "delete", "configmap", "consul-mesh-gateway", "consul-server-config")
    assert read_drift(federated, name) == [
        "Deployment mesh-probe: missing or scaled to 0",
        "ConfigMap consul-mesh-gateway: missing, so new pods can't start",
        "ConfigMap consul-server-config: missing, so new pods can't start",
    ]
    federated.federate()
    assert read_drift(federated, name) == []


def test_federate_restores_edited_config_map(federated):
    name = federated.names[1]
    patch = '{"data": {"caught-up.sh": "exit 0"}}'
    federated.kubectl(name, "patch", "configmap", "consul-server-config", "--patch", patch)
    assert read_drift(federated, name) == ["ConfigMap consul-server-config: edited: data.caught-up.sh changed"]
    federated.federate()
    assert read_drift(federated, name) == []
