"""Find episodes in the results of a series: periods in which its probes failed, lost packets or were slow.

A ``SeriesTracker`` decides for each probe which of these applies, and passes it to one ``Detector`` for each kind.
The detector turns a streak of bad probes into an episode, once the streak is long enough for its rule. The
expectations of a series tell which results are no outage, such as refusals.

CronJobs and times without records have only summaries of many probes. A ``WindowTracker`` finds episodes in these.
"""

from __future__ import annotations

import heapq
import math
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from meshkit.base.model import thresholds
from meshkit.base.model.thresholds import MAX_LOSS, MIN_LOST
from meshkit.probes.evaluation import expect, slo
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.outages.outage_records import Episode, Kind
from meshkit.probes.reasons import INCONCLUSIVE, OK, REFUSALS
from meshkit.probes.sample import Series

if TYPE_CHECKING:
    from meshkit.probes.probe import Probe

CALM_S = 30.0
"""A problem that returns within this time continues its episode."""
MAX_SILENCE_S = 600.0
"""An episode is cut off if no probe follows for this long, and a streak ends after this time without a bad probe."""


class Observation(NamedTuple):
    """The result of one probe. Times are Unix seconds, and ``latency_s`` is 0 if it is unknown."""

    began: float
    ended: float
    reason: str
    detail: str = ""
    latency_s: float = 0.0
    is_resent: bool = False
    is_from_kernel: bool = False


@dataclass(frozen=True)
class Rule:
    """A streak counts after ``probes`` bad probes over ``span_s``. More than ``gap`` good ones in a row end it.

    Once it counts, the good ones must also exceed ``spacings`` times the mean distance of its bad ones.
    """

    kind: Kind
    probes: float
    span_s: float = 0.0
    gap: int = 0
    spacings: int = 0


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

    def end_early(self) -> None:
        """End the streak if its latest probe was good, because its cause is known to be over."""
        if self.streak and self.streak.good:
            self._end_streak(self.streak)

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
        spacing = self.episode.sent / max(1, self.episode.bad) if self.episode and streak.is_confirmed else 0
        if streak.good > max(self.rule.gap, self.rule.spacings * spacing):
            self._end_streak(streak)

    def _end_streak(self, streak: Streak) -> None:
        if self.episode and streak.is_confirmed and streak.ended:
            self.episode.ended = max(streak.ended, self.episode.last)  # the clock can be set back
        self.streak = None


CHANCE = 1e-4


@dataclass(frozen=True)
class Tolerance:
    """Whether probes should be refused, and the share of probes that may fail."""

    expects_refusal: bool = False
    loss: float = 0.0

    @classmethod
    def parse(cls, texts: Iterable[str]) -> Tolerance:
        """Return the tolerance for these expectations."""
        conditions = [condition for text in texts for condition in expect.parse(text)]
        limits = [1.0 if each.accepts(1.0) else each.limit for each in conditions if each.subject == expect.LOSS]
        limits += [0.0 for each in conditions if each.subject == expect.REACHABLE]
        return cls(any(each.subject == expect.REFUSED for each in conditions), min(limits, default=0.0))

    @property
    def allows_loss(self) -> bool:
        """Whether the expectation decides how much loss is too much."""
        return self.loss > MAX_LOSS

    @property
    def unlikely_streak(self) -> float:
        """The number of consecutive failures that the allowed loss doesn't explain."""
        if self.loss >= 1:
            return math.inf
        return math.log(CHANCE) / math.log(self.loss) if self.allows_loss else 0

    def is_failure(self, reason: str) -> bool:
        """Return whether a result is unexpected. The agent's own faults say nothing about the target."""
        is_expected = reason in REFUSALS if self.expects_refusal else reason == OK
        return not is_expected and reason not in INCONCLUSIVE


# With 0.1% of loss in each direction and a probe each second, chance meets these rules about once in three months.
DOWN = Rule("down", probes=2, span_s=1.5)
LOSS = Rule("loss", probes=thresholds.OUTAGE_LOST, gap=thresholds.OUTAGE_GAP, spacings=thresholds.END_SPACINGS)
SLOW = Rule("slow", probes=3, span_s=9.5, gap=1)

CLOCK_STEP_S = 120.0
"""A probe that began this long before the previous one shows that the clock was set back."""
NEW_USUAL_S = 3600.0
"""A latency that stays high for this long becomes the usual one."""

