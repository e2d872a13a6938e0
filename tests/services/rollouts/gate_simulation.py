"""Simulate rollouts with random requests, and let the real ``gates.evaluate`` decide with its default settings."""

from __future__ import annotations

import math
import random
from collections import Counter
from statistics import NormalDist
from typing import NamedTuple

from meshkit.deploy.app_yaml import Strategy
from meshkit.services.expose.traffic_flows import Counts
from meshkit.services.rollouts import gates
from meshkit.services.rollouts.gate_watch import POLL_S

STRATEGY = Strategy.model_validate({})
REQUESTS_PER_S = 100
CLUSTERS = 3
WAVE_GATES = CLUSTERS * len(STRATEGY.steps)
UPGRADE_S = 30
PUBLISH_S = 5
"""Envoy publishes durations at this interval."""

TIMES_MS = [100 * math.exp(NormalDist(0, 0.5).inv_cdf((number + 0.5) / 40)) for number in range(40)]
"""Equally likely durations of a log-normal distribution, with a median of 100 ms and a 90th percentile of 190 ms."""


class Behavior(NamedTuple):
    """The probability that a release fails a request, and the factor of its durations."""

    error_share: float
    slowdown: float = 1


class Outcome(NamedTuple):
    """Whether a release passed all gates, and how many requests the last gate counted."""

    has_passed: bool
    requests: int


class Proxies:
    """The counters of the proxies in front of one release."""

    def __init__(self, behavior: Behavior, chance: random.Random) -> None:
        self._error_share = behavior.error_share
        self._times_ms = [round(each * behavior.slowdown) for each in TIMES_MS]
        self._chance = chance
        self._requests = 0.0
        self._errors = 0
        self._next_error = self._draw_gap()
        self._published: Counter[float] = Counter()

    def serve(self, requests: float) -> None:
        self._requests += requests
        while self._next_error <= self._requests:
            self._errors += 1
            self._next_error += self._draw_gap()

    def publish(self) -> None:
        self._published.update(self._chance.choices(self._times_ms, k=int(self._requests) - self._published.total()))

    def read(self) -> Counts:
        return Counts(int(self._requests), self._errors, times_ms=self._published)

    def _draw_gap(self) -> float:
        """Return the number of requests up to the next failure, which has a geometric distribution."""
        if not self._error_share:
            return math.inf
        return 1 + math.floor(math.log(1 - self._chance.random()) / math.log(1 - self._error_share))


def run_waves(old: Behavior, new: Behavior, seed: int) -> Outcome:
    """Upgrade one cluster after the other. The clusters that still have the old release add to the baseline."""
    chance = random.Random(seed)
    baseline = Proxies(old, chance)
    for waiting in reversed(range(CLUSTERS)):
        old_part = waiting / (CLUSTERS - 1)
        baseline.serve(UPGRADE_S * REQUESTS_PER_S * old_part)
        for percent in STRATEGY.steps:
            rate = REQUESTS_PER_S / CLUSTERS * percent / 100
            outcome = _run_gate(Proxies(new, chance), rate, baseline, (REQUESTS_PER_S - rate) * old_part, WAVE_GATES)
            if not outcome.has_passed:
                return outcome
    return outcome


def run_switch(
    old: Behavior, new: Behavior, seed: int, old_requests: int, rates: tuple[float, float] = (REQUESTS_PER_S,) * 2
) -> Outcome:
    """Collect the baseline, and switch all requests at once, as blue/green does. It doesn't grow during the only gate.

    ``old_requests`` arrived during the upgrade. ``rates`` are the requests per second before and after the switch.
    """
    chance = random.Random(seed)
    old_rate, new_rate = rates
    baseline = Proxies(old, chance)
    baseline.serve(old_requests)
    seconds = UPGRADE_S
    while gates.needs_baseline(STRATEGY.gate, baseline.read(), seconds):
        seconds += POLL_S
        baseline.serve(old_rate * POLL_S)
    return _run_gate(Proxies(new, chance), new_rate, baseline, 0)


def _run_gate(new: Proxies, new_rate: float, old: Proxies, old_rate: float, gate_count: int = 1) -> Outcome:
    gate = STRATEGY.gate
    old.publish()
    polls = 0
    while True:
        polls += 1
        seconds = polls * POLL_S
        new.serve(new_rate * POLL_S)
        old.serve(old_rate * POLL_S)
        if seconds % PUBLISH_S < POLL_S:
            new.publish()
            old.publish()
        state = gates.evaluate(gate, new.read(), old.read(), seconds, gate_count=gate_count).state
        if state != "open" or gates.is_over(gate, seconds):
            return Outcome(state == "passed", new.read().requests)
