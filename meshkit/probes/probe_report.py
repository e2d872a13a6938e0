"""Collect the results of a run or of the agents, and tell whether a target, a path or an agent is at fault.

All renderers take a ``ProbeReport``. One agent alone can't tell a broken path from a broken target, so the status of
a target compares the results of all agents. An agent that starts its probes late is unhealthy, and doesn't count.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Literal

from meshkit.probes.evaluation.connection_layers import Link, links, order
from meshkit.probes.evaluation.expect import REFUSED, Verdict, add_implied, imply_reachable
from meshkit.probes.evaluation.probe_summary import Summary, describe_delays, merge_summaries
from meshkit.probes.evaluation.slo import Budget
from meshkit.probes.outages.outage_records import REQUESTS, Episode, Outage, index_by_series
from meshkit.probes.reasons import INCONCLUSIVE
from meshkit.probes.sample import Series

TargetState = Literal["up", "path down", "target down", "unknown"]


@dataclass(frozen=True)
class TargetStatus:
    """The status of a target according to all agents.

    ``sources`` are the datacenters that can't reach the target.
    """

    destination: str
    service: str
    probe: str
    state: TargetState
    sources: tuple[str, ...] = ()


@dataclass(frozen=True)
class ProbeReport:
    """Results of a probe run or of the agents. ``windows`` contain one summary per series and period.

    ``began`` and ``ended`` are Unix seconds. ``unhealthy`` maps unhealthy agents to the reason, and ``missing`` maps
    datacenters without results to the reason. ``floors`` are minimum possible round-trip times by (source,
    destination).
    """

    federation: str
    began: float
    ended: float
    windows: tuple[Summary, ...]
    verdicts: tuple[Verdict, ...] = ()
    target_statuses: tuple[TargetStatus, ...] = ()
    unhealthy: Mapping[str, str] = field(default_factory=dict)
    missing: Mapping[str, str] = field(default_factory=dict)
    floors: Mapping[tuple[str, str], float] = field(default_factory=dict)
    notes: tuple[str, ...] = ()
    period_s: float = 0.0
    """The time before ``ended`` for which results of a schedule were requested."""
    intervals: Mapping[Series, float] = field(default_factory=dict)
    """Seconds between two probes or CronJobs of each scheduled series."""
    budgets: tuple[Budget, ...] = ()
    outages: tuple[Outage, ...] = ()
    """The outages of a schedule, oldest first."""
    request_windows: tuple[Summary, ...] = ()
    """The counts of real requests, which only error budgets use."""

    def __post_init__(self) -> None:
        # Expectations are added in several steps, and a later one can allow the failures.
        object.__setattr__(self, "verdicts", add_implied(self.verdicts))

    @property
    def title(self) -> str:
        """The name of the probed clusters in headings."""
        return self.federation or "clusters"

    @property
    def noun(self) -> str:
        """The word for a source. ``federation`` is empty for plain clusters."""
        return "datacenter" if self.federation else "cluster"

    @cached_property
    def summaries(self) -> Mapping[Series, Summary]:
        """Summary of each series over all windows, sorted by pair and layer."""
        return dict(sorted(merge_summaries(self.windows).items(), key=lambda item: order(item[0])))

    @cached_property
    def pairs(self) -> Mapping[tuple[str, str], Sequence[Summary]]:
        """Summaries by source and destination."""
        found = defaultdict(list)
        for series, summary in self.summaries.items():
            found[series.source, series.destination].append(summary)
        return found

    @cached_property
    def timelines(self) -> Mapping[Series, Sequence[Summary]]:
        """Windows of each series, oldest first."""
        found = defaultdict(list)
        for window in sorted(self.windows, key=lambda window: window.begin):
            found[window.series].append(window)
        return found

    @cached_property
    def span(self) -> tuple[float, float]:
        """Begin and end of all windows in Unix seconds."""
        ends = [window.begin + window.width_s for window in self.windows]
        return min((window.begin for window in self.windows), default=self.began), max(ends, default=self.ended)

    @cached_property
    def links(self) -> tuple[Link, ...]:
        """The layers of each ordered pair of datacenters."""
        return tuple(links(self.summaries, self.floors))

    @cached_property
    def refused(self) -> frozenset[Series]:
        """Series that are refused as expected, so that their failures don't count as losses."""
        return frozenset(v.summary.series for v in self.verdicts if v.is_met and v.condition == REFUSED)

    @cached_property
    def outages_by_series(self) -> Mapping[Series, Sequence[Outage]]:
        """The outages that have affected each series."""
        return index_by_series(self.outages)

    @cached_property
    def down(self) -> frozenset[Series]:
        """Series of a schedule that are down now. Windows without records can't show that."""
        episodes = (each for outage in self.outages if outage.kind == "down" for each in outage.episodes)
        return frozenset(each.series for each in episodes if each.noticed and not each.ended)

    @cached_property
    def failing_requests(self) -> tuple[Episode, ...]:
        """The critical episodes of real requests that still last. An error budget decides instead, if there is one."""
        episodes = (each for outage in self.outages for each in outage.all_episodes if not each.ended)
        failing = (each for each in episodes if (each.series.probe, each.kind) == (REQUESTS, "down"))
        counted = {(each.series.source, each.series.service) for each in self.budgets if each.series.probe == REQUESTS}
        return tuple(each for each in failing if (each.series.source, each.series.service) not in counted)

    @property
    def silent(self) -> tuple[Series, ...]:
        """Series without expectations that are down now, or whose probes all failed or were all skipped."""
        judged = {verdict.summary.series for verdict in self.verdicts}
        failing = (
            series
            for series, summary in self.summaries.items()
            if summary.is_down or series in self.down or (summary.skipped and not summary.sent)
        )
        return tuple(series for series in failing if series not in judged)

    @cached_property
    def unmet(self) -> tuple[Verdict, ...]:
        """All reasons why the probes didn't succeed, except missing datacenters. All formats show these."""
        silent = (imply_reachable(self.summaries[series]) for series in self.silent)
        return *(verdict for verdict in self.verdicts if not verdict.is_met), *silent

    @cached_property
    def allowed(self) -> frozenset[Series]:
        """Series whose failures are allowed by their expectations."""
        covering = [verdict for verdict in self.verdicts if verdict.covers_failures]
        exceeded = {verdict.summary.series for verdict in covering if not verdict.is_met}
        return frozenset(verdict.summary.series for verdict in covering) - exceeded

    @property
    def succeeded(self) -> bool:
        """Whether the probes succeeded.

        That means that all expectations are met, all datacenters have results, no series is ``silent``, and no real
        requests are failing.
        """
        return not self.unmet and not self.missing and not self.failing_requests


