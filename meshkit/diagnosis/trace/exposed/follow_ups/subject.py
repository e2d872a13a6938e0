"""Define what the follow-ups of one finding examine."""

from __future__ import annotations

from dataclasses import dataclass

from meshkit.base.kubernetes import Manifest, get_name
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.diagnosis.trace.common.evidence import list_manifests
from meshkit.diagnosis.trace.engine.cause import AT_DESTINATION, Finding
from meshkit.diagnosis.trace.exposed.evidence import ExposedEvidence, Proxies
from meshkit.mesh.federation.context import Context


@dataclass(frozen=True)
class Subject:
    """A finding with the parts of the path that it concerns."""

    context: Context
    evidence: ExposedEvidence
    finding: Finding

    @property
    def side(self) -> Proxies:
        """The proxies at the finding's end of the path."""
        return self.evidence.destination if self.finding.hop in AT_DESTINATION else self.evidence.source

    @property
    def kube(self) -> Kube:
        """The client of that end's cluster."""
        return self.context.kube[self.side.place.datacenter]

    @property
    def proxies(self) -> list[Manifest]:
        """The pods of these proxies."""
        return list_manifests(self.side.pods)

    @property
    def pods(self) -> list[Manifest]:
        """The pods at the finding's hop. Of the application's pods, these are the affected ones if they are known."""
        if self.finding.hop != "service":
            return self.proxies
        application = self.evidence.application
        named = [pod for pod in application.pods if f" {get_name(pod)} " in self.finding.fix]
        return named or application.find_pods(self.evidence.affected) or list(application.pods)
