"""Avoid the pods that hang or fail while their siblings work, and try them again later.

Envoy counts how each pod of a served HTTP port has answered. A pod rests if its successes are clearly fewer than its
siblings', and chance can't explain that. After the rest, it gets a small share of the requests as a trial.

Only the comparison counts, so an application that fails or waits everywhere keeps all its pods. Avoiding a pod neither
ends nor repeats a request. Envoy's own detection would need timeouts for hangs, and would also eject equal pods.
"""

from __future__ import annotations

import math
import time
from collections import deque
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import NamedTuple

from meshkit.base.pod.log import RequestError
from meshkit.services.expose.pod import envoy_control
from meshkit.services.expose.pod.agent_state import SharedState
from meshkit.services.expose.pod.envoy_serving import can_avoid_pods
from meshkit.services.expose.pod.pod_statistics import add_up, get_log_chance
from meshkit.services.expose.pod.proxy_view import Address, Avoidance
from meshkit.services.expose.pod.status_page import Outcomes

PATTERN = r"^cluster\.app\..*\.endpoint\..*\.rq_(total|success|error|active)$"

WORSE = 0.8
"""A pod is worse than its siblings if its share of successes is at most this multiple of theirs."""

CHANCE = 1e-5
"""The probability below which a difference is no chance. One broken pod of three reaches it after about 21 requests."""


class Counts(NamedTuple):
    """A pod's requests. An answer counts with its headers, and ``active`` includes the open streams."""

    started: int = 0
    succeeded: int = 0
    failed: int = 0
    active: int = 0

    def subtract(self, earlier: Counts) -> Counts:
        """Return the increases since an earlier reading."""
        return Counts(*(now - then for now, then in zip(self, earlier, strict=True)))

    def continues(self, earlier: Counts) -> bool:
        """Return whether Envoy has kept counting. It starts again whenever the port's cluster changes."""
        return self.started >= earlier.started and self.succeeded >= earlier.succeeded and self.failed >= earlier.failed

    def summarize(self, *, may_be_stuck: bool = False) -> Outcomes:
        """Return the outcomes of increases. Open requests may be long polls, so usually only abandoned ones count."""
        answered = self.succeeded + self.failed
        waiting = 0 if may_be_stuck and not answered else max(self.active, 0)
        unanswered = max(self.started - answered - waiting, 0)
        return Outcomes(requests=answered + unanswered, failed=self.failed + unanswered, unanswered=unanswered)


def _find_counts(stats: Mapping[str, int], key: str, pod: Address) -> Counts:
    """Return a pod's counts among Envoy's statistics."""
    prefix = f"cluster.app.{key}.endpoint.{pod[0]}_{pod[1]}.rq_"
    return Counts(*(stats.get(prefix + name, 0) for name in ("total", "success", "error", "active")))


def _is_worse(pod: Outcomes, siblings: Outcomes) -> bool:
    """Return whether a pod's requests succeed less often than those of its siblings."""
    if not pod["failed"] or siblings["failed"] == siblings["requests"]:
        return False
    return 1 - pod["failed"] / pod["requests"] <= WORSE * (1 - siblings["failed"] / siblings["requests"])


def _is_clearly_worse(pod: Outcomes, siblings: Outcomes) -> bool:
    """Return whether a pod is worse, and chance can't explain that."""
    return _is_worse(pod, siblings) and get_log_chance(pod, siblings) < math.log(CHANCE)


PERIODS = 30
"""The number of compared periods. Those without requests don't count, so rare requests add up too."""

STUCK_S = 20.0
STUCK_FACTOR = 4
"""Open requests count as failed if a pod answers none for this long, and has this multiple of the fewest open ones."""

FIRST_REST_S = 30.0
MAX_REST_S = 240.0
"""The time without requests before a trial. It doubles after each failed trial."""

TRIAL_REQUESTS = 5
TRIAL_FAILURES = 2
MAX_TRIAL_S = 120.0
"""A trial ends after this many requests or failures. If requests are too rare for that, the pod returns."""

MIN_SIBLING_REQUESTS = 10

Reading = Mapping[Address, Counts]


class Period(NamedTuple):
    """The counts before some requests, and the time at which the agent noticed these requests."""

    before: Reading
    noticed_at: float


@dataclass
class Rest:
    """The time for which a pod gets no requests."""

    outcomes: Outcomes
    duration_s: float
    ends_at: float


