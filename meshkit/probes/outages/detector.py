"""Turn a sequence of good and bad probes into episodes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

from meshkit.probes.outages.records import Episode, Kind

CALM_S = 30.0
"""A problem that returns within this time continues its episode."""
MAX_SILENCE_S = 600.0
"""An episode is cut off if no probe follows for this long, and a streak ends after this time without a bad probe."""


class Observation(NamedTuple):
    """The result of one probe. Times are Unix seconds, and ``latency_s`` is 0 if the probe failed."""

    began: float
    ended: float
    reason: str
    detail: str = ""
    latency_s: float = 0.0
    is_resent: bool = False
    is_from_kernel: bool = False


@dataclass(frozen=True)
class Rule:
    """A streak counts after ``probes`` bad probes over ``span_s``. More than ``gap`` good ones in a row end it."""

    kind: Kind
    probes: float
    span_s: float = 0.0
    gap: int = 0


@dataclass(slots=True)
class Streak:
    """Bad probes close to each other. ``bad`` and ``sent`` count the probes that no episode contains yet."""

    began: float
    last: float
    bad: int = 0
    sent: int = 0
    good: int = 0
    """The good probes since the last bad one. The first of them ended at ``ended``."""
    ended: float = 0.0
    is_confirmed: bool = False
    reasons: Counter[str] = field(default_factory=Counter)
    details: dict[str, str] = field(default_factory=dict)


class Detector:
    """Finds the episodes of one kind in one series. ``create`` returns a new episode with a kind and a start."""

    def __init__(self, rule: Rule, create: Callable[[Kind, float], Episode]) -> None:
        self.rule = rule
        self._create = create
        self.streak: Streak | None = None
        self.episode: Episode | None = None

    @property
    def is_active(self) -> bool:
        """Whether the latest probes belong to an episode."""
        return self.streak is not None and self.streak.is_confirmed

    def resume(self, episode: Episode) -> None:
        """Continue an episode of an earlier process or schedule."""
        self.episode = episode
        if not episode.ended:
            self.streak = Streak(max(episode.began, episode.last - episode.longest_s), episode.last, is_confirmed=True)
            self.streak.reasons[episode.reason] = episode.bad
            self.streak.details[episode.reason] = episode.detail

    def add(self, probe: Observation, *, is_bad: bool) -> None:
        """Add the probe that began next."""
        if self.streak and probe.began - self.streak.last > MAX_SILENCE_S:
            self._end_streak(self.streak)
        if self.episode and not self.streak and probe.began - self.episode.until > CALM_S:
            self.close()
        if is_bad:
            self._add_bad(probe)
        elif self.streak:
            self._add_good(self.streak, probe)

    def confirm(self) -> None:
        """Add the current streak to the open episode, or to a new one."""
        streak = self.streak
        if streak is None:
            return
        if self.episode is None:
            self.episode = self._create(self.rule.kind, streak.began)
        elif not streak.is_confirmed:
            self.episode.streaks += 1
        episode = self.episode
        episode.last = max(streak.last, episode.began)
        episode.ended = 0.0
        episode.bad += streak.bad
        episode.sent += streak.sent
        if streak.last - streak.began >= episode.longest_s:
            episode.longest_s = streak.last - streak.began
            episode.reason = streak.reasons.most_common(1)[0][0]
            episode.detail = streak.details[episode.reason]
        streak.is_confirmed = True
        streak.bad = 0
        streak.sent = 0

    def close(self) -> None:
        """Close the episode. If it still lasts, it counts as cut off."""
        if self.episode:
            self.episode.cut_off()
        self.episode = None
        self.streak = None

    def _add_bad(self, probe: Observation) -> None:
        if self.streak is None:
            self.streak = Streak(began=probe.began, last=probe.began)
        streak = self.streak
        streak.last = probe.began
        streak.bad += 1
        streak.sent += streak.good + 1
        streak.good = 0
        streak.ended = 0.0
        streak.reasons[probe.reason] += 1
        streak.details[probe.reason] = probe.detail
        if streak.is_confirmed or (streak.bad >= self.rule.probes and streak.last - streak.began >= self.rule.span_s):
            self.confirm()

    def _add_good(self, streak: Streak, probe: Observation) -> None:
        if not streak.good:
            streak.ended = probe.ended
            if self.episode and streak.is_confirmed:  # the agent may have been down in between
                self.episode.precision_s = max(self.episode.precision_s, round(probe.began - streak.last, 1))
        streak.good += 1
        if streak.good > self.rule.gap:
            self._end_streak(streak)

    def _end_streak(self, streak: Streak) -> None:
        if self.episode and streak.is_confirmed and streak.ended:
            self.episode.ended = max(streak.ended, self.episode.last)  # the clock can be set back
        self.streak = None
