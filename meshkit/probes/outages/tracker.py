"""Decide which probes of a series have failed, have lost a packet or were slow, and pass them to the detectors."""

from __future__ import annotations

import heapq
import math
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace

from meshkit.base.model import thresholds
from meshkit.probes.outages.detector import CALM_S, MAX_SILENCE_S, Detector, Observation, Rule
from meshkit.probes.outages.records import Episode, Kind
from meshkit.probes.outages.tolerance import Tolerance
from meshkit.probes.probe import Probe
from meshkit.probes.reasons import INCONCLUSIVE, OK

# With 0.1% of loss in each direction and a probe each second, chance meets these rules about once in three months.
DOWN = Rule("down", probes=2, span_s=1.5)
LOSS = Rule("loss", probes=thresholds.OUTAGE_LOST, gap=thresholds.OUTAGE_GAP)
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
        self._tolerance = Tolerance.parse(text for probe in probes for text in probe.expect)
        self.down = Detector(replace(DOWN, probes=max(DOWN.probes, self._tolerance.unlikely_streak)), create)
        self._loss = Detector(LOSS, create)
        self._slow = Detector(SLOW, create)
        self._usual = UsualLatency()
        self._overtakers = sum(int(probe.longest_s / probe.interval_s) for probe in probes) + len(probes) - 1
        self._measured_at = 0.0
        self._waiting: list[Observation] = []
        self._undecided: list[Observation] = []
        self.unusable: Observation | None = None

    def resume(self, episode: Episode) -> None:
        """Continue an episode of an earlier process or schedule."""
        for detector in (self.down, self._loss, self._slow):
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
        for detector in (self.down, self._loss, self._slow):
            detector.close()

    def _evaluate(self, probe: Observation) -> None:
        has_failed = self._tolerance.is_failure(probe.reason)
        was_down = self.down.is_active
        self.down.add(probe, is_bad=has_failed)
        self._add_loss(probe, has_failed=has_failed, is_down=was_down or self.down.is_active)
        if probe.reason == OK and not probe.is_resent:
            self._add_latency(probe)
        elif self.down.is_active:
            self._slow.add(probe, is_bad=False)

    def _add_loss(self, probe: Observation, *, has_failed: bool, is_down: bool) -> None:
        """Count a probe for loss.

        Failures long after the last loss can be the start of another fault. They count only if a success follows soon.
        """
        lost = self._loss.streak
        if has_failed and lost and probe.began - lost.last > CALM_S and self._is_lossy():
            self._undecided.append(probe)
            return
        for each in self._undecided:
            self._loss.add(each, is_bad=not has_failed and not self._tolerance.allows_loss)
        self._undecided.clear()
        is_explained = is_down and not self._is_lossy()
        if is_explained and not self._loss.is_active:
            self._loss.streak = None
        is_lost = (has_failed or probe.is_resent) and not is_explained
        self._loss.add(probe, is_bad=is_lost and not self._tolerance.allows_loss)

    def _is_lossy(self) -> bool:
        """Return whether packets were lost before the latest failures, which are still few enough to be chance."""
        lost = self._loss.streak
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


def confirm_layers(trackers: Iterable[SeriesTracker]) -> None:
    """Count the failures on all layers of a path together. A short fault may hit only one probe of each layer."""
    failing = [each.down for each in trackers if each.down.streak and each.down.rule == DOWN]
    times = [time for each in failing if each.streak for time in (each.streak.began, each.streak.last)]
    if len(failing) >= DOWN.probes and max(times) - min(times) >= DOWN.span_s:
        for detector in failing:
            detector.confirm()
