"""Test the output of the federation's status as JSON and tables."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from datetime import timedelta

import pytest

from fakes.clock import START
from meshkit.base.model.federation_state import (
    CertificateState,
    CheckResult,
    ConsulState,
    DatacenterState,
    FederationState,
    GatewayState,
    LinkState,
    ListedProblem,
    ServerState,
)
from meshkit.cli import console
from meshkit.report import status_output

END = START + timedelta(days=300)
SERVERS = (
    ServerState("consul-server-0", "10.42.0.9", healthy=True),
    ServerState("consul-server-1", "10.42.0.10", healthy=True),
)
CONSUL = ConsulState("10.42.0.10:8300", {}, frozenset(), "", "local", default_deny=True, catalogs={})
AKS = DatacenterState(
    "aks",
    "aks-admin",
    primary=True,
    version="v1.34.4",
    servers=SERVERS,
    gateway=GatewayState("203.0.113.1", 443, 2, 2),
    certificates=(CertificateState("meshkit-server-cert", START, END, "ab" * 32),),
    consul=CONSUL,
)
EKS = DatacenterState("eks", "arn:aws:eks:eu-west-1:1:cluster/prod", primary=False, error="eks: no answer")
PASSED = CheckResult("clusters", "all API servers are reachable", "pass", "", "")
HEALTHY = FederationState("mesh", START, (AKS,), (), checks=(PASSED,), examined="1 datacenter and no exposures")
BROKEN = FederationState(
    "mesh",
    START,
    (replace(AKS, drift=("Secret meshkit-gossip: missing or changed",)), EKS),
    (LinkState("aks", "eks", healthy=False, reason="eks: no answer"), LinkState("eks", "aks", healthy=True)),
    checks=(replace(PASSED, verdict="skip"),),
    problems=(
        ListedProblem("error", "shop/web", "aks/shop has no Service web", "restore the Service: meshkit federate"),
        ListedProblem("unknown", "eks", "eks: no answer"),
        ListedProblem("warning", "clusters", "aks: Secret meshkit-gossip: missing or changed", category="clusters"),
    ),
    examined="2 datacenters and 1 exposure",
)


def test_json_keys() -> None:
    found = json.loads(json.dumps(status_output.as_json(BROKEN)))
    assert found.keys() >= {"federation", "healthy", "datacenters", "links"}
    assert found["healthy"] is False
    for dc in found["datacenters"]:
        assert dc.keys() >= {"name", "context", "primary", "servers", "gateway", "certificates"}
        assert "address" in dc["gateway"]
    assert found["datacenters"][0]["certificates"][0]["not_after"] == "2026-10-28T12:00:00Z"
    assert found["links"][0] == {
        "from": "aks",
        "to": "eks",
        "healthy": False,
        "known": True,
        "reason": "eks: no answer",
    }


@pytest.mark.parametrize(
    ("verdicts", "healthy"), [([], False), (["pass", "warn"], True), (["pass", "skip"], False), (["fail"], False)]
)
def test_healthy_requires_that_all_checks_ran_without_errors(verdicts, healthy):
    checks = tuple(replace(PASSED, verdict=verdict) for verdict in verdicts)
    assert status_output.as_json(replace(HEALTHY, checks=checks))["healthy"] is healthy


@pytest.mark.parametrize(
    ("leader", "expected"),
    [
        pytest.param("10.42.0.10:8300", [False, True], id="known address"),
        pytest.param("[fd00::1]:8300", [False, False], id="unknown address"),
        pytest.param("", [False, False], id="no leader"),
    ],
)
def test_leader_is_found_by_address(leader: str, expected: list[bool]) -> None:
    state = replace(HEALTHY, datacenters=(replace(AKS, consul=replace(CONSUL, leader=leader)),))
    assert [s["leader"] for s in status_output.as_json(state)["datacenters"][0]["servers"]] == expected


def test_leader_with_ipv6_address() -> None:
    servers = (ServerState("consul-server-0", "fd00::1", healthy=True),)
    dc = replace(AKS, servers=servers, consul=replace(CONSUL, leader="[fd00::1]:8300"))
    assert status_output.as_json(replace(HEALTHY, datacenters=(dc,)))["datacenters"][0]["servers"][0]["leader"] is True


@pytest.mark.parametrize(("name", "state"), [("status-healthy.txt", HEALTHY), ("status-broken.txt", BROKEN)])
def test_tables_and_remarks_match_golden_file(
    golden: Callable[[str, str], None], capsys: pytest.CaptureFixture[str], name: str, state: FederationState
) -> None:
    for table in status_output.as_tables(state):
        console.print_table(*table)
    print("\n".join(status_output.remarks(state)))  # noqa: T201 - what the command prints
    golden(name, capsys.readouterr().out)


def test_many_healthy_links_are_counted() -> None:
    links = [LinkState("aks", f"dc{number}", healthy=number > 0, reason="cut" * (number == 0)) for number in range(30)]
    seen = replace(BROKEN, links=tuple(links))
    *_, (_, rows) = status_output.as_tables(seen)
    assert rows == [("aks", "dc0", "broken", "cut")]
    assert "29 of 30 links are healthy" in status_output.remarks(seen)
