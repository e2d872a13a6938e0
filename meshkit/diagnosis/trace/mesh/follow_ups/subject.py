"""Define what the follow-ups of one finding examine."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from meshkit.base.kubernetes import Manifest
from meshkit.base.model.problems import Hop
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.diagnosis.trace.common.evidence import list_manifests
from meshkit.diagnosis.trace.common.pod_reader import list_pods
from meshkit.diagnosis.trace.engine.cause import Finding
from meshkit.diagnosis.trace.engine.hops import GATEWAY_HOPS
from meshkit.diagnosis.trace.mesh.evidence import Evidence, PathEnd
from meshkit.diagnosis.trace.mesh.findings import is_at_source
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
