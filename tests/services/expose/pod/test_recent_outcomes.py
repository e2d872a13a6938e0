"""Test when the recent requests to a port count as failing."""

from collections import Counter

import pytest

from meshkit.services.expose.pod import recent_outcomes
from meshkit.services.expose.pod.status_page import is_failing

OK = recent_outcomes.Result("calling", "eks", "ok", "", 200, "")
ERROR = OK._replace(outcome="failed", stage="application", status=500, reason="status 500")
ABANDONED = OK._replace(outcome="abandoned", status=0)
KEY = "web.80"


class Port:
    """A tracker that gets a reading every 2 s."""

    def __init__(self, protocol="http"):
        self.now = 0.0
        self.datacenters = ["eks"]
        self.counters = {}
        self.tracker = recent_outcomes.OutcomeTracker(self.now)
        self._port = {"key": KEY, "protocol": protocol}
        self.add()

    def add(self, *requests, readings=1):
        for _ in range(readings):
            self.now += 2
            self.tracker.add([(self._port, self.datacenters)], {KEY: Counter(requests)}, self.counters, self.now)

    @property
    def is_failing(self):
        return any(map(is_failing, self.tracker.summarize().values()))


@pytest.fixture
def port():
    return Port()


def test_three_failures_are_needed_also_with_rare_requests(port):
    for expected in (False, False, True):
        port.add(readings=9)
        port.add(ERROR)
        assert port.is_failing == expected


@pytest.mark.parametrize(("errors", "expected"), [(19, False), (20, True)])
def test_a_fifth_of_many_requests_is_needed(port, errors, expected):
    port.add(*[ERROR] * errors, *[OK] * (100 - errors), readings=10)
    assert port.is_failing == expected


@pytest.mark.parametrize(("requests", "readings"), [([OK, OK], 11), ([], 30)])
def test_failures_end_after_22_s_with_requests_and_after_a_minute_without(port, requests, readings):
    port.add(*[ERROR] * 100, readings=30)
    port.add(*requests, readings=readings - 1)
    assert port.is_failing
    port.add(*requests)
    assert not port.is_failing


def test_abandoned_requests_count_while_others_succeed(port):
    port.add(ABANDONED, OK, OK, readings=10)
    assert port.is_failing
    assert port.tracker.summarize()[KEY]["unanswered"] == 10


@pytest.mark.parametrize(
    ("result", "field"), [(OK._replace(outcome="slow"), "slow"), (ABANDONED._replace(stage="caller"), "by_callers")]
)
def test_slow_requests_and_faults_of_callers_list_a_port_without_breaking_it(port, result, field):
    port.add(*[result] * 5)
    assert port.tracker.summarize()[KEY][field] == 5
    assert not port.is_failing
    assert not port.tracker.find_failures()


@pytest.mark.parametrize("datacenters", [["gke"], []])
def test_failover_discards_outcomes_but_not_the_summary_for_outages(port, datacenters):
    port.add(*[ERROR] * 5)
    port.datacenters = datacenters
    port.add(ERROR, readings=5)
    assert not port.is_failing
    assert port.tracker.find_failures() == {KEY: (10, port.now, ERROR)}


@pytest.mark.parametrize(("opened", "expected"), [(1, True), (100, False)])
def test_failed_tcp_connections_are_compared_with_those_that_stay_open(opened, expected):
    port = Port("tcp")
    port.counters = {f"to.{KEY}.eks": opened}
    port.add(*[ERROR] * 3)
    assert port.is_failing == expected


def test_flapping_state_keeps_the_failures_that_it_does_not_explain(port):
    port.add(*[ERROR] * 5)
    for port.datacenters in ([], ["eks"]):
        port.add(ERROR)
    assert port.tracker.summarize()[KEY]["failed"] == 5
