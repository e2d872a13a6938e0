"""Test which responses of Consul count as lost data."""

from types import SimpleNamespace

import pytest

from meshkit.base.pod.log import StatusError
from meshkit.mesh.keeper.pod.keeper_tasks import KeeperTask, Settings
from meshkit.mesh.keeper.pod.silent_faults import ConsulData

UNKNOWN = StatusError("HTTP 403 ACL not found", 403)


@pytest.mark.parametrize(
    ("datacenter", "response", "expected"),
    [
        pytest.param("eks", [{"Node": "mesh-probe"}], {"catalog": 0}, id="healthy"),
        pytest.param("eks", [], {"catalog": 1}, id="empty catalog"),
        pytest.param("aks", UNKNOWN, {"tokens": 1}, id="empty primary"),
        pytest.param("eks", UNKNOWN, {}, id="secondary before its replication"),
        pytest.param("aks", StatusError("HTTP 403 Permission denied", 403), {}, id="changed policy"),
        pytest.param("aks", StatusError("HTTP 500 No cluster leader", 500), {}, id="no leader"),
    ],
)
def test_task_reports_missing_data_or_fails(datacenter, response, expected):
    def request(_method, path):
        assert path.endswith(f"/mesh-probe-{datacenter}")
        if isinstance(response, StatusError):
            raise response
        return response

    settings = Settings(datacenter, primary="aks", namespace="consul")
    task = KeeperTask(ConsulData(settings, SimpleNamespace(request=request)))
    task.run_once()

    points = [point for family in task.metrics for point in family.points]
    assert {dict(labels)["data"]: value for labels, value in points} == expected
    assert task.failure == ("" if expected else str(response))