Target = tuple[str, str, str]
"""Destination, service and probe."""


def find_unhealthy_agents(summaries: Iterable[Summary]) -> dict[str, str]:
    """Return the unhealthy agents by source, with the numbers of late and skipped probes."""
    starts: dict[str, list[int]] = {}
    for summary in summaries:
        counted = starts.setdefault(summary.series.source, [0, 0, 0])
        for place, number in enumerate((summary.sent, summary.late, summary.skipped)):
            counted[place] += number
    described = {source: describe_delays(*counted) for source, counted in starts.items()}
    return {source: why for source, why in described.items() if why}


def evaluate_targets(summaries: Iterable[Summary], unhealthy: Collection[str]) -> tuple[TargetStatus, ...]:
    """Return the status of each target according to the healthy agents.

    Failures caused by an agent itself, such as a missing certificate, are ignored.
    """
    seen: dict[Target, dict[str, bool]] = {}
    for summary in summaries:
        series = summary.series
        told = summary.sent - sum(summary.reasons.get(reason, 0) for reason in INCONCLUSIVE)
        if series.source not in unhealthy and told:
            votes = seen.setdefault((series.destination, series.service, series.probe), {})
            votes[series.source] = votes.get(series.source, False) or summary.failed < summary.sent
    return tuple(create_target_status(target, votes) for target, votes in sorted(seen.items()))


def create_target_status(target: Target, votes: Mapping[str, bool]) -> TargetStatus:
    """Return the status of a target, given whether each source reaches it."""
    down = tuple(sorted(source for source, is_up in votes.items() if not is_up))
    state: TargetState
    if not down:
        state = "up"
    elif len(down) < len(votes):
        state = "path down"
    elif len(votes) > 1:
        state = "target down"
    else:
        state = "unknown"
    return TargetStatus(*target, state, down)
