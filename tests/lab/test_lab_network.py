"""Test the routes in the network namespace of a lab node."""

from __future__ import annotations

from pathlib import Path

import pytest

from meshkit.lab import lab_network
from meshkit.lab.topology import Cluster

NODE = Cluster("aks", 1)


@pytest.fixture
def routes(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Return the routes that ``up`` creates."""
    told: list[str] = []

    def run(*argv: str | Path) -> str:
        words = [str(word) for word in argv]
        if words[:5] == ["ip", "-n", NODE.namespace, "route", "replace"]:
            told.append(" ".join(words[5:]))
        return ""

    monkeypatch.setattr(lab_network, "run", run)
    lab_network.up(NODE)
    return told


def test_api_server_has_route_to_services(routes: list[str]) -> None:
    # The API server needs this route to call webhooks.
    assert "10.101.0.0/16 dev eth0 src 10.99.1.1" in routes


def test_node_has_no_route_to_internet(routes: list[str]) -> None:
    assert [route.split()[0] for route in routes] == ["10.99.0.254/32", NODE.service_cidr]
