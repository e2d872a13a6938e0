"""Turn the proxies' reports of failed requests and avoided pods into episodes.

A proxy reports a failure for up to a minute. So only new failures extend a streak, and one burst starts no episode.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from meshkit.base.model.thresholds import MAX_LOSS
from meshkit.probes.outages.detector import CALM_S, MAX_SILENCE_S
from meshkit.probes.outages.records import APPLICATION, AVOIDED_PODS, REQUESTS, Episode, Kind
from meshkit.probes.pod.outages.proxy_reader import Failure, Reading
from meshkit.probes.series import Series

LASTING_SHARE = 0.1
"""A critical episode lasts until fewer requests fail. That is half of the share that starts it."""
NEW_FAILURE_S = 2.0
"""The time of one failure can differ by this much between readings."""


class Rule(NamedTuple):
    """A streak counts after ``readings`` with new failures over ``span_s``. It ends after ``gap_s`` without any."""

    readings: int
    span_s: float
    gap_s: float


RULES: dict[tuple[str, Kind], Rule] = {
    (REQUESTS, "down"): Rule(readings=4, span_s=20.0, gap_s=0.0),
    (REQUESTS, "loss"): Rule(readings=8, span_s=90.0, gap_s=15.0),
    (AVOIDED_PODS, "loss"): Rule(readings=2, span_s=45.0, gap_s=0.0),  # a pod gets its first trial after 30 s
}


class _Key(NamedTuple):
    namespace: str
    service: str
    probe: str
    kind: Kind


@dataclass
class _Streak:
    began: float
    last: float
    seen_at: float
    readings: int = 1
    calm_since: float | None = None
    """The start of the complete readings without the failure."""
    episode: Episode | None = None


class RequestTracker:
    """Follows the Services of all namespaces, and continues the ``stored`` episodes. Not thread-safe."""

    def __init__(self, stored: Iterable[Episode], now: Callable[[], float]) -> None:
        self._now = now
        self._streaks: dict[_Key, _Streak] = {}
        for each in stored:
            if each.is_from_proxies and not each.is_closed:
                key = _Key(each.namespace, each.series.service, each.series.probe, each.kind)
                self._streaks[key] = _Streak(each.began, each.last, seen_at=each.last, episode=each)

    def add(self, source: str, reading: Reading) -> Sequence[Episode]:
        """Add a reading of the cluster ``source``, and return the episodes that it starts."""
        bad = {key: each for each in reading.failures for key in self._list_keys(reading.namespace, each)}
        for key in [key for key in self._streaks if key.namespace == reading.namespace and key not in bad]:
            self._add_absence(key, is_certain=reading.is_complete)
        started = []
        for key, failure in bad.items():
            streak = self._extend(key, failure)
            rule = RULES[key.probe, key.kind]
            if not streak.episode and streak.readings >= rule.readings and streak.last - streak.began >= rule.span_s:
                series = Series(source, failure.destination, key.service, key.probe)
                streak.episode = self._create(series, key, streak, reading.interval_s)
                started.append(streak.episode)
            if streak.episode:
                _update(streak.episode, streak, failure)
        return started

    def cut_off_stale(self) -> None:
        """Close the episodes whose proxies have been unreadable or gone for long. That is no recovery."""
        for key, streak in list(self._streaks.items()):
            if abs(self._now() - streak.seen_at) > MAX_SILENCE_S:
                del self._streaks[key]
                if streak.episode:
                    streak.episode.cut_off()

    def _list_keys(self, namespace: str, failure: Failure) -> list[_Key]:
        """Return the streaks that a failure extends. No warning starts during a critical episode."""
        down = _Key(namespace, failure.service, failure.probe, "down")
        loss = down._replace(kind="loss")
        if failure.probe == AVOIDED_PODS:
            return [loss]
        is_down = self._has_episode(down)
        keys = []
        if failure.is_failing or (is_down and failure.failed >= LASTING_SHARE * failure.requests):
            keys.append(down)
        if failure.failed > MAX_LOSS * failure.requests and (self._has_episode(loss) or not is_down):
            keys.append(loss)
        return keys

    def _has_episode(self, key: _Key) -> bool:
        return key in self._streaks and self._streaks[key].episode is not None

    def _extend(self, key: _Key, failure: Failure) -> _Streak:
        now = self._now()
        failed_at = round(now - failure.age_s, 3)
        streak = self._streaks.setdefault(key, _Streak(began=failed_at, last=failed_at, seen_at=now))
        if failed_at > streak.last + NEW_FAILURE_S:
            streak.last = failed_at
            streak.readings += 1
        streak.seen_at = now
        streak.calm_since = None
        return streak

    def _add_absence(self, key: _Key, *, is_certain: bool) -> None:
        streak = self._streaks[key]
        if not is_certain:
            streak.calm_since = None
            return
        now = self._now()
        streak.seen_at = now
        streak.calm_since = streak.calm_since or now
        if abs(now - streak.calm_since) >= (CALM_S if streak.episode else RULES[key.probe, key.kind].gap_s):
            del self._streaks[key]
            if streak.episode:
                streak.episode.ended = streak.episode.last
                streak.episode.is_closed = True

    def _create(self, series: Series, key: _Key, streak: _Streak, interval_s: float) -> Episode:
        namespace, _, name = key.service.partition("/")
        return Episode(
            series,
            key.kind,
            began=streak.began,
            last=streak.last,
            noticed=self._now(),
            precision_s=interval_s,
            host=f"{name}.{namespace}.svc",
            namespace=key.namespace,
        )


def _update(episode: Episode, streak: _Streak, failure: Failure) -> None:
    """Keep the reading with the most failures. Readings overlap, so their counts can't be added up."""
    episode.last = streak.last
    episode.longest_s = streak.last - streak.began
    if failure.failed >= episode.bad:
        episode.sent = failure.requests
        episode.bad = failure.failed
        episode.detail = failure.detail
        episode.reason = APPLICATION if failure.is_from_application else "requests_failing"
