"""Test all health checks of a federation."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from fakes.clock import START
from meshkit.base.model.federation import Promotion
from meshkit.base.model.federation_state import (
    CertificateState,
    Crowding,
    Deadline,
    EnvoyState,
    FederationState,
    FullVolume,
    GatewayState,
    LinkState,
    LostNode,
    RenewalState,
    ServerState,
    ServiceFailover,
)
from meshkit.base.model.problems import Problem
from meshkit.diagnosis.health.health_reader import Refusals, add_refusals
from meshkit.diagnosis.trace.mesh.causes import MESH_CAUSES
from meshkit.mesh.checks import health_check
from meshkit.mesh.checks.federation_checks import CONVERGENCE, FEDERATION_CHECKS
from meshkit.mesh.consul.consul_names import SERVER_CERT

CHECKS = {c.code: c for c in FEDERATION_CHECKS}


def with_eks(state: FederationState, **changes: Any) -> FederationState:
    """Return the federation with changes to eks."""
    aks, eks = state.datacenters
    return replace(state, datacenters=(aks, replace(eks, **changes)))


def with_consul(state: FederationState, **changes: Any) -> FederationState:
    """Return the federation with changes to the Consul servers of eks."""
    consul = state.datacenters[1].consul
    assert consul
    return with_eks(state, consul=replace(consul, **changes))


def with_failover(
    state: FederationState, *datacenters: str, managed: bool = True, allowed: str = "api"
) -> FederationState:
    """Return the federation with failover for the service api, which runs only in aks."""
    aks, eks = state.datacenters
    assert aks.consul
    catalogs = {**aks.consul.catalogs, "aks": frozenset({"api"})}
    failovers = (ServiceFailover("api", datacenters, managed),)
    consul = replace(aks.consul, catalogs=catalogs, failovers=failovers, accessible=frozenset({allowed}))
    return replace(state, datacenters=(replace(aks, consul=consul), eks))


def with_certificate(state: FederationState, place: int, **changes: Any) -> FederationState:
    """Return the federation with a changed certificate in eks, either the CA's (0) or the server's (1)."""
    certificates = list(state.datacenters[1].certificates)
    certificates[place] = replace(certificates[place], **changes)
    return with_eks(state, certificates=tuple(certificates))


def with_deadline(state: FederationState, deadline: Deadline) -> FederationState:
    """Return the federation with this deadline for all certificates."""
    datacenters = (
        replace(dc, renewal=RenewalState(deadline), consul=replace(dc.consul, ca_deadline=deadline))
        for dc in state.datacenters
    )
    return replace(state, datacenters=tuple(datacenters))


def verdict(state: FederationState, code: str) -> tuple[str, str]:
    (result,) = health_check.run(state, [CHECKS[code]])
    return result.verdict, result.detail


def test_run_passes_for_healthy_federation(healthy: FederationState) -> None:
    results = health_check.run(healthy, FEDERATION_CHECKS)
    assert {(r.verdict, r.detail, r.hint) for r in results} == {("pass", "", "")}
    assert len(results) == len(CHECKS) == len(FEDERATION_CHECKS)


BROKEN = {
    "server_volume_full": (
        lambda s: with_eks(s, full_volumes=(FullVolume("consul-server-0", "data"),)),
        "fail",
        "eks: the volume of consul-server-0 is full, so Consul can't store changes",
    ),
    "api_server_unreachable": (lambda s: with_eks(s, error="eks: no answer"), "fail", "eks: no answer"),
    "clocks_differ": (lambda s: with_eks(s, skew_s=31.0), "fail", "the clock of aks is 31 s behind that of eks"),
    "configuration_drift": (
        lambda s: with_eks(s, drift=("secret x: missing",)),
        "warn",
        "eks: secret x: missing",
    ),
    "promotion_unfinished": (
        lambda s: with_eks(s, promotion=Promotion("aks", "eks")),
        "warn",
        "the promotion from aks to eks is unfinished, so other changes are refused",
    ),
    "primary_differs": (
        lambda s: with_consul(s, primary="gke"),
        "fail",
        "eks: the servers' primary is gke instead of aks",
    ),
    "former_primary_left": (
        lambda s: with_eks(s, former_primaries=("gke",)),
        "warn",
        "the former primary gke was unreachable when it was replaced, so its cluster may still run Consul",
    ),
    "node_not_responding": (
        lambda s: with_eks(s, lost_nodes=(LostNode("eks-2", "b", pods=("consul-server-1",)),)),
        "fail",
        "eks: node eks-2 in zone b doesn't respond (pods: consul-server-1)",
    ),
    "servers_not_spread": (
        lambda s: with_eks(s, crowding=(Crowding("servers", "consul", 3, "zone", "b"),)),
        "warn",
        "eks: all 3 Consul servers run in zone b",
    ),
    "replicas_not_spread": (
        lambda s: with_eks(s, crowding=(Crowding("proxies", "shop", 2, "node", "eks-2", "meshkit-proxy-1"),)),
        "warn",
        "eks: all 2 proxies in namespace shop run on node eks-2",
    ),
    "certificate_missing": (
        lambda s: with_eks(s, certificates=s.datacenters[1].certificates[:1]),
        "fail",
        "eks: no valid certificate in Secret meshkit-server-cert",
    ),
    "ca_differs": (
        lambda s: with_certificate(s, 0, fingerprint="f" * 64),
        "fail",
        "aks trusts cacacacacacacaca, eks trusts ffffffffffffffff",
    ),
    "certificate_invalid": (
        lambda s: with_certificate(s, 1, faults=("it is not signed by the federation's CA",)),
        "fail",
        "eks: meshkit-server-cert: it is not signed by the federation's CA",
    ),
    "certificate_expiring": (
        lambda s: with_certificate(s, 1, not_before=START - timedelta(days=7), not_after=START + timedelta(days=3)),
        "warn",
        "eks: meshkit-server-cert expires on 2026-01-04 12:00 UTC",
    ),
    "renewal_stopped": (
        lambda s: with_eks(s, renewal=RenewalState(keeper_problem="the keeper is not ready")),
        "warn",
        "eks: the keeper is not ready",
    ),
    "deadline_near": (
        lambda s: with_deadline(s, Deadline(START + timedelta(days=3), "the CA", "meshkit rotate ca")),
        "warn",
        "the CA expires on 2026-01-04 12:00 UTC",
    ),
    "server_not_ready": (
        lambda s: with_eks(s, servers=(ServerState("consul-server-0", "", healthy=False),)),
        "fail",
        "eks: consul-server-0 is not ready",
    ),
    "server_not_responding": (
        lambda s: with_eks(s, consul=None, consul_error="eks: refused"),
        "fail",
        "eks: refused",
    ),
    "consul_unsupported": (
        lambda s: with_eks(s, consul_version="1.20.1"),
        "warn",
        "eks: support for the free edition of Consul 1.20.1 ended on 2025-05-06",
    ),
    "state_damaged": (lambda s: replace(s, ca_key="damaged"), "fail", "the CA key on this machine is damaged"),
    "secrets_leaked": (
        lambda s: replace(s, due_rotations=("mesh-ca",)),
        "fail",
        "secrets that a former member or an attacker may have copied are still valid",
    ),
    "consul_vulnerable": (
        lambda s: with_eks(s, consul_version="2.0.4"),
        "fail",
        "eks: Consul 2.0.4 has CVE-2026-105765 (pods can read the private keys of proxies without a token)",
    ),
    "envoy_vulnerable": (
        lambda s: with_eks(s, envoys=(EnvoyState("proxy", "envoy:v1.36.10", "1.36.10"),)),
        "warn",
        (
            "eks: a proxy of an exposure runs Envoy 1.36.10, which has CVE-2026-35189 (a TLS handshake can exhaust the "
            "memory), fixed in 1.36.11"
        ),
    ),
    "envoy_unsupported": (
        lambda s: with_eks(s, envoys=(EnvoyState("mesh gateway", "envoy:v1.30.1", "1.30.1"),)),
        "warn",
        "eks: a mesh gateway runs Envoy 1.30.1, which is no longer supported",
    ),
    "leader_missing": (lambda s: with_consul(s, leader=""), "fail", "eks: the Consul servers have no leader"),
    "gateway_address_missing": (
        lambda s: with_eks(s, gateway=GatewayState("", 443, 1, 1)),
        "fail",
        "eks: the gateway's public Service is missing or has no address",
    ),
    "gateway_public": (
        lambda s: with_eks(s, gateway=replace(s.datacenters[1].gateway, exposed_at="52.0.0.1")),
        "fail",
        "eks: the load balancer has the public address 52.0.0.1",
    ),
    "gateway_name_unresolved": (
        lambda s: with_eks(s, gateway=GatewayState("eks.example.com", 443, 1, 1)),
        "warn",
        "eks: can't resolve eks.example.com on this machine",
    ),
    "gateway_address_outdated": (
        lambda s: with_eks(s, gateway=GatewayState("203.0.113.9", 443, 1, 1, resolved=("203.0.113.9",))),
        "fail",
        "eks: Consul advertises eks.example.com:443, but the current address is 203.0.113.9:443",
    ),
    "gateway_not_ready": (
        lambda s: with_eks(s, gateway=GatewayState("x", 443, 1, 2)),
        "fail",
        "eks: 1 of 2 gateway pods are ready",
    ),
    "gateway_unknown": (
        lambda s: with_consul(s, gateways=frozenset({"eks"})),
        "fail",
        "eks has no addresses for the mesh gateways of aks",
    ),
    "wan_member_not_alive": (
        lambda s: with_consul(s, wan={"consul-server-0.eks": "failed"}),
        "fail",
        "the WAN pool of eks lacks consul-server-0.aks; eks marks consul-server-0.eks as failed",
    ),
    "server_address_outdated": (
        lambda s: with_consul(
            s, wan_addresses={"consul-server-0.aks": "10.42.0.5", "consul-server-0.eks": "10.42.0.9"}
        ),
        "warn",
        "eks has the old address 10.42.0.5 of consul-server-0.aks, which is now at 10.42.0.9",
    ),
    "remote_server_unhealthy": (
        lambda s: replace(s, links=(LinkState("aks", "eks", healthy=False, reason="no path"),)),
        "fail",
        "broken link from aks to eks: no path",
    ),
    "remote_service_missing": (
        lambda s: with_consul(s, catalogs={"aks": frozenset(), "eks": frozenset({"mesh-probe-eks"})}),
        "fail",
        "eks can't find service mesh-probe-aks in the catalog of aks",
    ),
    "acl_replication_failed": (
        lambda s: with_consul(s, replication="ACL replication is not running"),
        "fail",
        "eks: ACL replication is not running",
    ),
    "gateway_mode_wrong": (
        lambda s: with_consul(s, gateway_mode=""),
        "fail",
        "eks: the mesh gateway mode is not set instead of local",
    ),
    "default_deny_missing": (
        lambda s: with_consul(s, default_deny=False),
        "fail",
        "eks: no intention denies connections from * to *",
    ),
    "failover_service_missing": (
        lambda s: with_failover(s, "aks", "eks", "gke"),
        "warn",
        "api fails over to eks, but does not run there; api fails over to the unknown datacenter gke",
    ),
    "gateway_limit_reached": (
        lambda s: replace(
            s, datacenters=tuple(add_refusals(dc, Refusals(("it has refused",))) for dc in s.datacenters)
        ),
        "warn",
        "aks: it has refused; eks: it has refused",
    ),
    "failover_not_allowed": (
        lambda s: with_failover(s, "aks", allowed="web"),
        "warn",
        "no intention allows connections to api",
    ),
    "failover_incomplete": (
        lambda s: with_failover(s, "aks", managed=False),
        "warn",
        "api does not fail over if the gateway or network of a datacenter fails",
    ),
}


def test_every_check_has_a_failing_case() -> None:
    assert BROKEN.keys() == CHECKS.keys()


@pytest.mark.parametrize("code", list(BROKEN))
def test_check_fails(healthy: FederationState, code: str) -> None:
    spoil, expected, detail = BROKEN[code]
    (result,) = health_check.run(spoil(healthy), [CHECKS[code]])
    assert (result.verdict, result.detail) == (expected, detail)
    assert result.hint
    assert "{" not in result.hint


def test_failover_with_wildcard_intention_is_allowed(healthy: FederationState) -> None:
    state = with_failover(healthy, "aks", allowed="*")
    assert {r.verdict for r in health_check.run(state, FEDERATION_CHECKS) if r.category == "failover"} == {"pass"}


def test_lab_gets_no_support_warning(healthy: FederationState) -> None:
    assert verdict(with_eks(healthy, consul_version="1.20.1", platform="lab"), "consul_unsupported") == ("pass", "")


LOOK = health_check.Check("x", "x", "x", "{kubectl} get pods", lambda _: [])


@pytest.mark.parametrize(
    ("named", "context", "hint"),
    [
        pytest.param(["eks"], "prod", "kubectl --context prod -n mesh get pods", id="the datacenter that fails"),
        pytest.param(["eks", "aks"], "prod", "kubectl --context prod -n mesh get pods", id="the first of two"),
        pytest.param(["", "eks"], "prod", "kubectl --context prod -n mesh get pods", id="the first that is known"),
        pytest.param(["eks"], "a b", "kubectl --context 'a b' -n mesh get pods", id="a context with a blank"),
        pytest.param([""], "prod", "kubectl --context CONTEXT -n NAMESPACE get pods", id="none in particular"),
    ],
)
def test_hint_contains_context_of_first_problem(
    healthy: FederationState, named: list[str], context: str, hint: str
) -> None:
    state = with_eks(healthy, context=context, namespace="mesh")
    findings = [Problem("broken", name) for name in named]
    (result,) = health_check.run(state, [replace(LOOK, detect=lambda _: findings)])
    assert result.hint == hint


def test_hint_for_missing_service_names_its_own_cluster(healthy: FederationState) -> None:
    spoil, _, _ = BROKEN["remote_service_missing"]
    (result,) = health_check.run(spoil(healthy), [CHECKS["remote_service_missing"]])
    assert result.hint.count("kubectl --context aks-context -n consul logs -l app=mesh-probe") == 1


@pytest.mark.parametrize(
    "code", [f for f in CHECKS if f not in ("api_server_unreachable", "state_damaged", "secrets_leaked")]
)
def test_check_never_passes_for_unreachable_cluster(healthy: FederationState, code: str) -> None:
    unreachable = with_eks(
        healthy, error="eks: no answer", consul=None, servers=(), certificates=(), gateway=GatewayState()
    )
    assert verdict(unreachable, code) in [
        ("skip", "could not be checked in eks"),
        *[("fail", "the WAN pool of aks lacks consul-server-0.eks")],
    ]


@pytest.mark.parametrize("code", [f for f, c in CHECKS.items() if c.needs == "consul"])
def test_check_never_passes_for_unreachable_servers(healthy: FederationState, code: str) -> None:
    assert verdict(with_eks(healthy, consul=None, consul_error="eks: refused"), code)[0] in ("skip", "fail")


def test_check_fails_although_another_datacenter_is_unreachable(healthy: FederationState) -> None:
    aks, eks = healthy.datacenters
    unreachable = replace(eks, consul=None, error="eks: no answer")
    assert aks.consul
    broken = replace(aks, consul=replace(aks.consul, leader=""))
    state = replace(healthy, datacenters=(broken, unreachable))
    assert verdict(state, "leader_missing") == ("fail", "aks: the Consul servers have no leader")


def test_gateway_address_check_accepts_old_and_new_address_during_rollout(healthy: FederationState) -> None:
    both = frozenset({"203.0.113.9:443", "eks.example.com:443"})
    seen = with_consul(healthy, advertised={"eks": both})
    assert verdict(seen, "gateway_address_outdated")[0] == "pass"


@pytest.mark.parametrize(
    ("gateway", "passes"),
    [
        pytest.param(GatewayState("x", 443, 2, 2), True, id="all of two"),
        pytest.param(GatewayState("x", 443, 0, 0), False, id="none wanted, none there"),
    ],
)
def test_gateway_check_requires_at_least_one_ready_pod(
    healthy: FederationState, gateway: GatewayState, *, passes: bool
) -> None:
    assert (verdict(with_eks(healthy, gateway=gateway), "gateway_not_ready")[0] == "pass") is passes


def test_wan_check_ignores_members_of_other_datacenters(healthy: FederationState) -> None:
    consul = healthy.datacenters[1].consul
    assert consul
    state = with_consul(healthy, wan={**consul.wan, "consul-server-0.gke": "left"})
    assert verdict(state, "wan_member_not_alive") == ("pass", "")


def test_address_check_ignores_advertised_addresses(healthy: FederationState) -> None:
    # Servers can advertise the address of a Service, which stays the same when a pod is replaced.
    advertised = {"consul-server-0.aks": "10.43.0.1", "consul-server-0.eks": "10.43.0.2"}
    seen = tuple(
        replace(dc, consul=replace(dc.consul, wan_addresses=advertised)) for dc in healthy.datacenters if dc.consul
    )
    state = replace(healthy, datacenters=seen)
    assert verdict(state, "server_address_outdated") == ("pass", "")


def test_certificate_check_accepts_a_third_of_the_lifetime(healthy: FederationState) -> None:
    enough = CertificateState(SERVER_CERT, START - timedelta(days=2), START + timedelta(days=1, seconds=1), "f")
    assert verdict(with_eks(healthy, certificates=(enough,)), "certificate_expiring")[0] == "pass"
    # The cluster's clock counts, not that of this machine.
    assert verdict(with_eks(healthy, certificates=(enough,), skew_s=86_400.0), "certificate_expiring")[0] == "warn"


@pytest.mark.parametrize("made", FEDERATION_CHECKS, ids=lambda made: made.code)
def test_page_explains_check(made: health_check.Check) -> None:
    page = health_check.render_page(made)

    assert page.startswith(f"{made.code}: ")
    assert made.fact in page
    assert "{" not in page
    assert made.code not in {cause.code for cause in MESH_CAUSES}


def test_convergence_is_part_of_all_checks() -> None:
    assert [c for c in FEDERATION_CHECKS if c in CONVERGENCE] == list(CONVERGENCE)
    others = {c.category for c in FEDERATION_CHECKS} - {c.category for c in CONVERGENCE}
    assert others == {"clusters", "primary", "nodes", "trust", "failover", "envoy"}


@pytest.mark.parametrize(("age_s", "skew_s", "is_restart"), [(10, 0, True), (600, 0, False), (130, -20, True)])
@pytest.mark.parametrize("code", ["remote_server_unhealthy", "wan_member_not_alive", "acl_replication_failed"])
def test_link_after_restart_of_server_needs_no_repair(healthy, code, age_s, skew_s, is_restart):
    server = replace(healthy.datacenters[1].servers[0], started_at=START - timedelta(seconds=age_s))
    state = with_consul(with_eks(healthy, servers=(server,), skew_s=skew_s), wan={}, replication="failed to get conn")
    state = replace(state, links=(LinkState("aks", "eks", healthy=False, reason="EOF"),))

    (result,) = health_check.run(state, [CHECKS[code]])

    assert result.verdict == "fail"
    assert (f"{server.name} in eks has just started" in result.detail) == is_restart
    assert result.hint.startswith("wait") == is_restart
