"""Find episodes in real requests, from the proxies' reports of failed requests and of bad pods.

The agent asks the proxies of each namespace in turn, at a rate that doesn't grow with the number of namespaces. A
proxy reports a failure for up to a minute. So only new failures extend a streak, and one burst starts no episode.
"""

from __future__ import annotations

import math
import os
import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from http import HTTPStatus
from itertools import islice
from typing import Any, NamedTuple

from meshkit.base.model.thresholds import MAX_LOSS
from meshkit.base.pod import pod_http
from meshkit.base.pod.log import ProgramError
from meshkit.base.redaction import shorten
from meshkit.probes.outages.episode_detection import CALM_S, MAX_SILENCE_S
from meshkit.probes.outages.outage_records import (
    APPLICATION,
    AVOIDED_PODS,
    DIFFERING_PODS,
    MAX_NUMBER,
    REQUESTS,
    Episode,
    Kind,
)
from meshkit.probes.reasons import format_one_line
from meshkit.probes.sample import Series

URL = "http://meshkit-proxy.{}.svc:9100/failures"
TIMEOUT_S = 4.0
MAX_BYTES = 1 << 19
MAX_FAILURES = 100
MAX_EXPOSURES = 2000
MAX_TOTAL = 1 << 53
MAX_DETAIL = 160

# The shortest times between two readings of a namespace, and the most readings each second for each kind of namespace.
QUIET_S = 10.0
TROUBLED_S = 5.0
MAX_RATE = 4.0

UNREAD_S = 60.0
"""The time after which commands name proxies that can't be read. Their first start takes less."""

_SERVICE = re.compile(r"[a-z0-9][-a-z0-9]{0,62}/[a-z0-9][-a-z0-9]{0,62}")
_DATACENTER = re.compile(r"[\w-]{1,64}", re.ASCII)


@dataclass(frozen=True)
class Failure:
    """The recent failures of a Service, or of its bad pods. ``age_s`` is the time since the last one."""

    probe: str
    service: str
    destination: str
    requests: int
    failed: int
    detail: str = ""
    age_s: float = 0.0
    is_failing: bool = False
    is_from_application: bool = False


class Count(NamedTuple):
    """A number of requests, and how many of them have failed."""

    requests: int
    failed: int


@dataclass(frozen=True)
class ProxyTotals:
    """The requests to each exposure since the start of a proxy, which gets a new ``id`` with each start."""

    id: str
    uptime_s: float
    exposures: Mapping[str, Count]


@dataclass(frozen=True)
class Reading:
    """The failures in a namespace. Only a complete reading shows that other Services have none."""

    namespace: str
    failures: Sequence[Failure] = ()
    is_complete: bool = True
    interval_s: float = QUIET_S
    totals: Sequence[ProxyTotals | None] = ()
    """An item for each proxy, which is None if the proxy has reported no totals."""


def read_proxy_page(namespace: str) -> Mapping[str, Any]:
    """Return the page of a namespace's proxies, or raise ProgramError."""
    url = f"{URL.format(namespace)}?probe={os.environ.get('POD_IP', '')}"  # the totals omit this pod's connections
    response = pod_http.request(url, timeout_s=TIMEOUT_S, limit=MAX_BYTES)
    if response.status == HTTPStatus.NOT_FOUND:
        raise ProgramError("the proxies are too old; update them with meshkit federate")
    return response.parse_object("the proxy")


