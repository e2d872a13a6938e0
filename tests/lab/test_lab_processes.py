"""Test waiting for the programs of a lab cluster."""

from __future__ import annotations

from http.client import RemoteDisconnected

from meshkit.lab import lab_processes
from meshkit.lab.topology import Cluster


def test_wait_continues_after_closed_connection() -> None:
    errors = [RemoteDisconnected()]

    def is_ready() -> bool:
        if errors:
            raise errors.pop()
        return True

    lab_processes.wait_for_programs(Cluster("aks", 1), is_ready, "the API server", {})
    assert not errors
