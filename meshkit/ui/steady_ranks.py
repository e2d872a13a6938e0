"""Keep the ranks of flows steady, so that the rows of the page don't move with each measurement."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from meshkit.report.traffic_order import Key, Rank, rank_flows
from meshkit.services.expose.flows import Flow

FACTOR = 2.0
"""The factor by which a flow's traffic must change before its row moves."""

HOLD_S = 60.0
"""Seconds for which a row keeps a rank that its flow no longer reaches."""


@dataclass(frozen=True)
class SteadyRanks:
    """The rank of each flow, and the time at which the flow last reached it."""

    ranks: Mapping[Key, Rank] = field(default_factory=dict)
    reached_at: Mapping[Key, float] = field(default_factory=dict)

    def update(self, flows: Sequence[Flow], now: float) -> SteadyRanks:
        """Return the ranks after a measurement. A flow rises at once, and falls only after ``HOLD_S``."""
        reached_at = {key: at for key, at in self.reached_at.items() if now - at < HOLD_S}
        ranks = {key: self.ranks[key] for key in reached_at}
        for key, measured in rank_flows(flows).items():
            if key not in ranks or _is_far_above(measured, ranks[key]):
                ranks[key] = measured
            if not _is_far_above(ranks[key], measured):
                reached_at[key] = now
        return SteadyRanks(ranks, reached_at)


def _is_far_above(one: Rank, other: Rank) -> bool:
    if one.group != other.group:
        return one.group < other.group
    return one.traffic > FACTOR * other.traffic
