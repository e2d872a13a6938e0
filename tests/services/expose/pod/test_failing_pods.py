"""Test the comparison of pods with seeded traffic and a virtual clock."""

import random
from collections import Counter
from typing import NamedTuple

import pytest

from meshkit.services.expose.pod.envoy_serving import TRIAL_PERCENT
from meshkit.services.expose.pod.failing_pods import MAX_REST_S, MAX_TRIAL_S, Counts, PodComparison
from meshkit.services.expose.pod.proxy_agent import POLL_S

FOREVER_S = 1e9
SEEDS = range(3)


class Ending(NamedTuple):
    """The counter that a request increases, and when."""

    counter: str
    after_s: float = 0.01


SUCCESS = Ending("succeeded")
ERROR = Ending("failed")
FAULTS = {"errors": ERROR, "clients give up": Ending("abandoned", 5), "clients wait": Ending("abandoned", FOREVER_S)}


class Traffic:
    """Requests to pods, which are numbers here. As in Envoy, the counts start again after each decision."""

    def __init__(self, seed, rate, pods=3):
        self.random = random.Random(seed)
        self.avoided = {}
        self.ever_avoided = set()
        self._rate = rate
        self._pods = range(pods)
        self._comparison = PodComparison()
        self._now = 0.0
        self._counts = Counter()
        self._open = []

    def run(self, duration_s, answer):
        """Return the share of failed requests. ``answer`` returns the ending of a request to a pod."""
        endings = []
        for _ in range(int(duration_s / POLL_S)):
            for _ in range(int(self._rate * POLL_S)):
                pod = self._choose()
                endings.append(answer(pod))
                self._counts[pod, "started"] += 1
                ends_at = self._now + self.random.uniform(0, POLL_S) + endings[-1].after_s
                self._open.append((ends_at, pod, endings[-1].counter))
            self._now += POLL_S
            self._decide()
        return sum(each.counter != SUCCESS.counter for each in endings) / len(endings)

    def _choose(self):
        on_trial = [pod for pod, each in self.avoided.items() if each.is_on_trial]
        if on_trial and self.random.randrange(100) < TRIAL_PERCENT:
            return self.random.choice(on_trial)
        return self.random.choice([pod for pod in self._pods if pod not in self.avoided])

    def _decide(self):
        self._counts.update((pod, counter) for at, pod, counter in self._open if at <= self._now)
        self._open = [each for each in self._open if each[0] > self._now]
        counts = self._counts + Counter((pod, "active") for _, pod, _ in self._open)
        reading = {pod: Counts(*(counts[pod, name] for name in Counts._fields)) for pod in self._pods}
        avoided = self._comparison.add(reading, self._now)
        if avoided != self.avoided:
            self._counts.clear()
            self._open.clear()
        self.avoided = avoided
        self.ever_avoided |= avoided.keys()


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("rate", [3, 50])
@pytest.mark.parametrize("fault", FAULTS)
def test_bad_pod_is_avoided_within_30_s_and_returns_after_its_repair(seed, rate, fault):
    def answer(pod):
        return SUCCESS if pod else FAULTS[fault]

    traffic = Traffic(seed, rate)
    traffic.run(100, lambda _: SUCCESS)
    traffic.run(30, answer)
    assert traffic.avoided.keys() == {0}
    assert traffic.run(600, answer) < 0.02
    traffic.run(MAX_REST_S + MAX_TRIAL_S + 2 * POLL_S, lambda _: SUCCESS)
    assert (traffic.avoided, traffic.ever_avoided) == ({}, {0})


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("share", [0.3, 1])
@pytest.mark.parametrize("ending", [*FAULTS.values(), Ending("succeeded", 45)])
def test_equal_pods_stay_in_use_despite_errors_and_long_polls(seed, share, ending):
    traffic = Traffic(seed, rate=10)
    traffic.run(20, lambda _: SUCCESS)
    traffic.run(600, lambda _: ending if traffic.random.random() < share else SUCCESS)
    assert traffic.ever_avoided == set()


def test_requests_find_the_only_working_pod():
    traffic = Traffic(seed=0, rate=200, pods=10)
    traffic.run(30, lambda pod: ERROR if pod else SUCCESS)
    assert traffic.avoided.keys() == set(range(1, 10))


def test_pod_returns_if_its_siblings_fail_under_its_load():
    traffic = Traffic(seed=0, rate=100)
    traffic.run(10, lambda pod: ERROR if not pod and traffic.random.random() < 0.5 else SUCCESS)
    assert traffic.avoided.keys() == {0}
    traffic.run(4, lambda _: ERROR if traffic.random.random() < 0.7 else SUCCESS)
    assert traffic.avoided == {}


def test_fault_of_all_pods_causes_no_avoidance_after_its_end():
    comparison = PodComparison()
    failed = [230, 20, 20]
    for period in range(20):
        succeeded = 5 * period
        reading = {pod: Counts(number + succeeded, succeeded, number) for pod, number in enumerate(failed)}
        assert comparison.add(reading, period * POLL_S) == {}
