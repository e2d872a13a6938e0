"""Test ``meshkit failover``."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import pytest

from fakes import saved_federations
from fakes.federation import FakeFederation
from meshkit.mesh.federation.probe_targets import latency

Meshkit = Callable[..., Any]


@pytest.fixture(autouse=True)
def mesh(world: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> FakeFederation:
    """Return a federation in which aks and eks are 70 ms apart."""
    saved_federations.federate(world)
    monkeypatch.setattr(latency, "measure_latencies", lambda _: {("aks", "eks"): 0.07})
    return world


def test_failover_commands(meshkit: Meshkit) -> None:
    planned = meshkit("failover", "backend", "--to", "nearest", "--dry-run")
    sentence = "requests for backend go to the caller's datacenter, then to aks, eks"
    assert (planned.code, planned.out) == (0, f"{sentence} (dry run)\n"), planned.err
    assert json.loads(meshkit("failover", "list", "--output", "json").out) == []

    assert meshkit("failover", "backend", "--to", "nearest").out == f"{sentence}\n"
    assert meshkit("failover", "set", "backend", "--to", "aks,eks").out == f"{sentence} (unchanged)\n"
    assert json.loads(meshkit("failover", "list", "--output", "json").out) == [
        {"service": "backend", "datacenters": ["aks", "eks"], "managed": True}
    ]
    assert "aks, eks" in meshkit("failover", "list").out

    assert meshkit("failover", "delete", "backend").out == "deleted the failover settings of backend\n"
    assert meshkit("failover", "delete", "backend").out == "found no failover settings from meshkit for backend\n"


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("backend",), "missing option '--to'"),
        (("backend", "--to", ""), "--to: expected nearest or datacenters"),
        (("backend", "--to", "ekss"), "federation mesh has no datacenter ekss"),
        (("*", "--to", "nearest"), "failover needs the name of a service"),
        (("a b", "--to", "nearest"), "'a b' is not a service name"),
    ],
)
def test_invalid_arguments_are_refused(meshkit: Meshkit, arguments: tuple[str, ...], message: str) -> None:
    found = meshkit("failover", *arguments)
    assert found.code == 2
    assert message in found.err


def test_help_lists_subcommands(meshkit: Meshkit) -> None:
    shown = meshkit("failover", "--help").out
    assert all(name in shown for name in ("set", "list", "delete", "meshkit failover backend --to nearest"))
