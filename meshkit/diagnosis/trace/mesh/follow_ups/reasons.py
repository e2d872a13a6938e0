"""Find the other finding of the same trace that leads to a finding, so that both get the same fix.

The steps of a reason run too, so no cause may be among the reasons of its own reasons.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from meshkit.diagnosis.trace.engine.cause import Conclusion, Finding
from meshkit.diagnosis.trace.engine.hops import GATEWAY_HOPS
from meshkit.diagnosis.trace.mesh.causes import control_plane
from meshkit.diagnosis.trace.mesh.follow_ups.subject import Subject

SERVERS_DOWN = control_plane.SERVERS_DOWN | {control_plane.VOLUME_FULL}
SERVERS_APART = SERVERS_DOWN | {"server_ca_differs"}
NO_INSTANCE = frozenset({"destination_not_registered", "health_critical"})
LINK_DOWN = frozenset(
    {
        "envoy_hangs",
        "gateway_critical",
        "gateway_deselected",
        "gateway_down",
        "gateway_port_blocked",
        "gateway_port_refused",
        "gateway_unaddressed",
        "gateway_wrong_address",
        "link_cut",
        "link_cut_one_way",
        "mtu_black_hole",
        "node_lost",
        "packets_dropped",
        "service_address_dead",
        "xds_never_configured",
    }
)
"""Causes that also separate the Consul servers, if they occur at a gateway or between the gateways."""
DESTINATION_DOWN = NO_INSTANCE | {
    "gateway_no_route",
    "gateway_not_known",
    "gateway_unknown_service",
    "service_not_listening",
    "sidecar_address_stale",
    "sidecar_down",
    "sidecar_missing",
    "sidecar_unreachable",
    "sidecar_wrong_port",
    "subset_missing",
    "wrong_port",
}


def find(codes: Collection[str], subject: Subject) -> Conclusion | None:
    """Return the first finding with one of these codes."""
    return _choose(each for each in subject.others if each.code in codes)


def find_in_datacenter(codes: Collection[str], subject: Subject) -> Conclusion | None:
    """Return the first finding with one of these codes in the subject's datacenter."""
    return _choose(each for each in subject.others if each.code in codes and each.datacenter == subject.side.datacenter)


def find_missing_right(subject: Subject) -> Conclusion | None:
    """Return the finding about the token of the Envoy at the subject's hop."""
    return _choose(
        each for each in subject.others if (each.code, each.hop) == ("token_lacks_right", subject.finding.hop)
    )


def find_broken_link(subject: Subject) -> Conclusion | None:
    """Return the finding that stops all connections between the path's datacenters."""
    return _choose(each for each in subject.others if each.code in LINK_DOWN and each.hop in GATEWAY_HOPS)


def find_separation(subject: Subject) -> Conclusion | None:
    """Return the finding that keeps the Consul servers of the path's datacenters from querying each other."""
    return find(SERVERS_APART, subject) or find_broken_link(subject)


def _choose(findings: Iterable[Finding]) -> Conclusion | None:
    return next(
        (Conclusion(f"this follows from {each.code} in {each.datacenter}", reason=each) for each in findings), None
    )
