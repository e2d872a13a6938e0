"""Test ``meshkit certificates``."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import pytest

from fakes import envoy as pages
from fakes import saved_federations
from fakes.federation import FakeFederation
from meshkit.mesh.consul.consul_names import GATEWAY_SELECTOR

Meshkit = Callable[..., Any]
SPIFFE = "spiffe://11111111-2222-3333-4444-555555555555.consul/ns/default/dc/aks/svc/web"


@pytest.fixture
def mesh(world: FakeFederation) -> FakeFederation:
    """Return a federation whose Envoys have certificates until 2040."""
    saved_federations.federate(world)
    for cluster in world.clusters.values():
        for pod in cluster.every("Pod"):
            cluster.loopback.admin[pod["metadata"]["name"]] = pages.pages("proxy", spiffe=SPIFFE)
    return world


@pytest.mark.usefixtures("mesh")
def test_lists_certificates_of_all_datacenters(meshkit: Meshkit) -> None:
    found = json.loads(meshkit("certificates", "-o", "json").out)
    assert {frozenset(each) for each in found} == {frozenset(("datacenter", "owner", "kind", "serial", "not_after"))}
    kinds = {name: {each["kind"] for each in found if each["datacenter"] == name} for name in ("aks", "eks")}
    assert kinds["aks"] == {"ca", "mesh-ca", "proxy", "server"}
    assert kinds["eks"] == kinds["aks"] | {"mesh-intermediate"}
    assert [each["not_after"] for each in found] == sorted(each["not_after"] for each in found)
    assert len({each["serial"] for each in found if each["kind"] == "ca"}) == 1
    assert len({each["serial"] for each in found if each["kind"] == "server"}) == 2


@pytest.mark.usefixtures("mesh")
def test_expiring_within_sets_exit_code(meshkit: Meshkit) -> None:
    assert meshkit("certificates").code == 0
    assert meshkit("certificates", "--expiring-within", "30d").code == 0
    result = meshkit("certificates", "--expiring-within", "400d")
    assert result.code == 1
    assert "consul-server" in result.out


def test_unreachable_cluster_is_reported(meshkit: Meshkit, mesh: FakeFederation) -> None:
    mesh.clusters["eks"].faults.unreachable = True
    result = meshkit("certificates", "-o", "json")
    assert result.code == 3
    assert {each["datacenter"] for each in json.loads(result.out)} == {"aks"}
    assert "can't connect to the API server" in result.err


def test_evicted_pods_are_ignored(meshkit: Meshkit, mesh: FakeFederation) -> None:
    (pod,) = mesh.clusters["eks"].list("Pod", "consul", selector=GATEWAY_SELECTOR)
    meta = {**pod["metadata"], "name": "evicted"}
    mesh.clusters["eks"].put({**pod, "kind": "Pod", "metadata": meta, "status": {"phase": "Failed"}})
    result = meshkit("certificates")
    assert (result.code, result.err) == (0, "")
    assert "evicted" not in result.out


@pytest.mark.usefixtures("mesh")
def test_invalid_duration_is_refused(meshkit: Meshkit) -> None:
    result = meshkit("certificates", "--expiring-within", "soon")
    assert (result.code, result.out) == (2, "")
    assert "--expiring-within" in result.err
