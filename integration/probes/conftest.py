"""Provide probe schedules for the tests in this folder."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import pytest
from federation.mesh import NAMESPACE, Mesh

from charts.rendering import schedule_values
from meshkit.clusters.backends.helm_client import HelmClient
from meshkit.lab import toolchain
from meshkit.probes.control import agent_program, schedule_release
from meshkit.probes.control.agent_names import SCHEDULE_RELEASE

Schedule = Callable[[str, dict[str, Any]], None]


@pytest.fixture
def schedule(federated: Mesh) -> Iterator[Schedule]:
    """Return a function that installs the schedule's release with these values. Remove all releases afterwards."""
    clients = {name: _helm(federated, name) for name in federated.names}

    def install(name: str, values: dict[str, Any]) -> None:
        over = schedule_values(name) | {"archive": agent_program.get_archive_name(), "probes": [], "jobs": []} | values
        clients[name].install(SCHEDULE_RELEASE, NAMESPACE, schedule_release.CHART, over, "test")

    yield install
    for client in clients.values():
        client.uninstall(SCHEDULE_RELEASE, NAMESPACE)


def _helm(mesh: Mesh, name: str) -> HelmClient:
    return HelmClient(name, executable=str(toolchain.tool("helm")), kubeconfig=str(mesh.lab.kubeconfig))
