"""Find episodes in summaries of many probes: those of CronJobs, and those from times without records."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial

from meshkit.base.model.thresholds import MAX_LOSS, MIN_LOST
from meshkit.probes.evaluation import slo
from meshkit.probes.evaluation.summary import Summary
from meshkit.probes.outages.records import Episode, Kind
from meshkit.probes.outages.tolerance import Tolerance
from meshkit.probes.series import Series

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


def estimate(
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
