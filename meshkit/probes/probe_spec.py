"""Define probes as users configure them. Addresses and certificates are added later."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from meshkit.probes.evaluation.connection_layers import LAYERS
from meshkit.probes.outages.outage_settings import Webhook
from meshkit.probes.probe import DEFAULT_INTERVAL_S, DEFAULT_TIMEOUT_S, Probe, ProbeTarget, create_target, parse_labels
from meshkit.probes.sample import Series
from meshkit.probes.secret_references import SecretReference
from meshkit.probes.target_json import find_references

LAYER_PROBES = "layers"
SERVICE = "service"
LOCAL = "local"
"""Source name for the machine that runs meshkit."""

OPTIONAL_KEYS = ("by", "retries", "labels")
"""Keys of an entry that its JSON contains only if they are set."""

CRON_JOB_FROM_S = 300.0
"""Minimum interval in seconds of probes in a CronJob.

The CronJob's pods take seconds to start, so the agent runs more frequent probes.
"""

CRON_INTERVALS_S = (
    *(60.0 * minutes for minutes in (5, 6, 10, 12, 15, 20, 30)),
    *(3600.0 * hours for hours in (1, 2, 3, 4, 6, 8, 12, 24)),
)
"""Possible intervals of CronJobs in seconds.

All divide an hour or a day, because crontab can't express other intervals of up to a day.
"""


@dataclass(frozen=True)
class ProbeSpec:
    """An entry of probes.yaml or the arguments of a command.

    ``kind`` is ``layers``, ``service`` or a mechanism, whose settings are in ``target``. For ``service``, the target is
    ``target["service"]`` in the mesh. The probe uses its own identity or that of the service ``target["as"]``. Empty
    ``sources`` or ``destinations`` mean all datacenters.
    """

    name: str
    kind: str = LAYER_PROBES
    sources: tuple[str, ...] = ()
    destinations: tuple[str, ...] = ()
    layers: tuple[str, ...] = tuple(LAYERS)
    target: Mapping[str, Any] = field(default_factory=dict)
    every_s: float = DEFAULT_INTERVAL_S
    timeout_s: float = DEFAULT_TIMEOUT_S
    expect: tuple[str, ...] = ()
    """Expectations in the syntax of ``expect``."""
    by: str = ""
    """``node`` or ``zone`` if the entry runs from every node, with results for each node or zone."""
    retries: int = 0
    labels: Mapping[str, str] = field(default_factory=dict)

    def create_target(self) -> ProbeTarget:
        """Return the target of an entry whose kind is a mechanism."""
        return create_target(self.kind, self.target)

    def find_references(self) -> dict[tuple[str, ...], SecretReference]:
        """Return the references to secrets by their keys within the target."""
        return {} if self.kind in (LAYER_PROBES, SERVICE) else dict(find_references(self.create_target()))

    def is_for(self, cluster: str) -> bool:
        """Return whether the entry runs in a cluster."""
        return not self.sources or cluster in self.sources

    def is_for_nodes(self, cluster: str) -> bool:
        """Return whether the entry runs from the nodes of a cluster."""
        return bool(self.by) and self.is_for(cluster)

    def get_series(self, source: str) -> Series:
        """Return the series of an entry whose kind is a mechanism."""
        return Series(
            source=source,
            destination=self.destinations[0] if self.destinations else self.name,
            service=self.name,
            probe=self.kind,
        )

    def create_probe(self, series: Series, target: ProbeTarget) -> Probe:
        """Return one of this entry's probes. Its ID starts with the entry's name and a slash."""
        name = f"{self.name}/{series.source}/{series.destination}/{series.service}/{series.probe}"
        return Probe(
            id=name,
            series=series,
            target=target,
            interval_s=self.every_s,
            timeout_s=self.timeout_s,
            expect=self.expect,
            retries=self.retries,
            labels=parse_labels(self.labels),
        )


@dataclass(frozen=True)
class ScheduleSpec:
    """The content of probes.yaml. ``nearby`` is None if meshkit chooses the namespaces whose changes agents record."""

    entries: Sequence[ProbeSpec]
    webhook: Webhook | None = None
    nearby: Sequence[str] | None = None

    def has_source(self, cluster: str) -> bool:
        """Return whether an entry runs in a cluster."""
        return any(each.is_for(cluster) for each in self.entries)