FIRST_PROBES = 5
AVERAGED_PROBES = 60


class UsualLatency:
    """The moving average of a series' latency, and its mean deviation."""

    def __init__(self, mean_s: float = 0.0) -> None:
        self.mean_s = mean_s
        self._deviation_s = 0.0
        self._count = AVERAGED_PROBES if mean_s else 0

    def get_limit_s(self, probe: Observation) -> float:
        """Return the latency above which a probe is slow."""
        if self._count < FIRST_PROBES:
            return math.inf
        margin_s = thresholds.KERNEL_MARGIN_S if probe.is_from_kernel else thresholds.PROCESS_MARGIN_S
        return thresholds.get_slow_limit_s(self.mean_s, max(thresholds.SLOW_DEVIATIONS * self._deviation_s, margin_s))

    def add(self, latency_s: float) -> None:
        """Add a probe's latency."""
        self._count = min(self._count + 1, AVERAGED_PROBES)
        self.mean_s += (latency_s - self.mean_s) / self._count
        self._deviation_s += (abs(latency_s - self.mean_s) - self._deviation_s) / self._count


class SeriesTracker:
    """Follows the probes of one series. ``unusable`` is the first of the latest probes that the agent couldn't send."""

    def __init__(self, probes: Sequence[Probe], create: Callable[[Kind, float], Episode]) -> None:
        self.tolerance = Tolerance.parse(text for probe in probes for text in probe.expect)
        self.down = Detector(replace(DOWN, probes=max(DOWN.probes, self.tolerance.unlikely_streak)), create)
        self.loss = Detector(LOSS, create)
        self._slow = Detector(SLOW, create)
        self._usual = UsualLatency()
        self._overtakers = sum(int(probe.longest_s / probe.interval_s) for probe in probes) + len(probes) - 1
        self._measured_at = 0.0
        self._waiting: list[Observation] = []
        self._undecided: list[Observation] = []
        self.unusable: Observation | None = None

    def resume(self, episode: Episode) -> None:
        """Continue an episode of an earlier process or schedule."""
        for detector in (self.down, self.loss, self._slow):
            if detector.rule.kind == episode.kind:
                detector.resume(episode)
        self._measured_at = max(self._measured_at, episode.until)
        if episode.usual_s:
            self._usual = UsualLatency(episode.usual_s)

    def add(self, probe: Observation) -> None:
        """Add a finished probe. It counts as soon as no earlier probe can still be running."""
        if probe.reason in INCONCLUSIVE:
            self.unusable = self.unusable or probe
            return
        self.unusable = None
        if probe.began < self._measured_at - CLOCK_STEP_S:
            self._close()
        self._measured_at = probe.began
        heapq.heappush(self._waiting, probe)
        if len(self._waiting) > self._overtakers:
            self._evaluate(heapq.heappop(self._waiting))

    def cut_off_before(self, moment: float) -> None:
        """Close the episodes if no probe has reached the target for a long time."""
        if moment - self._measured_at > MAX_SILENCE_S:
            self._close()

    def _close(self) -> None:
        self._waiting.clear()
        self._undecided.clear()
        for detector in (self.down, self.loss, self._slow):
            detector.close()

    def _evaluate(self, probe: Observation) -> None:
        has_failed = self.tolerance.is_failure(probe.reason)
        was_down = self.down.is_active
        self.down.add(probe, is_bad=has_failed)
        self._add_loss(probe, has_failed=has_failed, is_down=was_down or self.down.is_active)
        if probe.reason == OK and probe.latency_s and not probe.is_resent:
            self._add_latency(probe)

    def _add_loss(self, probe: Observation, *, has_failed: bool, is_down: bool) -> None:
        """Count a probe for loss.

        Failures long after the last loss can be the start of another fault. They count only if a success follows soon.
        """
        lost = self.loss.streak
        if has_failed and lost and probe.began - lost.last > CALM_S and self._is_lossy():
            self._undecided.append(probe)
            return
        for each in self._undecided:
            self.loss.add(each, is_bad=not has_failed and not self.tolerance.allows_loss)
        self._undecided.clear()
        is_explained = is_down and not self._is_lossy()
        if is_explained and not self.loss.is_active:
            self.loss.streak = None
        is_lost = (has_failed or probe.is_resent) and not is_explained
        self.loss.add(probe, is_bad=is_lost and not self.tolerance.allows_loss)

    def _is_lossy(self) -> bool:
        """Return whether packets were lost before the latest failures, which are still few enough to be chance."""
        lost = self.loss.streak
        failed = self.down.streak
        if lost is None or failed is None:
            return lost is not None
        return lost.began < failed.began and failed.reasons.total() < LOSS.probes - 1

    def _add_latency(self, probe: Observation) -> None:
        limit_s = self._usual.get_limit_s(probe)
        is_slow = probe.latency_s > limit_s
        if not (is_slow and self._slow.streak):  # the limit must not follow a streak
            self._usual.add(min(probe.latency_s, limit_s))
        self._slow.add(probe, is_bad=is_slow)
        episode = self._slow.episode
        if episode and is_slow and self._slow.is_active:
            episode.usual_s = episode.usual_s or self._usual.mean_s
            mean_s = episode.latency_s or probe.latency_s
            episode.latency_s = mean_s + (probe.latency_s - mean_s) / episode.bad
            if episode.longest_s >= NEW_USUAL_S:
                self._usual = UsualLatency()
                self._slow.close()


