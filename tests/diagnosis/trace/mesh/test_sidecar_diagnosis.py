"""Test that no cause is reported without sufficient evidence."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta
from typing import Any

import pytest

from fakes import changes
from fakes import evidence as seen
from fakes.cases import DEAD, HEAVY, NO_REPLY
from fakes.evidence import FAR, TIMEOUT, healthy
from meshkit.base.errors import MeshkitError
from meshkit.diagnosis.trace.common.consul_catalog import ChainTarget, HealthCheck
from meshkit.diagnosis.trace.common.shared_evidence import DataSource
from meshkit.diagnosis.trace.engine.hops import ServicePath, ServiceRef
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis
from meshkit.diagnosis.trace.mesh import measurement_keys
from meshkit.diagnosis.trace.mesh.causes import control_plane_causes
from meshkit.diagnosis.trace.mesh.sidecar_diagnosis import MESH_PATH, diagnose
from meshkit.diagnosis.trace.mesh.sidecar_evidence import CONSUL, Evidence, Measurement
from meshkit.mesh.consul.envoy_admin import EnvoyCluster


def named(evidence: Evidence) -> tuple[str, str]:
    """Return the verdict and the code of the cause."""
    found = diagnose(evidence)
    return found.verdict, found.cause.code if found.cause else ""


def codes(found: Diagnosis) -> set[str]:
    """Return the codes of all findings."""
    return {finding.code for finding in (found.cause, *found.other_findings) if finding}


def test_lost_response_is_not_a_slow_service() -> None:
    unanswered = seen.with_request(healthy(), **NO_REPLY)

    assert named(unanswered) == ("unknown", "")
    assert named(seen.with_measurements(unanswered, FORWARD=HEAVY)) == ("broken", "packet_loss")


def test_packet_loss_is_not_an_mtu_black_hole() -> None:
    lossy = Measurement("ok", sent=40, resent=6)
    hangs, unsearched = Measurement("timeout_tls"), Measurement("timeout_mtu")
    evidence = seen.with_measurements(healthy(), FORWARD=lossy, AT_REMOTE_GATEWAY=hangs, MTU=unsearched)

    assert named(seen.with_request(evidence, **NO_REPLY)) == ("broken", "packet_loss")


@pytest.mark.parametrize("side", ["source", "destination"])
def test_unknown_gateway_address_is_not_a_cut_link(side: str) -> None:
    # If the gateway's address is unknown, the probes may have used a wrong address.
    evidence = changes.cut(source=False, destination=False)(healthy())
    unavailable = replace(getattr(evidence, side), gateway_address=None)

    assert named(evidence) == ("broken", "link_cut")
    assert named(replace(evidence, **{side: unavailable})) == ("unknown", "")


def test_one_measured_direction_is_not_a_blocked_port() -> None:
    evidence = seen.with_measurements(seen.with_request(healthy(), **NO_REPLY), FORWARD=TIMEOUT)
    measured = {name: found for name, found in evidence.measurements.items() if name != measurement_keys.REVERSE}

    assert named(replace(evidence, measurements=measured)) == ("unknown", "")


def test_ignores_source_gateway_in_mode_remote() -> None:
    evidence = seen.with_source(changes.remote_mode(healthy()), gateway_ready=0, gateway=None)

    assert "gateway_down" not in codes(diagnose(evidence))


def test_ignores_missing_gateway_mode_if_envoy_uses_gateway() -> None:
    # Another config entry may have set the gateway mode.
    evidence = changes.no_gateway_mode(healthy())
    dials = seen.with_proxy(evidence, "source sidecar", clusters={FAR: seen.cluster(FAR, "10.43.1.1", 443)})

    assert "gateway_mode_none" not in codes(diagnose(dials))


@pytest.mark.parametrize(("datacenter", "missing"), [("eks", False), ("aks", True)])
def test_transparent_sidecar_needs_upstreams_only_for_other_datacenters(datacenter: str, missing: bool) -> None:  # noqa: FBT001 - a column
    evidence = changes.no_upstream(healthy())
    view = evidence.source.consul
    assert view
    assert view.sidecars
    evidence = seen.with_views(evidence, {"sidecars": (replace(view.sidecars[0], transparent=True),)}, {})
    route = ServicePath(evidence.route.source, ServiceRef(datacenter, "backend"))

    assert ("upstream_missing" in codes(diagnose(replace(evidence, route=route)))) is missing


@pytest.mark.parametrize("forwards", [False, None])
def test_unresolved_consul_names_are_no_finding_if_dns_is_not_configured(forwards: bool | None) -> None:  # noqa: FBT001 - a column of the table
    found = diagnose(changes.dns("name_not_found", forwards=forwards)(healthy()))

    assert (found.verdict, found.cause, found.other_findings) == ("healthy", None, ())


def test_unanswered_consul_name_is_not_a_dead_dns_server() -> None:
    found = diagnose(changes.dns("timeout_reply", cluster="name_not_found")(healthy()))

    assert "cluster_dns_down" not in codes(found)


def test_certificates_are_checked_with_the_clusters_time() -> None:
    # The clusters' clocks are correct, and only this machine's clock is wrong.
    week_s = 7 * 86400.0
    behind = changes.all_clocks(week_s)(replace(healthy(), taken_at=healthy().taken_at - timedelta(seconds=week_s)))

    assert codes(diagnose(behind)) == {"clock_skew"}


def test_wrong_clock_breaks_only_certificate_checks() -> None:
    """Gateways don't check certificates, so a wrong clock does not affect them.

    Sidecars accept a clock that is wrong by ten minutes, because certificates are valid for longer.
    """
    week_s = 7 * 86400.0
    assert "not valid" not in str(diagnose(changes.skewed("destination gateway", week_s)(healthy())).cause)
    assert "not valid" not in str(diagnose(changes.skewed("destination sidecar", 600.0)(healthy())).cause)


def test_responding_address_without_pod_is_not_stale() -> None:
    # A service without a pod can still work, because Consul services can run outside Kubernetes.
    assert codes(diagnose(seen.closed(seen.with_destination(healthy(), pod=None, sidecar=None)))) == set()


def test_working_second_gateway_address_is_not_wrong() -> None:
    # A gateway can have several addresses, such as a DNS name or the address of a NAT gateway.
    known = {"gateways": {"aks": (("gateway.example", 443),)}, "lan_gateways": (("10.42.1.99", 443),)}

    assert codes(diagnose(changes.views(known)(healthy()))) == set()


@pytest.mark.parametrize(
    ("passing", "cause"), [(0, ("broken", "failover_dead")), (None, ("broken", "link_cut"))], ids=["counted", "unasked"]
)
def test_target_of_unknown_health_is_not_dead(passing: int | None, cause: tuple[str, str]) -> None:
    targets = (
        ChainTarget("backend", "", "aks", passing=passing),
        ChainTarget("backend", "", "gcp", failover=True),
    )
    chained = changes.chain(targets=targets)(healthy())

    assert named(changes.cut(source=False, destination=False)(chained)) == cause


def test_redirect_to_target_of_unknown_health_is_only_suspected() -> None:
    redirect = changes.chain(targets=(ChainTarget("backend", "", "gcp"),))
    redirected = redirect(healthy())

    assert named(redirected) == ("broken", "redirect_dead")
    assert named(changes.passes(redirect)(healthy())) == ("healthy", "")
    assert named(changes.cut(source=False, destination=False)(redirected)) == ("broken", "link_cut")


@pytest.mark.parametrize(
    ("name", "endpoints"),
    [
        (FAR, (("10.43.1.1", 443, "failed_outlier_check"), ("10.43.1.2", 443, ""))),
        ("other.default.aks.internal", (("10.43.1.1", 443, "failed_outlier_check"),)),
    ],
    ids=["another is left", "another service's"],
)
def test_ignores_ejected_endpoint_off_path(name: str, endpoints: tuple[tuple[str, int, str], ...]) -> None:
    clusters = {FAR: seen.cluster(FAR, "10.43.1.1", 443), name: EnvoyCluster(name, endpoints)}

    assert codes(diagnose(changes.envoy("source sidecar", clusters=clusters)(healthy()))) == set()


def test_cause_of_ejection_takes_precedence() -> None:
    down = seen.closed(seen.with_destination(healthy(), pod=DEAD, sidecar=None))
    ejected = EnvoyCluster(FAR, (("10.43.1.1", 443, "failed_outlier_check"),))

    assert named(seen.with_proxy(down, "source sidecar", clusters={FAR: ejected})) == ("broken", "sidecar_down")


def test_failed_application_container_is_not_a_failed_sidecar() -> None:
    ailing = replace(DEAD, not_ready_reasons=("metrics: CrashLoopBackOff",), unready_containers=("metrics",))

    assert "sidecar_down" not in codes(
        diagnose(seen.closed(seen.with_destination(healthy(), pod=ailing, sidecar=None)))
    )


def test_unix_socket_is_not_a_wrong_port() -> None:
    piped = EnvoyCluster("local_app", (("", 0, ""),))

    assert codes(diagnose(changes.envoy("destination sidecar", clusters={"local_app": piped})(healthy()))) == set()


def test_ignores_responding_instances() -> None:
    found = {f"{measurement_keys.OTHER_INSTANCE}10.42.0.6:20000": Measurement("ok")}

    assert codes(diagnose(replace(healthy(), measurements=dict(healthy().measurements) | found))) == set()


def test_request_to_another_instance_was_not_dropped() -> None:
    dropped = seen.with_proxy(
        changes.measurements(AT_OWN_GATEWAY=Measurement("timeout_tls"))(healthy()), "destination sidecar", counters={}
    )
    other = {f"{measurement_keys.OTHER_INSTANCE}10.42.0.6:20000": Measurement("refused", failed=1)}

    assert named(dropped) == ("broken", "packets_dropped")
    assert named(replace(dropped, measurements=dict(dropped.measurements) | other)) == (
        "broken",
        "instance_unreachable",
    )


@pytest.mark.parametrize(
    ("place", "words"),
    [
        ("source sidecar", "elsewhere?dc=aks:127.0.0.1:8080: cannot bind"),
        ("source sidecar", "backend-v2?dc=aks:127.0.0.1:8080: cannot bind"),
        ("destination sidecar", "other.default.aks.internal: bad"),
    ],
)
def test_configuration_rejected_for_other_paths_is_a_note(place: str, words: str) -> None:
    # Envoy also reports errors about listeners that no longer exist.
    found = diagnose(seen.with_proxy(healthy(), place, rejected=(words,)))

    assert (found.verdict, [(finding.code, finding.severity) for finding in found.other_findings]) == (
        "healthy",
        [("xds_rejected", "note")],
    )


def test_response_of_another_program_is_no_success() -> None:
    stray = seen.with_proxy(healthy(), "source sidecar", listeners={"public_listener": ("10.42.1.5", 20000)})

    assert not stray.succeeded
    assert named(stray)[0] == "unknown"


@pytest.mark.parametrize(("status", "stale"), [("passing", False), ("critical", True)])
def test_address_with_live_consul_agent_is_not_stale(status: str, stale: bool) -> None:  # noqa: FBT001 - a column
    # If a Consul agent runs at the address, the service is on a virtual machine.
    view = healthy().destination.consul
    assert view
    assert view.sidecars
    member = replace(view.sidecars[0], checks=(HealthCheck("Serf Health Status", status),))
    evidence = seen.with_views(seen.closed(healthy()), {}, {"sidecars": (member,)})
    measured = {name: found for name, found in evidence.measurements.items() if name != measurement_keys.SIDECAR}
    podless = seen.with_destination(replace(evidence, measurements=measured), pod=None, sidecar=None)

    assert ("sidecar_address_stale" in codes(diagnose(podless))) is stale


BUSY = {
    "totals": {"cluster.local_app.upstream_cx_total": 36000, "connect_authz.rbac.denied": 36000},
    "uptime_s": 3600.0,
}
QUIET = {"totals": {"cluster.local_app.upstream_cx_total": 36, "connect_authz.rbac.denied": 36}, "uptime_s": 3600.0}


@pytest.mark.parametrize(("traffic", "first"), [(QUIET, "service"), (BUSY, None)], ids=["quiet", "busy"])
def test_busy_counters_do_not_show_the_last_hop(traffic: dict[str, Any], first: str | None) -> None:
    lost = seen.with_request(healthy(), **NO_REPLY)
    found = diagnose(seen.with_proxy(lost, "destination sidecar", **traffic))

    assert (found.verdict, found.first_broken) == ("unknown", first)
    assert {hop.verdict for hop in found.hops} <= {"passes", "broken", "not reached"} if first else {"not seen"}


@pytest.mark.parametrize(("traffic", "cause"), [(QUIET, "intention_not_applied"), (BUSY, "")], ids=["quiet", "busy"])
def test_other_denied_requests_do_not_explain_a_closed_one(traffic: dict[str, Any], cause: str) -> None:
    counted = {"connect_authz.rbac.denied": 1}
    denied = changes.envoy("destination sidecar", counters=counted, **traffic)(healthy())

    assert named(denied)[1] == cause


@pytest.mark.parametrize(
    "change",
    [
        lambda e: seen.with_measurements(e, FORWARD=HEAVY),
        changes.remote_mode,
        lambda e: replace(e, unavailable=changes.no_answer("source gateway")),
        changes.other_instance("timeout_tls"),
        changes.gateway_pod(measurement_keys.DESTINATION_POD),
    ],
    ids=["loss", "mode remote", "a gateway that could not be read", "another instance hangs", "another gateway hangs"],
)
def test_ambiguous_evidence_does_not_show_dropped_packets(change: changes.Change) -> None:
    begun = {f"cluster.{FAR}.upstream_cx_total": 1}
    lost = changes.counted(change(healthy()), sidecar=begun, gateway={f"cluster.{seen.NEAR}.upstream_cx_total": 1})

    assert "packets_dropped" not in codes(diagnose(seen.with_request(lost, **NO_REPLY)))


@pytest.mark.parametrize(
    "measured", [measurement_keys.OTHER_INSTANCE, measurement_keys.DESTINATION_POD], ids=["instance", "gateway"]
)
def test_unresponsive_replica_does_not_show_a_network_problem(measured: str) -> None:
    hangs = Measurement("timeout_tls", failed=1)
    evidence = changes.measurements(AT_REMOTE_GATEWAY=hangs, END_TO_END=hangs)(healthy())
    evidence = changes.replicas(evidence, measured, "ok", "timeout_tls")

    assert codes(diagnose(evidence)) & {"handshake_blocked", "packets_dropped"} == set()


@pytest.mark.parametrize(
    ("measured", "ends", "code"),
    [
        (
            measurement_keys.SOURCE_POD,
            {"AT_REMOTE_GATEWAY": "timeout_tls", "END_TO_END": "timeout_tls"},
            "handshake_blocked",
        ),
        (measurement_keys.DESTINATION_POD, {"AT_SIDECAR": "timeout_tls", "END_TO_END": "timeout_tls"}, ""),
        (measurement_keys.OTHER_INSTANCE, {}, "instance_unreachable"),
    ],
    ids=["the way", "the sidecar", "an instance"],
)
def test_failure_beyond_gateway_is_not_attributed_to_its_pods(measured: str, ends: dict[str, str], code: str) -> None:
    # The TLS handshake passes the gateway and ends at the destination's sidecar.
    evidence = changes.measurements(**{name: Measurement(reason, failed=1) for name, reason in ends.items()})(healthy())
    for prefix in {measurement_keys.SOURCE_POD, measurement_keys.DESTINATION_POD, measured}:
        evidence = changes.replicas(
            evidence, prefix, "ok" if measured == measurement_keys.OTHER_INSTANCE else "reset", "timeout_tls"
        )

    assert named(evidence) == (("broken", code) if code else ("unknown", ""))


def test_ignores_failures_of_the_prober() -> None:
    evidence = changes.replicas(healthy(), measurement_keys.OTHER_INSTANCE, "no_identity", "not_permitted")

    assert named(changes.replicas(evidence, measurement_keys.SOURCE_POD, "ok", "no_identity")) == ("healthy", "")


@pytest.mark.parametrize("fault", ["ssl.connection_error", "ssl.fail_verify_error"])
@pytest.mark.parametrize(
    ("ends", "code"),
    [
        ({"status": 500, "head": "HTTP/1.1 500 Internal Server Error"}, "service_errors"),
        (NO_REPLY, "service_slow"),
        ({"ended": "closed", "status": 0, "head": ""}, "service_closes"),
    ],
    ids=["errors", "hangs", "closes"],
)
def test_failed_handshakes_of_other_clients_are_ignored(fault: str, ends: dict[str, Any], code: str) -> None:
    # Other clients, such as port scanners, can also cause failed handshakes.
    sidecar = healthy().destination.sidecar
    assert sidecar
    answered = {"upstream_cx_rx_bytes_total"} if code != "service_errors" else set()
    counters = {name: n for name, n in sidecar.counters.items() if not any(part in name for part in answered)}
    counters |= {f"listener.10.42.0.5_20000.{fault}": 1}
    evidence = seen.with_proxy(healthy(), "destination sidecar", counters=counters)

    assert named(seen.with_request(evidence, **ends)) == ("broken", code)


@pytest.mark.parametrize(
    ("known", "dialled"),
    [
        ((seen.AKS,), (("203.0.113.99", 443),)),
        ((seen.AKS, ("203.0.113.99", 443)), (seen.AKS, ("203.0.113.99", 443))),
    ],
    ids=["an old address", "one of two"],
)
def test_packets_are_not_dropped_if_gateway_uses_another_address(
    known: tuple[tuple[str, int], ...], dialled: tuple[tuple[str, int], ...]
) -> None:
    # The probes use the first address in Consul's catalog, but the gateway may use another address.
    cluster = EnvoyCluster(seen.NEAR, tuple((*at, "") for at in dialled))
    lost = seen.with_views(changes.dropped_after_gateway(healthy()), {"gateways": {"aks": known}}, {})

    assert "packets_dropped" not in codes(
        diagnose(seen.with_proxy(lost, "source gateway", clusters={seen.NEAR: cluster}))
    )


@pytest.mark.parametrize("prefix", ["v2.", "failover-target~0~"])
def test_overflow_of_any_chain_target_is_reported(prefix: str) -> None:
    # The names of Envoy clusters have a prefix if they belong to a subset or a failover target.
    name = f"cluster.{prefix}{FAR}.upstream_cx_overflow"
    busy = {"counters": {name: 3}, "totals": {name: 36000}, "uptime_s": 3600.0}

    assert named(changes.envoy("source sidecar", counters={name: 3})(healthy())) == ("broken", "connection_limit")
    assert named(changes.envoy("source sidecar", **busy)(healthy())) == ("broken", "connection_limit")


def test_heavy_loss_is_not_a_failed_load_balancer_target() -> None:
    for failed, resent in ((37, 2), (33, 3), (30, 3)):
        heavy = Measurement("timeout_connect", sent=40, failed=failed, resent=resent)
        assert named(changes.measurements(FORWARD=heavy)(healthy())) == ("broken", "packet_loss")


def test_blocked_icmp_is_not_an_mtu_black_hole() -> None:
    unanswered = Measurement("timeout_reply", "no answer from the target within 20 hops")
    hangs = changes.measurements(MTU=unanswered, AT_REMOTE_GATEWAY=Measurement("timeout_tls"))(healthy())

    assert named(hangs) == ("broken", "handshake_blocked")
    assert "mtu_black_hole" not in codes(diagnose(hangs))


def test_failed_handshake_is_not_a_closing_service() -> None:
    # Envoy connects to the service before the TLS handshake, and closes this connection if the handshake fails.
    refused = changes.failed_handshake({f"cluster.{FAR}.ssl.fail_verify_error": 1}, {})(healthy())

    assert named(refused) == ("unknown", "")
    assert diagnose(refused).first_broken == "destination sidecar"


def test_ignores_overflow_of_other_upstreams() -> None:
    source = healthy().source.sidecar
    assert source
    counters = dict(source.counters) | {"cluster.search.default.aks.internal.x.upstream_cx_overflow": 1}

    assert named(changes.envoy("source sidecar", counters=counters)(healthy())) == ("unknown", "")


def test_ignores_missing_source_gateway_in_mode_remote() -> None:
    assert named(seen.with_views(changes.remote_mode(healthy()), {"lan_gateways": ()}, {})) == ("unknown", "")


def test_gateway_with_ejected_endpoint_knows_the_service() -> None:
    down = seen.closed(seen.with_destination(healthy(), pod=DEAD, sidecar=None))
    ejected = EnvoyCluster(FAR, (("10.42.0.5", 20000, "failed_outlier_check"),))

    assert named(seen.with_proxy(down, "destination gateway", clusters={FAR: ejected})) == ("broken", "sidecar_down")


@pytest.mark.parametrize("status", [404, 429])
def test_client_error_from_envoy_is_not_healthy(status: int) -> None:
    refused = seen.with_request(healthy(), status=status, head=f"HTTP/1.1 {status} No")
    found = diagnose(seen.with_proxy(refused, "destination sidecar", counters={}))

    assert (found.verdict, found.first_broken) == ("unknown", None)
    assert named(refused) == ("healthy", "")


def test_unanswered_connection_ends_at_the_network() -> None:
    begun = changes.counted(
        healthy(),
        sidecar={f"cluster.{FAR}.upstream_cx_total": 1},
        gateway={f"cluster.{seen.NEAR}.upstream_cx_total": 1},
    )

    assert diagnose(seen.with_request(begun, **NO_REPLY)).first_broken == "network"


def test_first_broken_hop_is_unknown_without_counters() -> None:
    unread = seen.with_source(seen.with_destination(healthy(), sidecar=None, gateway=None), sidecar=None, gateway=None)

    assert diagnose(seen.closed(unread)).first_broken is None


def test_reason_belongs_to_the_same_datacenter() -> None:
    # The data sources of eks must not be confused with those of prod-eks.
    evidence = healthy()
    source = replace(evidence.source, datacenter="prod-eks", consul=None)
    destination = replace(evidence.destination, datacenter="eks", consul=None)
    route = ServicePath(ServiceRef("prod-eks", "frontend"), ServiceRef("eks", "backend"))
    unavailable = {DataSource(CONSUL, name): MeshkitError(f"{name} is down") for name in ("prod-eks", "eks")}
    changed = replace(evidence, route=route, source=source, destination=destination, unavailable=unavailable)

    cause = next(cause for cause in control_plane_causes.SERVERS if cause.code == "servers_unreachable")
    texts = [finding.text for finding in MESH_PATH.evaluate(changed, cause)]
    assert texts == [f"can't reach a Consul server in {name}: {name} is down" for name in ("prod-eks", "eks")]


def test_no_hop_passes_with_only_a_failed_read_as_its_detail() -> None:
    cut = seen.with_source(changes.cut(source=True, destination=False)(healthy()), sidecar=None, gateway=None)
    cut = seen.with_destination(cut, sidecar=None, gateway=None)

    hops = {each.hop: (each.verdict, each.detail) for each in diagnose(cut).hops}

    assert hops["source sidecar"] == ("unknown", "can't read the Envoy's admin interface")
    assert hops["source gateway"] == ("passes", "accepted a test connection")
