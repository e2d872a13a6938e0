"""Test reading the data that probes need from all clusters."""

from __future__ import annotations

import threading
import time
from typing import Any

import pytest

from fakes.consul import FakeConsul
from fakes.federation import FakeFederation
from meshkit.base.errors import UnreachableError
from meshkit.mesh.federation.probe_targets import mesh_discovery
from meshkit.mesh.federation.probe_targets.mesh_discovery import MeshView

HANG_S = 20.0


def look(mesh: FakeFederation) -> MeshView:
    return mesh_discovery.discover_mesh(mesh.context())


def test_discover_mesh_reads_both_clusters(mesh: FakeFederation) -> None:
    seen = look(mesh)
    assert seen.gateways == {"aks": ("203.0.113.1", 443), "eks": ("203.0.113.2", 443)}
    assert set(seen.catalogs) == {"aks", "eks"}
    assert "BEGIN CERTIFICATE" in seen.ca_certificate
    assert (seen.unreachable, seen.notes) == ({}, ())


@pytest.mark.parametrize("away", ["aks", "eks"])
def test_other_cluster_replaces_unreachable_one(mesh: FakeFederation, away: str) -> None:
    before = look(mesh)
    mesh.clusters[away].faults.unreachable = True
    seen = look(mesh)
    assert (seen.gateways, seen.catalogs) == (before.gateways, before.catalogs)
    assert (seen.trust_domain, seen.mesh_roots) == (before.trust_domain, before.mesh_roots)
    assert list(seen.unreachable) == [away]


def test_unreachable_cluster_is_noted_once(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = mesh.clusters["eks"]

    def hang(*_: Any, **__: Any) -> Any:
        raise UnreachableError("the API server did not respond within 15 s", scope="eks")

    monkeypatch.setattr(cluster, "list", hang)
    cluster.faults.unreachable = True
    seen = look(mesh)
    assert seen.unreachable == {"eks": "eks: can't connect to the API server"}
    assert seen.notes == ("eks: can't connect to the API server",)


def test_catalogs_are_optional(mesh: FakeFederation) -> None:
    assert mesh_discovery.discover_mesh(mesh.context(), catalogs=False).catalogs == {}


def test_hanging_servers_share_one_timeout(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    over, plain = threading.Event(), FakeConsul.services

    def hang(*_: Any) -> Any:
        over.wait(HANG_S)
        return {}

    def services(self: FakeConsul, datacenter: str) -> Any:
        return hang() if "eks" in (self._datacenter, datacenter) else plain(self, datacenter)

    monkeypatch.setattr(FakeConsul, "services", services)
    monkeypatch.setattr(FakeConsul, "gateways", hang)
    monkeypatch.setattr(mesh_discovery, "TIMEOUT_S", 0.5)
    began = time.monotonic()
    try:
        seen = look(mesh)
        assert time.monotonic() - began < HANG_S / 2
    finally:
        over.set()
    assert set(seen.gateways) == {"aks", "eks"}
    assert set(seen.catalogs) == {"aks"}
    assert "eks: no response within 0.5 s" in seen.notes
