"""Decide from counts of packets whether a link loses too many, and find the episodes in which it does.

Probes are too rare to show a loss of 1% within minutes. So an agent also sends trains of packets over the connections
of its network probes, and gets a ``PacketCount`` for each train.

``LossScore`` is a sequential test (Page's CUSUM) between a healthy and a lossy link. Lost packets raise the score, and
delivered ones lower it. A link becomes lossy at the highest score, and stays so until the score is 0 again.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import NamedTuple

from meshkit.base.model.thresholds import HEALTHY_LOSS, MAX_LOSS
from meshkit.probes.outages.outage_records import Episode, Kind
from meshkit.probes.reasons import OK

TRAIN_PAUSE_S = 9.0
"""The shortest time between the starts of two trains on one path."""

# The logarithms of the likelihood ratio for a lost and for a delivered packet.
LOST_SCORE = math.log(MAX_LOSS / HEALTHY_LOSS)
DELIVERED_SCORE = math.log((1 - MAX_LOSS) / (1 - HEALTHY_LOSS))

MAX_SCORE = 10.0
MAX_STEP = MAX_SCORE / 2
"""The most that one train adds, so that a moment of congestion is no outage."""


class PacketCount(NamedTuple):
    """The result of one train. ``passes_large`` is None if the train had no packet of the full size."""

    began: float
    sent: int
    lost: int
    passes_large: bool | None = None


class LossScore:
    """The evidence that a link is lossy, from 0 to ``MAX_SCORE``."""

    def __init__(self, value: float = 0.0) -> None:
        self.value = value

    def add(self, count: PacketCount) -> bool:
        """Add a train, and return whether it suggests a lossy link."""
        step = count.lost * LOST_SCORE + (count.sent - count.lost) * DELIVERED_SCORE
        self.value = min(max(self.value + min(step, MAX_STEP), 0.0), MAX_SCORE)
        return step > 0


class LossTracker:
    """Follows the trains of one path. ``create`` returns a new episode with a kind and a start."""

    def __init__(self, create: Callable[[Kind, float], Episode]) -> None:
        self._create = create
        self._score = LossScore()
        self._pending: list[PacketCount] = []
        """The trains with a score above 0 that no episode contains yet."""
        self.episode: Episode | None = None

    @property
    def is_suspect(self) -> bool:
        """Whether the link is lossy, or one more train can show that it is."""
        return self.episode is not None or self._score.value >= MAX_STEP

    def resume(self, episode: Episode) -> None:
        """Continue an episode of an earlier process or schedule."""
        self.episode = episode
        self._score = LossScore(MAX_SCORE)

    def add(self, count: PacketCount, *, is_allowed: bool) -> bool:
        """Add the next train, and return whether it has ended an episode. Allowed loss starts none."""
        is_bad = self._score.add(count)
        self._pending.append(count)
        if not self._score.value:
            return self._end()
        if is_allowed:
            self._cut_off()
        elif self._score.value == MAX_SCORE or (is_bad and self.episode):
            self._confirm()
        return False

    def close(self) -> None:
        """Close the episode as cut off, and forget the evidence."""
        self._cut_off()
        self._score = LossScore()

    def _cut_off(self) -> None:
        if self.episode:
            self.episode.cut_off()
        self.episode = None
        self._pending.clear()

    def _confirm(self) -> None:
        self.episode = episode = self.episode or self._create("loss", self._pending[0].began)
        episode.reason = OK
        episode.last = max(self._pending[-1].began, episode.began)
        episode.longest_s = episode.last - episode.began
        episode.sent += sum(each.sent for each in self._pending)
        episode.bad += sum(each.lost for each in self._pending)
        self._pending.clear()

    def _end(self) -> bool:
        episode = self.episode
        if episode:
            episode.ended = max(self._pending[0].began, episode.last)  # the clock can be set back
        self.close()
        return episode is not None
