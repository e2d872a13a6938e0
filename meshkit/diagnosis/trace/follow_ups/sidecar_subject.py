"""Define what the follow-ups of a finding between sidecars examine, and find the findings that lead to it.

A ``Subject`` resolves a finding's hop and datacenter into a cluster, pods and an Envoy. One fault often has several
findings, as when a cut link also separates the Consul servers. The effect then gets the fix of its reason.
The steps of a reason run too, so no cause may be among the reasons of its own reasons.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace

from meshkit.base.kubernetes import Manifest
from meshkit.base.model.problems import Hop
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.diagnosis.trace.common.shared_evidence import list_manifests, list_pods
from meshkit.diagnosis.trace.engine.cause import Conclusion, Finding
from meshkit.diagnosis.trace.engine.hops import GATEWAY_HOPS
from meshkit.diagnosis.trace.mesh.causes import control_plane_causes
from meshkit.diagnosis.trace.mesh.sidecar_diagnosis import is_at_source
from meshkit.diagnosis.trace.mesh.sidecar_evidence import Evidence, PathEnd
from meshkit.mesh.consul.consul_names import SERVER_SELECTOR
from meshkit.mesh.consul.envoy_admin import Proxy
from meshkit.mesh.federation.context import Context


@dataclass(frozen=True)
class Subject:
    """A finding with the parts of the path that it concerns."""

    context: Context
    evidence: Evidence
    finding: Finding
    others: Sequence[Finding] = ()
    """The trace's other findings, with its cause first."""

    def move(self, side: PathEnd, hop: Hop) -> Subject:
        """Return a subject that examines another place on the path."""
        return replace(self, finding=replace(self.finding, datacenter=side.datacenter, hop=hop))

    def list_servers(self) -> list[Manifest]:
        """Read the pods of the Consul servers at the finding's end of the path."""
        return list_pods(self.kube, self.side.namespace, SERVER_SELECTOR)

    @property
    def side(self) -> PathEnd:
        """The end of the path."""
        is_source = is_at_source(self.evidence, self.finding.datacenter, self.finding.hop)
        return self.evidence.source if is_source else self.evidence.destination

    @property
    def kube(self) -> Kube:
        """The client of that end's cluster."""
        return self.context.kube[self.side.datacenter]

    @property
    def service(self) -> str:
        """The name of that end's service."""
        route = self.evidence.route
        return (route.source if self.side is self.evidence.source else route.destination).service

    @property
    def pods(self) -> list[Manifest]:
        """The pods at the finding's hop."""
        return list_manifests(self.side.gateway_pods if self.finding.hop in GATEWAY_HOPS else [self.side.pod])

    @property
    def proxy(self) -> Proxy | None:
        """The Envoy at the finding's hop."""
        return self.side.gateway if self.finding.hop in GATEWAY_HOPS else self.side.sidecar


SERVERS_FAILING = control_plane_causes.SERVERS_DOWN | {control_plane_causes.VOLUME_FULL}
SERVERS_APART = SERVERS_FAILING | {"server_ca_differs"}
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


def find_reason(codes: Collection[str], subject: Subject) -> Conclusion | None:
    """Return the first finding with one of these codes."""
    return _choose(each for each in subject.others if each.code in codes)


def find_local_reason(codes: Collection[str], subject: Subject) -> Conclusion | None:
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
    return find_reason(SERVERS_APART, subject) or find_broken_link(subject)


def _choose(findings: Iterable[Finding]) -> Conclusion | None:
    return next(
        (Conclusion(f"this follows from {each.code} in {each.datacenter}", reason=each) for each in findings), None
    )