class ProxyReader:
    """Reads one namespace at a time, at a rate that doesn't grow with their number. ``now`` is a monotonic clock."""

    def __init__(self, now: Callable[[], float], read: Callable[[str], Mapping[str, Any]] = read_proxy_page) -> None:
        self._now = now
        self._read = read
        self._due: dict[str, float] = {}
        self._troubled: set[str] = set()
        self._unread: dict[str, tuple[float, str]] = {}

    @property
    def problems(self) -> dict[str, str]:
        """Why the proxies of namespaces have been unreadable for a while."""
        return {name: why for name, (since, why) in self._unread.copy().items() if self._now() - since >= UNREAD_S}

    @property
    def pause_s(self) -> float:
        """The time until the next reading."""
        return min(max(min(self._due.values(), default=math.inf) - self._now(), 0.5 / MAX_RATE), TROUBLED_S)

    def read_next(self, namespaces: Collection[str]) -> Reading | None:
        """Read the namespace that is due next, if there is one."""
        self._due = {name: self._due.get(name, -math.inf) for name in namespaces}
        self._troubled.intersection_update(self._due)
        self._unread = {name: each for name, each in self._unread.items() if name in self._due}
        name = min(self._due, key=lambda each: self._due[each], default="")
        if not name or self._due[name] > self._now():
            return None
        quiet_s = max(QUIET_S, len(self._due) / MAX_RATE)
        try:
            reading = _parse(name, self._read(name), quiet_s)
        except ProgramError as error:
            self._note_unread(name, str(error))
            # Timeouts must leave half of the time to the other namespaces.
            self._due[name] = self._now() + max(quiet_s, 2 * TIMEOUT_S * len(self._unread))
            return Reading(name, is_complete=False)
        if reading.is_complete:
            self._unread.pop(name, None)
        else:
            self._note_unread(name, "some proxies can't be read, or too many Services fail")
        self._troubled = self._troubled | {name} if reading.failures else self._troubled - {name}
        troubled_s = max(TROUBLED_S, len(self._troubled) / MAX_RATE)
        self._due[name] = self._now() + (troubled_s if reading.failures else quiet_s)
        return reading

    def _note_unread(self, namespace: str, why: str) -> None:
        since, _ = self._unread.get(namespace, (self._now(), ""))
        self._unread[namespace] = since, why


def _parse(namespace: str, page: Mapping[str, Any], interval_s: float) -> Reading:
    try:
        rows = [
            *((REQUESTS, row) for row in page["requests"]),
            *((AVOIDED_PODS, row) for row in page["avoided_pods"]),
            *((DIFFERING_PODS, row) for row in page.get("differing_pods", ())),
        ]
        failures = [_parse_failure(probe, row) for probe, row in rows[:MAX_FAILURES]]
        is_complete = bool(page["is_complete"]) and len(rows) <= MAX_FAILURES
        totals = [_parse_totals(each) if each else None for each in page.get("totals", ())]
        return Reading(namespace, failures, is_complete, interval_s, totals)
    except (KeyError, TypeError, ValueError, AttributeError) as error:
        raise ProgramError("the proxy's page is invalid") from error


def _parse_totals(totals: Mapping[str, Any]) -> ProxyTotals:
    exposures = {}
    for name, (requests, failed) in islice(totals["exposures"].items(), MAX_EXPOSURES):
        if not (_SERVICE.fullmatch(name) and 0 <= failed <= requests < MAX_TOTAL):
            raise ValueError("a value is out of range")
        exposures[name] = Count(int(requests), int(failed))
    if not 0 <= totals["uptime_s"] < MAX_NUMBER:
        raise ValueError("the uptime is out of range")
    return ProxyTotals(str(totals["id"]), totals["uptime_s"], exposures)


def _parse_failure(probe: str, row: Mapping[str, Any]) -> Failure:
    """Check each value. A namespace's team controls its proxies, and the name becomes part of a command."""
    has_names = _SERVICE.fullmatch(row["exposure"]) and _DATACENTER.fullmatch(row["destination"])
    if not (has_names and 0 <= row["failed"] <= row["requests"] < MAX_NUMBER and 0 <= row["age_s"] <= MAX_SILENCE_S):
        raise ValueError("a value is out of range")
    return Failure(
        probe,
        service=row["exposure"],
        destination=row["destination"],
        requests=int(row["requests"]),
        failed=int(row["failed"]),
        detail=shorten(format_one_line(str(row["detail"])), MAX_DETAIL),
        age_s=row["age_s"],
        is_failing=bool(row["is_failing"]),
        is_from_application=bool(row["is_from_application"]),
    )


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
    (DIFFERING_PODS, "loss"): Rule(readings=2, span_s=45.0, gap_s=0.0),  # the pods of a rollout can differ briefly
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
        if failure.probe != REQUESTS:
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
