"""Rank the flows of exposed Services: broken ones first, then busy ones, and idle ones last."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import IntEnum
from typing import NamedTuple

from meshkit.base.model.thresholds import MAX_LOSS
from meshkit.services.expose.flows import Flow
from meshkit.services.expose.pod.names import DRAINED, READY

REQUEST_BYTES = 1000
"""The bytes that each request or connection adds to a flow's traffic, so that many tiny requests count as busy."""

Key = tuple[str, int, str, str]
"""The result of ``Flow.key``."""


class Group(IntEnum):
    """The groups of flows in their order."""

    NOT_READY = 0
    FAILING = 1
    BUSY = 2
    IDLE = 3


class Rank(NamedTuple):
    """A flow's group, and its traffic in bytes per second."""

    group: Group
    traffic: float


def rank_flows(flows: Sequence[Flow]) -> dict[Key, Rank]:
    """Return the rank of each flow. A drained cluster counts as a fault only if the callers have no ready one."""
    served = {flow.key[:3] for flow in flows if flow.state == READY}
    return {flow.key: Rank(_choose_group(flow, is_served=flow.key[:3] in served), _weigh(flow)) for flow in flows}


def sort_flows(flows: Sequence[Flow], ranks: Mapping[Key, Rank]) -> list[Flow]:
    """Return the flows by group, then with the most traffic first, and then by name."""
    return sorted(flows, key=lambda flow: (ranks[flow.key].group, -ranks[flow.key].traffic, flow.key))


def is_failing(flow: Flow) -> bool:
    """Return whether over 1% of the requests failed or were abandoned. Errors without a new request count as 100%."""
    return (flow.window.lost_share or 0) > MAX_LOSS


def _choose_group(flow: Flow, *, is_served: bool) -> Group:
    if flow.state != READY and not (flow.state == DRAINED and is_served):
        return Group.NOT_READY
    if is_failing(flow):
        return Group.FAILING
    return Group.BUSY if any(flow.window.numbers.values()) else Group.IDLE


def _weigh(flow: Flow) -> float:
    transferred = (flow.sent_bytes_per_second or 0) + (flow.received_bytes_per_second or 0)
    return transferred + REQUEST_BYTES * (flow.requests_per_second or 0)