DOWN_SHARE = 0.5
"""A window with a smaller share of failures counts as loss, because it doesn't show whether they were consecutive."""
MISSED_WINDOWS = 3
MIN_GAP_S = 300.0


class WindowTracker:
    """Follows the windows of one series. ``create`` returns a new episode with a kind and a start."""

    def __init__(self, expected: Iterable[str], create: Callable[[Kind, float], Episode]) -> None:
        self._tolerance = Tolerance.parse(expected)
        self._create = create
        self.episode: Episode | None = None

    def resume(self, episode: Episode) -> None:
        """Continue an episode of an earlier process or schedule."""
        self.episode = episode

    def add(self, window: Summary) -> None:
        """Add the next window."""
        sent = slo.count_probes(window)
        failures = Counter({name: count for name, count in window.reasons.items() if self._tolerance.is_failure(name)})
        failed = failures.total()
        is_enough = failed >= MIN_LOST or (self.episode is not None and failed == sent)
        if is_enough and failed > max(self._tolerance.loss, MAX_LOSS) * sent:
            self._add_bad(window, failures, sent)
        elif sent:
            self._end(window.begin)

    def cut_off_before(self, moment: float) -> None:
        """Close the episode if several windows are missing before a time."""
        episode = self.episode
        if episode and moment - episode.last > max(MISSED_WINDOWS * episode.precision_s, MIN_GAP_S):
            episode.cut_off()
            self.episode = None

    def _end(self, moment: float) -> None:
        if self.episode:
            self.episode.ended = max(moment, self.episode.last)
            self.episode.is_closed = True
        self.episode = None

    def _add_bad(self, window: Summary, failures: Counter[str], sent: int) -> None:
        is_down = failures.total() >= DOWN_SHARE * sent
        if is_down and self.episode and self.episode.noticed and self.episode.kind != "down":
            self._end(window.begin)  # a recorded episode keeps its kind, which is a part of its key
        if self.episode is None:
            self.episode = self._create("loss", window.begin)
        episode = self.episode
        if is_down:
            episode.kind = "down"
        episode.last = window.begin + window.width_s
        episode.longest_s = episode.last - episode.began
        episode.precision_s = max(episode.precision_s, round(window.width_s))
        episode.sent += sent
        episode.bad += failures.total()
        episode.reason = failures.most_common(1)[0][0]
        episode.detail = window.fault


def estimate_episodes(
    windows: Iterable[Summary], expected: Mapping[Series, Sequence[str]], intervals: Mapping[Series, float], now: float
) -> list[Episode]:
    """Return the episodes in the windows of any series."""
    found: list[Episode] = []

    def create(series: Series, kind: Kind, began: float) -> Episode:
        found.append(Episode(series, kind, began=began, last=began, precision_s=intervals.get(series, 0.0)))
        return found[-1]

    trackers: dict[Series, WindowTracker] = {}
    for window in sorted(windows, key=lambda window: window.begin):
        series = window.series
        if series not in trackers:
            trackers[series] = WindowTracker(expected.get(series, ()), partial(create, series))
        trackers[series].cut_off_before(window.begin)
        trackers[series].add(window)
    for tracker in trackers.values():
        tracker.cut_off_before(now)
    return found
