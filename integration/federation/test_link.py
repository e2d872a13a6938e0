"""Test what meshkit reports while the link between two clusters is cut, and after the link is restored."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest
from federation.mesh import Mesh, wait_for
from lab_clusters import CUTS_LINKS

pytestmark = [pytest.mark.lab, pytest.mark.slow, CUTS_LINKS]


@pytest.fixture
def cut(federated: Mesh) -> Iterator[Mesh]:
    """Drop all packets between the clusters. Afterwards, restore the link and wait for a healthy federation."""
    federated.meshkit("lab", "cut", *federated.names)
    yield federated
    federated.meshkit("lab", "heal", *federated.names)
    federated.wait_until_healthy()


def test_cut_link_is_reported_and_recovers(cut: Mesh) -> None:
    """Both directions of the link are reported as broken, with a reason.

    ``meshkit status`` and ``meshkit check`` exit with 1, and failed checks have hints.
    """
    wait_for(lambda: not any(link["healthy"] for link in cut.status()["links"]), "both directions broken")

    status = cut.status()
    assert not status["healthy"]
    assert status["problems"][0]["code"] == "remote_server_unhealthy"
    assert all(link["reason"] for link in status["links"])
    assert all(dc["error"] == "" for dc in status["datacenters"]), "the clusters themselves are well"
    done = cut.meshkit("check", "--output", "json", check=False)
    failed = [result for result in json.loads(done.stdout) if result["verdict"] == "fail"]
    assert done.returncode == cut.meshkit("status", check=False).returncode == 1
    assert "remote_server_unhealthy" in [result["code"] for result in failed]
    assert all(result["detail"] and result["hint"] for result in failed)

    # Serf marks a server as failed 30 s after the first lost ping, even if the link has just been restored.
    wait_for(lambda: has_failed(cut, "wan_member_not_alive"), "a server that is marked as failed")
    cut.meshkit("lab", "heal", *cut.names)
    cut.wait_for_checks()
    cut.wait_until_healthy()


def has_failed(mesh: Mesh, code: str) -> bool:
    """Return whether the check with this code fails."""
    return any((result["code"], result["verdict"]) == (code, "fail") for result in mesh.checks())
