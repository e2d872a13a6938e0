"""Store the latest data from all clusters, with the age of each part.

The watchers' threads write to a ``World``, and requests read snapshots of it, so no request waits for a cluster.
Each change increments a version, for which requests can wait. A part that can't be read keeps its last value and
gets an error, so that the page can mark old data. Of the last day's results, only a chart is kept.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Generic, TypeVar

from meshkit.base import denials
from meshkit.base.errors import ForbiddenError, MeshkitError
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.base.model.federation_state import DatacenterState
from meshkit.deploy.release_records import Sighting
from meshkit.diagnosis.health.path_results import AgentResults
from meshkit.diagnosis.trace.exposed.exposed_findings import ExposureSummary
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.nodes.node_report import NodeReport
from meshkit.probes.outages.outage_records import Outage, Records
from meshkit.probes.sample import Series
from meshkit.report.html.latency_charts import draw_spark
from meshkit.report.html.markup import Markup
from meshkit.ui.cluster_readers import ClusterTraffic

DAY_S = 86_400.0
CHART_POINTS = 24

T = TypeVar("T")
FRESH_INTERVALS = 3
"""Values that are older than this many intervals are outdated."""


@dataclass(frozen=True)
class History:
    """The results of a path on one layer in the last day, as a chart."""

    chart: Markup | None = None

    @classmethod
    def create(cls, windows: Sequence[Summary], outages: Sequence[Outage] = ()) -> History:
        """Create a history from the windows and the outages of one series."""
        end = windows[-1].begin + windows[-1].width_s
        return cls(draw_spark(windows, (end - DAY_S, end), CHART_POINTS, outages))


@dataclass(frozen=True)
class Part(Generic[T]):
    """A value with the time when it was read, and the error of the last attempt. Times are Unix seconds."""

    value: T | None = None
    at: float = 0.0
    error: str = ""
    hint: str = ""
    interval_s: float = 60.0
    failed_since: float = 0.0
    is_forbidden: bool = False

    def is_outdated(self, now: float) -> bool:
        """Return whether the value is too old to show the current state."""
        return now - self.at > FRESH_INTERVALS * self.interval_s

    def is_current(self, now: float) -> bool:
        """Return whether the last attempt has read a value that is not outdated."""
        return self.value is not None and not self.error and not self.is_outdated(now)


@dataclass(frozen=True)
class Cluster:
    """The latest data from a datacenter."""

    datacenter: Datacenter
    region: str = ""
    results: Part[AgentResults] = Part()
    state: Part[DatacenterState] = Part()
    history: Part[Mapping[str, History]] = Part()
    """The results of the last day by destination."""
    targets: Part[Mapping[Series, History]] = Part()
    """The results of the last day for the probes that the user has named."""
    outages: Part[Records] = Part()
    drift: Part[tuple[str, ...]] = Part()
    is_comparing: bool = False
    """Whether the drift is being read."""
    traffic: Part[ClusterTraffic] = Part()
    releases: Part[Sequence[Sighting]] = Part()
    nodes: Part[NodeReport] = Part()
    """The zones and nodes, with the results of their agents if the schedule has any."""

    @property
    def name(self) -> str:
        """Return the datacenter's name."""
        return self.datacenter.name

    @property
    def records(self) -> Records:
        """Return the records of the last day's outages, with the newer ones that came with the results."""
        recent = self.results.value.records if self.results.value else Records()
        return Records.join([self.outages.value or Records(), recent])


class World:
    """The latest data from all clusters. Threads replace single parts, and requests can wait for changes.

    For plain clusters, ``federation`` has no name, and ``selection`` contains the options that select them in commands.
    """

    def __init__(self, federation: Federation, now: Callable[[], float] = time.time, *, selection: str = "") -> None:
        self.federation = federation
        self.now = now
        self.selection = selection
        self.exposed: Part[ExposureSummary] = Part()
        """The issues of the exposures. They belong to no single cluster, because a path has two ends."""
        self.version = 0
        self.asked_at = now()
        self._clusters = {dc.name: Cluster(dc) for dc in federation.datacenters}
        self._changed = threading.Condition()

    @property
    def clusters(self) -> Mapping[str, Cluster]:
        """Return a snapshot of all clusters by name."""
        with self._changed:
            return dict(self._clusters)

    def read(self, name: str, part: str, interval_s: float, work: Callable[[], Any]) -> bool:
        """Read a part of a cluster's data, and store the part or the error. Return whether reading succeeded."""
        found = self._refresh(getattr(self.clusters[name], part), interval_s, work)
        self.update(name, **{part: found})
        return not found.error

    def read_exposures(self, interval_s: float, work: Callable[[], ExposureSummary]) -> bool:
        """Read the issues of the exposures like ``read``."""
        self.exposed = self._refresh(self.exposed, interval_s, work)
        self.touch()
        return not self.exposed.error

    def update(self, name: str, **changes: Any) -> None:
        """Replace parts of a cluster, and wake up all requests that wait."""
        with self._changed:
            self._clusters[name] = replace(self._clusters[name], **changes)
        self.touch()

    def touch(self) -> None:
        """Wake up all requests that wait."""
        with self._changed:
            self.version += 1
            self._changed.notify_all()

    def wait(self, version: int, timeout_s: float) -> int:
        """Wait until the version differs from ``version``, or until the timeout. Return the current version."""
        with self._changed:
            self._changed.wait_for(lambda: self.version != version, timeout_s)
            return self.version

    def _refresh(self, held: Part[T], interval_s: float, work: Callable[[], T]) -> Part[T]:
        try:
            return Part(work(), self.now(), interval_s=interval_s)
        except MeshkitError as error:
            return replace(
                held,
                error=error.text,
                hint=denials.choose_hint(error) if denials.is_denial(error) else error.hint,
                interval_s=interval_s,
                failed_since=held.failed_since or self.now(),
                is_forbidden=isinstance(error, ForbiddenError),
            )
