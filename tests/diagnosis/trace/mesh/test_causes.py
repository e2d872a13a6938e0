"""Test that each cause is found after one change to a healthy path."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fakes import changes
from fakes import evidence as seen
from fakes.cases import APP, DEAD, NO_ENDPOINT, NO_REPLY, ON_POD, SUBSET, UNCONFIGURED, Case
from fakes.cases_between import CASES as BETWEEN
from fakes.cases_envoy import CASES as OF_ENVOY
from fakes.evidence import FAR, NEAR, REFUSED, healthy
from fakes.failover import AKS, EKS, answered_by
from fakes.restarted_pods import create_restarted
from meshkit.base.model.federation_state import FullVolume, LostNode
from meshkit.diagnosis.trace.common.consul_catalog import ChainTarget, Rule
from meshkit.diagnosis.trace.common.shared_evidence import Pod
from meshkit.diagnosis.trace.mesh.causes import MESH_CAUSES
from meshkit.diagnosis.trace.mesh.sidecar_diagnosis import diagnose
from meshkit.diagnosis.trace.mesh.sidecar_evidence import Measurement
from meshkit.mesh.consul.envoy_admin import EnvoyCluster

UNSEEN_SOCKETS = Pod("backend", "shop", "10.42.0.5", ready=True)
PUBLIC_ALONE = {"public_listener:10.42.1.5:20000": ("10.42.1.5", 20000)}
LOST = (LostNode("aks-2", "b", pods=("consul-server-1",)),)
KILLED = replace(UNSEEN_SOCKETS, manifest=create_restarted())
DELAYED = Measurement("ok", total_s=1.5)
FULL = (FullVolume("consul-server-0", "data"),)

CASES = (
    Case("consul_volume_full", "control plane", lambda e: seen.with_destination(e, full_volumes=FULL), "degraded"),
    Case(
        "consul_volume_full",
        "control plane",
        lambda e: seen.with_destination(e, full_volumes=FULL, consul=None),
        "degraded",
    ),
    Case("recent_oom_kill", "service", lambda e: seen.with_destination(e, other_pods=(KILLED,)), "degraded"),
    Case(
        "consul_dns_slow", "lookup", lambda e: seen.with_measurements(replace(e, by_name=True), DNS=DELAYED), "degraded"
    ),
    Case(
        "envoy_slow",
        "source gateway",
        lambda e: seen.with_measurements(seen.with_request(e, took_s=2), END_TO_END=DELAYED),
        "degraded",
    ),
    Case("node_lost", "control plane", lambda e: seen.with_destination(e, lost_nodes=LOST), "degraded"),
    Case(
        "node_lost",
        "destination gateway",
        lambda e: seen.with_destination(e, lost_nodes=LOST, lost_gateways=1, gateway_desired=2),
        "degraded",
    ),
    Case(
        "node_lost",
        "destination gateway",
        lambda e: seen.closed(seen.with_destination(e, lost_nodes=LOST, lost_gateways=1, gateway_ready=0)),
    ),
    Case(
        "node_lost",
        "source sidecar",
        lambda e: seen.closed(seen.with_source(e, lost_nodes=LOST, lost_instances=1, has_lost_service=True)),
    ),
    Case("source_not_registered", "lookup", changes.views({"instances": (), "sidecars": ()})),
    Case("source_sidecar_missing", "source sidecar", changes.views({"sidecars": ()})),
    Case("destination_not_registered", "lookup", changes.views(None, {"instances": (), "sidecars": ()})),
    Case("upstream_missing", "lookup", changes.no_upstream),
    Case("subset_missing", "lookup", changes.chain(targets=(SUBSET,))),
    Case("subset_missing", "lookup", changes.chain(error='service "backend" has no subset named "v2"')),
    Case("chain_invalid", "lookup", changes.chain(error="circular redirect")),
    Case("redirect_dead", "lookup", changes.chain(targets=(ChainTarget("backend", "", "gcp", passing=0),))),
    Case(
        "redirect_dead",
        "lookup",
        changes.chain(
            targets=(ChainTarget("backend", "", "aks", passing=1), ChainTarget("renamed", "", "aks", passing=0))
        ),
    ),
    Case(
        "redirect_dead",
        "lookup",
        changes.passes(
            changes.chain(
                targets=(ChainTarget("backend", "", "aks", passing=1), ChainTarget("renamed", "", "aks", passing=0))
            )
        ),
        verdict="degraded",
    ),
    Case(
        "failover_dead",
        "lookup",
        changes.chain(
            targets=(ChainTarget("backend", "", "aks", passing=0), ChainTarget("backend", "", "gcp", failover=True))
        ),
    ),
    Case("failover_active", "lookup", lambda _: answered_by(1), verdict="degraded"),
    Case(
        "failover_target_missing", "lookup", lambda _: answered_by(0, AKS, replace(EKS, passing=0)), verdict="degraded"
    ),
    Case(
        "failover_denied",
        "lookup",
        lambda _: answered_by(0, AKS, replace(EKS, service="spare", allowed=False)),
        verdict="degraded",
    ),
    Case("sidecar_missing", "destination sidecar", changes.views(None, {"sidecars": ()})),
    Case(
        "sidecar_address_stale",
        "destination sidecar",
        lambda e: seen.with_measurements(
            seen.closed(seen.with_destination(e, pod=None, sidecar=None)), SIDECAR=REFUSED
        ),
    ),
    Case(
        "sidecar_down", "destination sidecar", lambda e: seen.closed(seen.with_destination(e, pod=DEAD, sidecar=None))
    ),
    Case(
        "envoy_hangs",
        "destination sidecar",
        lambda e: replace(
            seen.with_measurements(
                seen.with_destination(seen.closed(e), sidecar=None), AT_SIDECAR=Measurement("timeout_tls")
            ),
            unavailable=changes.no_answer("destination sidecar"),
        ),
    ),
    Case(
        "envoy_hangs",
        "destination gateway",
        lambda e: replace(
            seen.with_measurements(
                seen.with_destination(seen.closed(e), gateway=None), AT_OWN_GATEWAY=REFUSED, AT_REMOTE_GATEWAY=REFUSED
            ),
            unavailable=changes.no_answer("destination gateway"),
        ),
    ),
    Case("sidecar_wrong_port", "destination sidecar", changes.sidecar(port=20007)),
    Case("xds_never_configured", "destination gateway", changes.envoy("destination gateway", **UNCONFIGURED)),
    Case("xds_never_configured", "source sidecar", changes.envoy("source sidecar", **UNCONFIGURED)),
    Case(
        "xds_rejected",
        "destination sidecar",
        changes.envoy("destination sidecar", rejected=("public_listener: bad filter",)),
    ),
    Case(
        "xds_rejected",
        "source sidecar",
        changes.passes(
            changes.envoy(
                "source sidecar", rejected=("backend?dc=aks:127.0.0.1:8080: cannot bind",), listeners=PUBLIC_ALONE
            )
        ),
    ),
    Case(
        "connection_limit",
        "source sidecar",
        changes.envoy("source sidecar", counters={f"cluster.{FAR}.upstream_cx_overflow": 1}),
    ),
    Case("gateway_mode_none", "source sidecar", changes.no_gateway_mode),
    Case(
        "endpoint_ejected",
        "source sidecar",
        changes.envoy(
            "source sidecar", clusters={FAR: EnvoyCluster(FAR, (("10.43.1.1", 443, "failed_outlier_check"),))}
        ),
    ),
    Case("no_endpoint", "source sidecar", changes.envoy("source sidecar", clusters={FAR: NO_ENDPOINT})),
    Case(
        "xds_disconnected",
        "source sidecar",
        changes.passes(changes.envoy("source sidecar", connected=False)),
        "degraded",
    ),
    Case(
        "xds_warming",
        "destination sidecar",
        changes.passes(changes.envoy("destination sidecar", warming=("local_app",))),
        "degraded",
    ),
    Case(
        "sidecar_unreachable",
        "destination sidecar",
        lambda e: seen.closed(
            seen.with_measurements(seen.with_destination(e, sidecar=None, pod=UNSEEN_SOCKETS), SIDECAR=REFUSED)
        ),
    ),
    Case(
        "gateway_down",
        "destination gateway",
        lambda e: seen.closed(seen.with_destination(e, gateway_ready=0, gateway=None)),
    ),
    Case("intention_deny", "destination sidecar", changes.denied("deny", "frontend", "backend")),
    Case("intention_deny_wildcard", "destination sidecar", changes.denied("deny", "*", "backend")),
    Case("intention_deny_wildcard", "destination sidecar", changes.denied("deny", "frontend", "*")),
    Case("intention_missing", "destination sidecar", changes.denied("deny", "*", "*")),
    Case("intention_missing", "destination sidecar", changes.denied("deny")),
    Case(
        "intention_permissions",
        "destination sidecar",
        lambda e: seen.with_request(
            changes.denied("permissions", "frontend", "backend")(e),
            ended="answered",
            status=403,
            head="RBAC: access denied",
        ),
    ),
    Case("intention_not_replicated", "destination sidecar", changes.views({"rule": Rule("deny", "*", "*")})),
    Case(
        "intention_not_applied",
        "destination sidecar",
        changes.envoy("destination sidecar", counters={"connect_authz.rbac.denied": 1}),
    ),
    Case("health_critical", "service", changes.critical),
    Case("wrong_port", "service", changes.listening(("::", 9090))),
    Case(
        "service_loopback_only",
        "service",
        changes.envoy("destination sidecar", clusters={"local_app": ON_POD}),
    ),
    Case("service_not_on_loopback", "service", changes.listening(("10.42.0.5", 8080))),
    Case("service_not_listening", "service", changes.crashing),
    Case("service_not_listening", "service", changes.listening()),
    Case(
        "service_closes",
        "service",
        changes.envoy("destination sidecar", counters={"cluster.local_app.upstream_cx_total": 1}),
    ),
    Case(
        "service_slow",
        "service",
        lambda e: seen.with_request(
            seen.with_proxy(e, "destination sidecar", counters={"cluster.local_app.upstream_cx_tx_bytes_total": 134}),
            **NO_REPLY,
        ),
    ),
    Case(
        "connection_limit",
        "destination sidecar",
        changes.envoy(
            "destination sidecar", counters={"connection_limit.inbound_connection_limit.limited_connections": 1}
        ),
    ),
    Case("instance_unreachable", "destination sidecar", changes.passes(changes.other_instance("refused")), "degraded"),
    Case("instance_unreachable", "destination sidecar", changes.other_instance("timeout_connect")),
    Case("cluster_dns_down", "lookup", changes.dns("timeout_reply", cluster="timeout_reply"), "degraded"),
    Case("cluster_dns_down", "lookup", changes.dns("timeout_reply", cluster="timeout_reply", by_name=True)),
    Case("dns_not_forwarded", "lookup", changes.dns("dns_failed"), "degraded"),
    Case("dns_not_forwarded", "lookup", changes.dns("name_not_found", forwards=False, by_name=True)),
    Case("dns_not_forwarded", "lookup", changes.dns("timeout_reply", by_name=True)),
    Case("service_slow", "service", lambda e: seen.with_request(e, took_s=2.5), "degraded"),
    Case(
        "service_slow",
        "service",
        lambda e: seen.with_request(
            seen.with_proxy(e, "destination sidecar", counters={"cluster.local_app.upstream_cx_tx_bytes_total": 134}),
            status=504,
            head="HTTP/1.1 504 Gateway Timeout upstream request timeout",
        ),
    ),
    Case(
        "service_errors", "service", lambda e: seen.with_request(e, status=503, head="HTTP/1.1 503 Service Unavailable")
    ),
    Case(
        "protocol_mismatch",
        "service",
        changes.envoy("destination sidecar", counters={"cluster.local_app.upstream_cx_protocol_error": 1}),
    ),
    Case("protocol_mismatch", "lookup", changes.chain(error="inconsistent protocols: http and tcp")),
    Case(
        "protocol_mismatch",
        "destination sidecar",
        changes.chain(protocol="http", targets=(ChainTarget("backend", "", "aks", passing=1),)),
    ),
    Case(
        "service_refuses",
        "service",
        lambda e: changes.envoy("destination sidecar", counters=APP)(
            seen.with_destination(e, pod=replace(healthy().destination.pod or DEAD, listening=None))
        ),
    ),
    Case("no_leader", "control plane", changes.views(None, {"leader": ""})),
    Case("servers_unreachable", "control plane", lambda e: seen.with_destination(e, consul=None), "degraded"),
    Case(
        "token_lost", "control plane", lambda e: seen.with_destination(e, unknown_tokens=("mesh-gateway",)), "degraded"
    ),
    Case(
        "replication_stopped",
        "control plane",
        changes.passes(changes.views({"replication": "ACL replication is not running"})),
        "degraded",
    ),
    Case(
        "wan_member_failed",
        "control plane",
        changes.passes(changes.views({"wan": {"consul-server-0.aks": "failed"}})),
        "degraded",
    ),
    Case("servers_apart", "control plane", changes.passes(changes.views({"peers": None})), "degraded"),
)


@pytest.mark.parametrize("case", [*CASES, *BETWEEN, *OF_ENVOY], ids=str)
def test_diagnose_finds_cause(case: Case) -> None:
    case.holds()


@pytest.mark.parametrize(("is_reported", "code"), [(False, "node_lost"), (True, "packets_dropped")])
def test_lost_node_explains_dropped_packets_until_kubernetes_notices(*, is_reported: bool, code: str) -> None:
    (dropped, *_) = (case for case in BETWEEN if (case.code, case.hop) == ("packets_dropped", "source gateway"))
    lost = (replace(LOST[0], is_reported=is_reported),)
    found = diagnose(seen.with_source(dropped.change(healthy()), lost_nodes=lost, lost_gateways=1))

    assert found.cause
    assert found.cause.code == code


def test_success_from_unreadable_envoys_is_not_called_a_failure():
    unread = seen.with_source(seen.with_destination(seen.healthy(), sidecar=None), sidecar=None)
    found = diagnose(seen.with_request(unread, status=200, head="HTTP/1.1 200 server: envoy", is_forwarded=False))
    assert found.verdict == "unknown"
    assert found.limit.startswith("an Envoy responded")


@pytest.mark.parametrize(("is_forwarded", "verdict"), [(False, "unknown"), (True, "healthy")])
def test_own_response_of_unreadable_envoy_is_not_healthy(*, is_forwarded: bool, verdict: str) -> None:
    unread = seen.with_destination(seen.with_source(healthy(), sidecar=None), sidecar=None)
    refused = seen.with_request(unread, status=418, head="HTTP/1.1 418 server: envoy", is_forwarded=is_forwarded)

    assert diagnose(refused).verdict == verdict


def test_every_cause_has_a_case() -> None:
    notes = {cause.code for cause in MESH_CAUSES if cause.severity == "note"}
    assert {case.code for case in (*CASES, *BETWEEN, *OF_ENVOY)} | notes == {cause.code for cause in MESH_CAUSES}


def test_diagnose_finds_nothing_on_healthy_path() -> None:
    found = diagnose(healthy())

    assert (found.verdict, found.cause, found.other_findings) == ("healthy", None, ())
    assert [hop.verdict for hop in found.hops] == ["passes"] * 7
    assert found.observations


def test_causes_have_unique_codes_and_complete_texts() -> None:
    codes = [cause.code for cause in MESH_CAUSES]
    assert len(set(codes)) == len(codes) >= 40
    for cause in MESH_CAUSES:
        for text in (cause.fact, cause.symptom, cause.evidence):
            assert text
            assert not text.endswith(".")


def test_fake_gateway_has_cluster_for_datacenter() -> None:
    assert NEAR in (healthy().source.gateway or pytest.fail("no gateway")).clusters


def test_service_never_passes_on_broken_path() -> None:
    for case in (*CASES, *BETWEEN, *OF_ENVOY):
        found = diagnose(case.change(healthy()))
        assert (found.verdict, found.hops[-1].verdict) != ("broken", "passes"), case


def test_untested_replicas_and_network_do_not_pass() -> None:
    view = healthy().destination.consul
    view = replace(view, sidecars=(*view.sidecars, replace(view.sidecars[0], address="10.42.0.77")))
    found = diagnose(replace(seen.with_destination(healthy(), consul=view), measurements={}))

    assert [each.hop for each in found.hops if each.verdict != "passes"] == [
        "network",
        "destination sidecar",
        "service",
    ]
    assert "1 of 2 replicas" in found.limit
