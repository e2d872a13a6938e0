"""Tell the failures that a lossy link causes by chance from those of another fault during the loss.

Probes fail in a row from time to time on any lossy link. How many depends on the layer, because higher layers need
more packets, and on the loss, if trains of packets have measured it.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

from meshkit.base.model.thresholds import HEAVY_LOSS
from meshkit.probes.evaluation.connection_layers import GATEWAY, LAYERS, MESH, NETWORK, RPC
from meshkit.probes.outages.episode_detection import CALM_S
from meshkit.probes.outages.outage_records import Episode, get_share

# Any loss explains up to five failed probes in a row. A light one explains three on the higher layers.
CHANCE_INTERVALS = 4.5
LIGHT_INTERVALS = 2.5
CUT_PROBES = 3
"""A light loss doesn't explain this many failed probes of the network."""
REJECTED = ("refused", "prohibited")
"""The reasons that no lost packet causes."""

Loss = Sequence[Episode]
"""The episodes of one period of loss."""


def separate_chance(failures: Sequence[tuple[Episode, Sequence[Loss]]]) -> tuple[list[Episode], list[Episode]]:
    """Return the real failures and those by chance. Each failure comes with the periods of loss around it."""
    during_loss = [each for each, around in failures if around]
    cuts = [each for each, around in failures if any(_is_cut(each, during_loss, loss) for loss in around)]
    real: list[Episode] = []
    by_chance: list[Episode] = []
    for each, around in failures:
        is_chance = any(_is_chance(each, loss) for loss in around) and not any(_overlap(each, cut) for cut in cuts)
        (by_chance if is_chance else real).append(each)
    return real, by_chance


def _is_chance(failure: Episode, loss: Loss) -> bool:
    is_lossy = any(each.series.probe in (NETWORK, GATEWAY) or each.series == failure.series for each in loss)
    return is_lossy and not failure.is_of_packets and failure.longest_s < _get_limit_s(failure, loss)


def _get_limit_s(failure: Episode, loss: Loss) -> float:
    """Return the time for which a loss can make a series fail."""
    limit_s = math.inf if failure.series.probe in (GATEWAY, RPC, MESH) else CHANCE_INTERVALS * failure.precision_s
    counts = _list_counts(loss)
    if not counts:
        duration_s = max(each.until for each in loss) - min(each.began for each in loss)
        return min(limit_s, CALM_S, duration_s / 2)
    if failure.reason in REJECTED:
        return 0.0
    if get_share(counts) >= HEAVY_LOSS:
        return limit_s
    return min(limit_s, max(CALM_S, LIGHT_INTERVALS * failure.precision_s))


def _is_cut(failure: Episode, others: Sequence[Episode], loss: Loss) -> bool:
    """Return whether the network has failed so thoroughly that the measured loss can't be the reason."""
    counts = _list_counts(loss)
    if failure.series.probe != NETWORK or not counts:
        return False
    if not _is_chance(failure, loss):
        return True
    own = (each for each in others if each.series.source == failure.series.source and _overlap(each, failure))
    is_total = failure.bad >= CUT_PROBES or {each.series.probe for each in own} >= LAYERS.keys()
    return is_total and get_share(counts) < HEAVY_LOSS


def _list_counts(loss: Loss) -> list[Episode]:
    return [each for each in loss if each.is_of_packets]


def _overlap(one: Episode, other: Episode) -> bool:
    """Return whether two episodes were on the same link at the same time, as far as their probes can show that."""
    links = {frozenset((each.series.source, each.series.destination)) for each in (one, other)}
    return len(links) == 1 and max(one.began, other.began) - min(one.until, other.until) <= one.precision_s
