"""Define the data that checks evaluate."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property

from meshkit.base import denials
from meshkit.base.errors import MeshkitError
from meshkit.deploy.release_outcomes import ReleaseStatus
from meshkit.diagnosis.health.path_results import AgentResults, find_ongoing
from meshkit.diagnosis.trace.exposed.exposed_findings import ExposureSummary
from meshkit.mesh.checks.access_checks import TestedState
from meshkit.probes.nodes.node_report import NodeReport
from meshkit.probes.outages.outage_records import Outage


@dataclass(frozen=True)
class Unreadable:
    """Why a cluster's data could not be read. ``since`` is in Unix seconds, or 0 if it is unknown."""

    text: str
    hint: str = ""
    since: float = 0.0

    @classmethod
    def from_error(cls, error: MeshkitError) -> Unreadable:
        """Return the reason for an error."""
        return cls(error.text, error.hint)


@dataclass(frozen=True)
class Observation(TestedState):
    """The state of the datacenters, and everything else that checks need. Plain clusters have no ``federation``."""

    exposed: ExposureSummary = field(default_factory=ExposureSummary)
    schedules: Mapping[str, AgentResults | Unreadable] = field(default_factory=dict)
    node_schedules: Mapping[str, NodeReport | Unreadable] = field(default_factory=dict)
    """The last results of the clusters that have scheduled probes, and of those that also probe from nodes."""
    releases: Sequence[ReleaseStatus] = ()
    selection: str = ""
    """The options that select plain clusters in commands."""

    @cached_property
    def outages(self) -> Sequence[Outage]:
        """The ongoing outages that the agents have recorded."""
        return find_ongoing(each for each in self.schedules.values() if isinstance(each, AgentResults))

    def require_permissions(self) -> None:
        """Raise ForbiddenError if a missing permission hides data that can change the verdict."""
        denials.require_none(
            (f"the state of {dc.name}", dc.error.removeprefix(f"{dc.context}: ")) for dc in self.datacenters
        )
        denials.require_none((f"the servers' logs in {dc.name}", dc.volumes_error) for dc in self.datacenters)
        denials.require_none(self.exposed.unavailable.items())
        denials.require_none((f"the exports of {name}", error) for name, error in self.exposed.exports.errors.items())
        for name, results in (*self.schedules.items(), *self.node_schedules.items()):
            if isinstance(results, Unreadable):
                denials.require_none([(f"the scheduled probes of {name}", results.text)])
