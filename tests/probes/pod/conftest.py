"""Provide fixtures with servers and an agent."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from probes import responders
from probes.pod.agents import Agent
from probes.pod.servers import FakeConsul, FakeKubernetes, serving


def _silent(connection: socket.socket) -> None:
    connection.recv(1)


@pytest.fixture
def target() -> Iterator[int]:
    """Return a port that accepts connections."""
    with responders.tcp(_silent) as port:
        yield port


@pytest.fixture
def kubernetes(tmp_path: Path) -> Iterator[FakeKubernetes]:
    folder = tmp_path / "kubernetes"
    folder.mkdir()
    fake = FakeKubernetes()
    with serving(fake, folder):
        yield fake


@pytest.fixture
def consul(tmp_path: Path) -> Iterator[FakeConsul]:
    """Start a fake Consul server, whose certificate contains the server's name but not its address."""
    folder = tmp_path / "consul"
    folder.mkdir()
    fake = FakeConsul()
    with serving(fake, folder, "server.aks.consul"):
        yield fake


@pytest.fixture
def agent(tmp_path: Path, kubernetes: FakeKubernetes) -> Agent:
    """Create an agent without a mesh certificate. The test starts it."""
    return Agent(tmp_path, kubernetes)
