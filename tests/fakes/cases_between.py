"""Define test cases for problems of mesh gateways, the network and certificates."""

from __future__ import annotations

from dataclasses import replace
from datetime import timedelta

from fakes import changes
from fakes import evidence as seen
from fakes.cases import HEAVY, NO_REPLY, Case
from fakes.clock import START
from fakes.evidence import FAR, REFUSED, TIMEOUT
from meshkit.diagnosis.trace.mesh import measurement_keys
from meshkit.diagnosis.trace.mesh.sidecar_evidence import Measurement
from meshkit.probes.reasons import MTU_BLACK_HOLE

DAY_S = 86400.0
UNSEARCHED = Measurement("timeout_mtu")
HALF = Measurement("timeout_connect", sent=40, failed=19)
FAR_AWAY = Measurement("ok", rtt_s=0.6, sent=40)

CASES = (
    Case("gateway_down", "source gateway", lambda e: seen.closed(seen.with_source(e, gateway_ready=0, gateway=None))),
    Case("gateway_not_known", "source gateway", changes.views({"gateways": {"eks": (seen.EKS,)}})),
    Case("gateway_critical", "source gateway", changes.views({"gateways_critical": seen.CRITICAL})),
    Case("gateway_critical", "destination gateway", changes.views(None, {"gateways_critical": seen.CRITICAL})),
    Case("gateway_pod_unreachable", "source gateway", changes.gateway_pod(measurement_keys.SOURCE_POD)),
    Case("gateway_pod_unreachable", "destination gateway", changes.gateway_pod(measurement_keys.DESTINATION_POD)),
    Case(
        "gateway_pod_unreachable",
        "destination gateway",
        changes.passes(changes.gateway_pod(measurement_keys.DESTINATION_POD)),
        "degraded",
    ),
    Case("gateway_partly_reachable", "network", changes.measurements(FORWARD=HALF)),
    Case("gateway_partly_reachable", "network", changes.passes(changes.measurements(REVERSE=HALF)), "degraded"),
    Case(
        "gateway_wrong_address",
        "network",
        lambda e: seen.with_measurements(
            changes.views({"gateways": {"aks": (("203.0.113.9", 443),)}})(e), AT_REMOTE_GATEWAY=REFUSED
        ),
    ),
    Case(
        "gateway_wrong_inside_address",
        "source gateway",
        lambda e: seen.with_measurements(
            changes.views({"lan_gateways": (("10.43.1.99", 443),)})(e), SOURCE_GATEWAY=TIMEOUT
        ),
    ),
    Case(
        "service_address_dead",
        "destination gateway",
        changes.measurements(DESTINATION_GATEWAY=REFUSED, FORWARD=TIMEOUT, REVERSE=TIMEOUT),
    ),
    Case(
        "packets_dropped",
        "source gateway",
        lambda e: seen.closed(
            replace(
                e,
                measurements=dict(e.measurements)
                | {
                    measurement_keys.SOURCE_GATEWAY: TIMEOUT,
                    measurement_keys.SOURCE_GATEWAY + measurement_keys.POD_SUFFIX: TIMEOUT,
                },
            )
        ),
    ),
    Case(
        "packets_dropped",
        "source gateway",
        lambda e: seen.with_request(
            changes.counted(e, sidecar={f"cluster.{FAR}.upstream_cx_total": 1}, gateway={}), **NO_REPLY
        ),
    ),
    Case("packets_dropped", "network", changes.dropped_after_gateway),
    Case("packets_dropped", "network", lambda e: seen.with_request(changes.dropped_after_gateway(e), **NO_REPLY)),
    Case(
        "packets_dropped",
        "destination sidecar",
        lambda e: seen.with_proxy(
            changes.measurements(AT_OWN_GATEWAY=Measurement("timeout_tls"))(e), "destination sidecar", counters={}
        ),
    ),
    Case("packets_dropped", "destination sidecar", changes.measurements(SIDECAR=TIMEOUT)),
    Case("gateway_no_route", "source gateway", changes.envoy("source gateway", clusters={})),
    Case("gateway_unknown_service", "destination gateway", changes.envoy("destination gateway", clusters={})),
    Case(
        "sni_unknown",
        "destination gateway",
        changes.envoy("destination gateway", counters={"listener.0.0.0.0_8443.no_filter_chain_match": 1}),
    ),
    Case(
        "gateway_degraded",
        "destination gateway",
        lambda e: seen.with_destination(e, gateway_ready=1, gateway_desired=2),
        "degraded",
    ),
    Case("link_cut", "network", changes.cut(source=False, destination=False)),
    Case("link_cut", "network", changes.cut(source=None, destination=None)),
    Case("link_cut_one_way", "network", changes.cut(source=True, destination=False)),
    Case("link_cut_one_way", "network", changes.cut(source=False, destination=True)),
    Case("gateway_port_blocked", "network", changes.measurements(FORWARD=TIMEOUT)),
    Case(
        "nat_ports_exhausted",
        "network",
        lambda e: seen.with_source(changes.measurements(FORWARD=TIMEOUT)(e), used_ports=60),
    ),
    Case("gateway_port_refused", "network", changes.measurements(FORWARD=Measurement("refused", failed=40, sent=40))),
    Case(
        "packet_loss",
        "network",
        changes.passes(changes.measurements(FORWARD=Measurement("ok", sent=40, resent=3))),
        "degraded",
    ),
    Case("packet_loss", "network", changes.passes(changes.measurements(FORWARD=HEAVY)), "degraded"),
    Case("packet_loss", "network", changes.measurements(FORWARD=HEAVY)),
    Case(
        "mtu_black_hole",
        "network",
        lambda e: seen.with_request(
            seen.with_measurements(e, MTU=Measurement("ok", answers=(f"mtu 1400, {MTU_BLACK_HOLE}",))),
            **NO_REPLY,
        ),
    ),
    Case(
        "mtu_black_hole",
        "network",
        changes.measurements(MTU=UNSEARCHED, AT_REMOTE_GATEWAY=Measurement("timeout_tls")),
    ),
    Case("handshake_blocked", "network", changes.measurements(AT_REMOTE_GATEWAY=Measurement("timeout_tls"))),
    Case("handshake_blocked", "network", changes.measurements(AT_REMOTE_GATEWAY=Measurement("reset"))),
    Case(
        "tls_differs", "destination sidecar", changes.failed_handshake({f"cluster.{FAR}.ssl.connection_error": 1}, {})
    ),
    Case(
        "tls_differs",
        "destination sidecar",
        changes.failed_handshake({}, {"listener.10.42.0.5_20000.ssl.connection_error": 1}),
    ),
    Case(
        "leaf_expired", "destination sidecar", changes.leaf("destination sidecar", not_after=START - timedelta(hours=1))
    ),
    Case("leaf_expired", "source sidecar", changes.leaf("source sidecar", not_after=START - timedelta(hours=1))),
    Case(
        "leaf_not_yet_valid",
        "destination sidecar",
        changes.leaf("destination sidecar", not_before=START + timedelta(hours=1)),
    ),
    Case(
        "leaf_expiring",
        "destination sidecar",
        changes.passes(changes.leaf("destination sidecar", not_after=START + timedelta(hours=1))),
        "degraded",
    ),
    Case(
        "trust_domain_differs",
        "destination sidecar",
        changes.leaf("destination sidecar", spiffe="spiffe://other.consul/ns/default/dc/aks/svc/backend"),
    ),
    Case(
        "wrong_san",
        "destination sidecar",
        changes.leaf("destination sidecar", spiffe=f"spiffe://{seen.DOMAIN}/ns/default/dc/aks/svc/other"),
    ),
    Case("roots_differ", "destination sidecar", changes.views(None, {"roots": frozenset({"d"})})),
    Case("roots_differ", "destination sidecar", changes.envoy("destination sidecar", trusted=frozenset({"d"}))),
    Case("roots_differ", "destination sidecar", changes.measurements(AT_SIDECAR=Measurement("tls_untrusted"))),
    Case("server_ca_differs", "control plane", lambda e: seen.closed(seen.with_source(e, ca="cd"))),
    Case("gossip_key_differs", "control plane", lambda e: seen.closed(seen.with_source(e, gossip="cd"))),
    Case(
        "gossip_key_differs",
        "control plane",
        changes.passes(lambda e: seen.with_destination(e, gossip="cd")),
        "degraded",
    ),
    Case(
        "network_slow",
        "network",
        lambda e: seen.with_request(seen.with_measurements(e, FORWARD=FAR_AWAY), **NO_REPLY),
    ),
    Case(
        "network_slow",
        "network",
        lambda e: seen.with_measurements(e, FORWARD=Measurement("ok", rtt_s=0.6, sent=40)),
        "degraded",
    ),
    Case(
        "gateway_unaddressed",
        "network",
        lambda e: seen.closed(
            seen.with_measurements(
                seen.with_destination(e, gateway_lacks_address=True, gateway_address=None), FORWARD=TIMEOUT
            )
        ),
    ),
    Case("gateway_unaddressed", "network", lambda e: seen.with_source(e, gateway_lacks_address=True), "degraded"),
    Case("packets_dropped", "destination sidecar", changes.measurements(SIDECAR=REFUSED)),
    Case("connect_timeout_short", "source sidecar", changes.short_timeout),
    Case("root_expired", "destination sidecar", changes.views({"root_ends": START - timedelta(days=1)})),
    Case("clock_skew", "control plane", lambda e: seen.with_source(e, skew_s=900.0), "degraded"),
    Case(
        "clock_skew",
        "control plane",
        lambda e: seen.with_source(seen.with_destination(e, skew_s=90), skew_s=91),
        "degraded",
    ),
    Case("clock_skew", "source gateway", changes.skewed("source gateway", -60.0), "degraded"),
    Case(
        "clock_skew", "destination sidecar", lambda e: seen.closed(changes.skewed("destination sidecar", 4 * DAY_S)(e))
    ),
    Case(
        "gateway_deselected",
        "destination gateway",
        lambda e: seen.closed(seen.with_destination(e, mismatched_services=("mesh",))),
    ),
    Case(
        "gateway_wrong_address",
        "network",
        lambda e: seen.with_measurements(
            seen.with_views(e, {}, {"gateways": {"eks": (("203.0.113.9", 443),)}}), REVERSE=TIMEOUT
        ),
        "degraded",
    ),
)
