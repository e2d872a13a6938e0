"""Compare results from all agents to tell whether a target, a path or an agent is at fault."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from meshkit.probes.evaluation.summary import Summary, describe_delays
from meshkit.probes.probe_report import TargetState, TargetStatus
from meshkit.probes.reasons import INCONCLUSIVE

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


def evaluate(summaries: Iterable[Summary], unhealthy: Collection[str]) -> tuple[TargetStatus, ...]:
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
    return tuple(create_status(target, votes) for target, votes in sorted(seen.items()))


def create_status(target: Target, votes: Mapping[str, bool]) -> TargetStatus:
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
