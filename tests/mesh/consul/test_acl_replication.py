"""Test interpreting the status of ACL replication."""

from __future__ import annotations

from typing import Any

import pytest

from meshkit.mesh.consul import acl


@pytest.mark.parametrize(
    ("status", "reason"),
    [
        pytest.param({"Enabled": False}, "ACL replication is disabled", id="off"),
        pytest.param({"Enabled": True, "Running": False}, "ACL replication is not running", id="not running"),
        pytest.param(
            {
                "Enabled": True,
                "Running": True,
                "LastError": "2026-01-02T00:00:00Z",
                "LastSuccess": "2026-01-01T00:00:00Z",
                "LastErrorMessage": "no path",
            },
            "ACL replication failed: no path",
            id="failing since the last success",
        ),
        pytest.param(
            {"Enabled": True, "Running": True, "LastSuccess": "2026-01-01T00:00:00Z", "ReplicatedTokenIndex": 0},
            "ACL tokens have not been replicated yet",
            id="running, but without tokens",
        ),
        pytest.param(
            {
                "Enabled": True,
                "Running": True,
                "LastError": "2026-01-01T00:00:00Z",
                "LastSuccess": "2026-01-02T00:00:00Z",
                "ReplicatedTokenIndex": 7,
            },
            "",
            id="works since the last failure",
        ),
    ],
)
def test_find_replication_problem(status: dict[str, Any], reason: str) -> None:
    assert acl.find_replication_problem(status) == reason