class PodComparison:
    """The pods of one port."""

    def __init__(self) -> None:
        self._latest: Reading = {}
        self._periods: deque[Period] = deque(maxlen=PERIODS)
        self._rests: dict[Address, Rest] = {}

    def add(self, reading: Reading, now: float) -> dict[Address, Avoidance]:
        """Add the counts of all ready pods, and return those to avoid."""
        self._record(reading, now)
        self._rests = {pod: rest for pod, rest in self._rests.items() if pod in reading}
        if self._rests.keys() == reading.keys():
            self._rests = {}
        for pod in list(self._rests):
            self._review(pod, now)
        if found := next(self._find_bad_pods(now), None):
            pod, outcomes = found
            self._rests[pod] = Rest(outcomes, duration_s=FIRST_REST_S, ends_at=now + FIRST_REST_S)
        return {pod: Avoidance(rest.outcomes, is_on_trial=now >= rest.ends_at) for pod, rest in self._rests.items()}

    def _record(self, reading: Reading, now: float) -> None:
        before = self._latest
        if before.keys() != reading.keys() or not all(reading[pod].continues(before[pod]) for pod in reading):
            self._periods.clear()
            before = dict.fromkeys(reading, Counts())
        if reading != before:
            self._periods.appendleft(Period(before, noticed_at=now))
        self._latest = reading

    def _find_bad_pods(self, now: float) -> Iterator[tuple[Address, Outcomes]]:
        if all(each.started == each.succeeded and not each.failed for each in self._latest.values()):
            return
        still_fails: dict[Address, bool] = {}
        for by_pod in self._list_spans(now):
            total = add_up(by_pod.values())
            for pod, own in by_pod.items():
                siblings = Outcomes(
                    requests=total["requests"] - own["requests"], failed=total["failed"] - own["failed"], unanswered=0
                )
                if own["requests"]:  # its newest requests decide, so that a fault that has ended doesn't count
                    still_fails.setdefault(pod, own["failed"] > 0)
                if still_fails.get(pod) and _is_clearly_worse(own, siblings):
                    yield pod, own

    def _review(self, pod: Address, now: float) -> None:
        """End a rest if the siblings are no better than the pod was. Then evaluate its trial."""
        rest = self._rests[pod]
        totals = (add_up(by_pod.values()) for by_pod in self._list_spans(now))
        siblings = next((each for each in totals if each["requests"] >= MIN_SIBLING_REQUESTS), None)
        trial_s = now - rest.ends_at
        if trial_s > MAX_TRIAL_S or (siblings and not _is_worse(rest.outcomes, siblings)):
            del self._rests[pod]
        elif siblings and trial_s > 0:
            trial = self._latest[pod].summarize(may_be_stuck=trial_s >= STUCK_S)
            if _is_worse(trial, siblings) and trial["failed"] >= TRIAL_FAILURES:
                rest.duration_s = min(2 * rest.duration_s, MAX_REST_S)
                rest.ends_at = now + rest.duration_s
            elif not _is_worse(trial, siblings) and trial["requests"] >= TRIAL_REQUESTS:
                del self._rests[pod]

    def _list_spans(self, now: float) -> Iterator[dict[Address, Outcomes]]:
        """Yield the outcomes of the pods in use for the last period, then for the last two, and so on."""
        used = {pod: counts for pod, counts in self._latest.items() if pod not in self._rests}
        many_open = STUCK_FACTOR * min(counts.active for counts in used.values())
        for period in self._periods:
            is_long = now - period.noticed_at >= STUCK_S
            yield {
                pod: counts.subtract(period.before[pod]).summarize(may_be_stuck=is_long and counts.active > many_open)
                for pod, counts in used.items()
            }


class PodComparer:
    """Compares the pods of each served HTTP port."""

    def __init__(self, state: SharedState) -> None:
        self._state = state
        self._ports: Mapping[str, PodComparison] = {}

    def __call__(self) -> None:
        """Read Envoy's counts once."""
        view = self._state.get().applied.view
        pods = {each["key"]: view.find_endpoints(each) for each in view.exports if can_avoid_pods(view, each)}
        try:
            stats = envoy_control.read_stats(PATTERN, "All") if pods else {}
        except RequestError:  # the status page reports an Envoy that doesn't respond
            return
        self._ports = {key: self._ports.get(key) or PodComparison() for key in pods}
        avoided = {}
        for key, comparison in self._ports.items():
            reading = {pod: _find_counts(stats, key, pod) for pod in pods[key]}
            if found := comparison.add(reading, time.monotonic()):
                avoided[key] = found
        self._state.update_view(avoided_pods=avoided)
