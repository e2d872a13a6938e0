"""Combine the records of ``meshkit deploy`` from all clusters."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from itertools import groupby

from meshkit.deploy import release_status
from meshkit.deploy.outcomes import RUNNING, ReleaseStatus
from meshkit.ui.world import Cluster

UNKNOWN = "unknown"


@dataclass(frozen=True)
class Release:
    """A release with its state in each cluster. ``title`` is NAMESPACE/NAME."""

    title: str
    statuses: tuple[ReleaseStatus, ...]

    @property
    def is_running(self) -> bool:
        """Return whether a rollout is in progress."""
        return any(each.state == RUNNING for each in self.statuses)

    @property
    def faulty(self) -> list[ReleaseStatus]:
        """Return the states that need attention."""
        return [each for each in self.statuses if not each.healthy and each.state != UNKNOWN]


def find_releases(clusters: Mapping[str, Cluster], now: float) -> tuple[Release, ...]:
    """Return all releases, running rollouts and problems first. Outdated data keeps only its version."""
    outdated = {name for name, cluster in clusters.items() if cluster.releases.is_outdated(now)}
    sightings = {name: cluster.releases.value or () for name, cluster in clusters.items()}
    statuses = [
        replace(each, state=UNKNOWN, detail="no current data") if each.cluster in outdated else each
        for each in release_status.summarize(sightings)
    ]
    found = [Release(title, tuple(group)) for title, group in groupby(statuses, lambda s: f"{s.namespace}/{s.name}")]
    return tuple(sorted(found, key=lambda release: (not release.is_running, not release.faulty)))
