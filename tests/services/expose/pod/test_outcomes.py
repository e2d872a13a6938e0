"""Test when the recent requests to a port count as failing."""

from collections import Counter

import pytest

from meshkit.services.expose.pod import outcomes
from meshkit.services.expose.pod.status import is_failing

CLUSTER = "to.web.80.eks"
OK = {"upstream_rq_total": 1, "upstream_rq_completed": 1}
ERROR = OK | {"upstream_rq_5xx": 1}
ABANDONED = {"upstream_rq_total": 1, "upstream_rq_tx_reset": 1}
END_OF_STREAM = {"upstream_rq_tx_reset": 1}


class Port:
    """A tracker that gets a reading every 2 s."""

    def __init__(self, monkeypatch, protocol="http"):
        self.now, self.clusters = 0.0, [CLUSTER]
        self._port = {"key": "web.80", "protocol": protocol}
        self._counters, self.refused, self._tracker = Counter(), Counter(), outcomes.OutcomeTracker()
        monkeypatch.setattr(outcomes.time, "monotonic", lambda: self.now)
        self.add()

    def add(self, *requests, readings=1):
        for _ in range(readings):
            self.now += 2
            for each in requests:
                self._counters.update({f"cluster.{CLUSTER}.{name}": count for name, count in each.items()})
            self._tracker.add([(self._port, self.clusters)], self._counters, self.refused.copy())

    @property
    def is_failing(self):
        return any(map(is_failing, self._tracker.find_failures().values()))


@pytest.fixture
def port(monkeypatch):
    return Port(monkeypatch)


def test_three_failures_are_needed_also_with_rare_requests(port):
    for expected in (False, False, True):
        port.add(readings=9)
        port.add(ERROR)
        assert port.is_failing == expected


@pytest.mark.parametrize(("errors", "expected"), [(19, False), (20, True)])
def test_a_fifth_of_many_requests_is_needed(port, errors, expected):
    port.add(*[ERROR] * errors, *[OK] * (100 - errors), readings=10)
    assert port.is_failing == expected


@pytest.mark.parametrize(("requests", "readings"), [([OK, OK], 5), ([], 30)])
def test_failures_end_after_10_s_with_requests_and_after_a_minute_without(port, requests, readings):
    port.add(*[ERROR] * 100, readings=30)
    port.add(*requests, readings=readings - 1)
    assert port.is_failing
    port.add(*requests)
    assert not port.is_failing


def test_abandoned_requests_count_only_if_none_succeeds(port):
    port.add(ABANDONED, ABANDONED, OK, readings=10)
    assert not port.is_failing
    port.add(ABANDONED, readings=4)
    assert not port.is_failing
    port.add(ABANDONED)
    assert port.is_failing


def test_ends_of_old_streams_are_no_failures(port):
    port.add(*[END_OF_STREAM] * 20)
    assert not port.is_failing


@pytest.mark.parametrize(("status", "expected"), [(14, True), (outcomes.UNIMPLEMENTED, False), (5, False)])
def test_grpc_statuses_of_server_errors_count(port, status, expected):
    port.add(*[OK | {f"grpc.{status}": 1}] * 5)
    assert port.is_failing == expected


def test_failover_discards_failures(port):
    port.add(*[ERROR] * 5)
    port.clusters = ["to.web.80.gke"]
    port.add(ERROR)
    assert not port.is_failing


def test_refused_tcp_connections_count(monkeypatch):
    port = Port(monkeypatch, "tcp")
    port.refused[CLUSTER] += 3
    port.add({"upstream_rq_total": 1})
    assert port.is_failing
