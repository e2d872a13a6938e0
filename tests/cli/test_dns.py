"""Test ``meshkit dns``."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import pytest

from fakes import dns, saved_federations
from fakes.federation import FakeFederation

Meshkit = Callable[..., Any]


@pytest.fixture(autouse=True)
def mesh(world: FakeFederation) -> FakeFederation:
    """Return a federation with CoreDNS in both clusters."""
    saved_federations.federate(world)
    dns.install(world)
    return world


def test_dns_commands(meshkit: Meshkit, mesh: FakeFederation) -> None:
    planned = meshkit("dns", "enable", "--dry-run")
    assert planned.code == 0, planned.err
    assert "+    forward . ADDRESS {" in planned.out.splitlines()
    assert dns.read_corefile(mesh.clusters["aks"]) == dns.COREFILE

    done = meshkit("dns", "enable")
    assert (done.code, done.out) == (0, "pods resolve names under .consul in aks, eks\n"), done.err
    assert "# nothing to change" in meshkit("dns", "enable", "--dry-run").out

    found = meshkit("dns", "status", "--output", "json")
    assert found.code == 0
    assert json.loads(found.out)[0] == {
        "datacenter": "aks",
        "state": "enabled",
        "configuration": "configmap/coredns",
        "address": "10.43.0.10",
        "resolves": True,
        "reason": "",
    }

    assert meshkit("dns", "disable").code == 0
    found = meshkit("dns", "status")
    assert found.code == 0
    assert "disabled" in found.out
    assert "can't resolve consul.service.aks.consul: the name does not exist" in found.out


def test_dns_enable_prints_commands_for_other_dns_servers(meshkit: Meshkit, mesh: FakeFederation) -> None:
    mesh.clusters["eks"].remove(dns.CONFIG)

    done = meshkit("dns", "enable")

    assert done.code == 1
    assert done.out == "# eks\n# Forward the zone consul to 10.43.0.10 in the configuration of your DNS server.\n"
    assert "can't configure the DNS server of eks" in done.err
