"""Test counting real requests from the totals of proxies."""

from collections import Counter

import pytest

from meshkit.base.pod.log import RequestError
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.pod.outages.failing_requests import ProxyReader
from meshkit.probes.pod.request_counter import MAX_ABSENT, RequestCounter
from meshkit.probes.pod.result_store import merge_windows
from meshkit.probes.request_windows import create_counts, create_measured_time

WEB = "shop/web"


class Cluster:
    """An agent that reads each namespace every 10 s. Its proxies have started an hour before, unless a test says so."""

    def __init__(self, namespaces=("shop",)):
        self.now = 0.0
        self.namespaces = namespaces
        self.summaries = []
        self.restart_agent()

    def restart_agent(self):
        self.counter = RequestCounter("aks", lambda: self.now, lambda _, exposure: exposure == WEB)

    def read(self, *proxies, is_complete=True, unreadable=()):
        def get_page(namespace):
            if namespace in unreadable:
                raise RequestError("timed out")
            totals = [each and each | {"uptime_s": self.now - each["began"]} for each in proxies]
            return {"requests": [], "avoided_pods": [], "is_complete": is_complete, "totals": totals}

        self.now += 10
        self.counter.set_namespaces(self.namespaces)
        for name in self.namespaces:
            self.summaries += self.counter.add(ProxyReader(lambda: self.now, get_page).read_next([name]))

    @property
    def counted(self):
        """The requests, the failures and the measured seconds."""
        totals = sum((Counter(each.reasons) for each in self.summaries), Counter())
        return totals["ok"] + totals["failed"], totals["failed"], totals["measured_s"]


def proxy(name, requests, failed=0, began=-3600, exposure=WEB):
    return {"id": name, "began": began, "exposures": {exposure: [requests, failed]}}


def test_differences_of_all_proxies_count_once():
    cluster = Cluster()
    cluster.read(proxy("a", 500, 50), proxy("b", 70))
    cluster.read(proxy("a", 509, 51), proxy("a", 510, 52), proxy("b", 75))  # a proxy is its own sibling
    cluster.read(proxy("a", 510, 52), proxy("b", 80, 1))
    assert cluster.counted == (20, 3, 20)


def test_idle_exposures_store_nothing():
    cluster = Cluster()
    cluster.read(proxy("a", 500))
    cluster.read(proxy("a", 500))
    assert WEB not in {each.series.service for each in cluster.summaries}


def test_new_agent_counts_nothing_twice_and_leaves_a_gap():
    cluster = Cluster()
    cluster.read(proxy("a", 0, began=5))
    cluster.read(proxy("a", 10, 1, began=5))
    cluster.restart_agent()
    cluster.read(proxy("a", 20, 2, began=5))
    cluster.read(proxy("a", 30, 3, began=5))
    assert cluster.counted == (20, 2, 20)


def test_new_proxy_counts_from_its_start_and_a_lost_one_leaves_a_gap():
    cluster = Cluster()
    cluster.read(proxy("a", 100))
    cluster.read(proxy("a", 110), proxy("b", 4, 1, began=16))
    assert cluster.counted == (14, 1, 10)
    cluster.read(proxy("b", 6, 1, began=16))
    assert cluster.counted == (16, 1, 10)


def test_unready_proxy_returns_with_its_failures():
    cluster = Cluster()
    cluster.read(proxy("a", 0), proxy("b", 100))
    cluster.read(proxy("a", 0))
    cluster.read(proxy("a", 0), proxy("b", 130, 30))
    assert cluster.counted[:2] == (30, 30)


def test_forgotten_proxy_does_not_count_twice():
    cluster = Cluster()
    cluster.read(proxy("a", 0))
    cluster.read(proxy("b", 7, began=16))
    for number in range(MAX_ABSENT + 1):
        cluster.read(proxy(str(number), 0))
    cluster.read(proxy("b", 7, began=16))
    assert cluster.counted[0] == 7


@pytest.mark.parametrize(
    ("proxies", "fault"),
    [
        pytest.param([], {"unreadable": ["shop"]}, id="unreadable"),
        pytest.param([proxy("a", 5)], {"is_complete": False}, id="incomplete"),
        pytest.param([proxy("a", 5), None], {}, id="sibling without totals"),
        pytest.param([], {}, id="no totals"),
        pytest.param([proxy("a", 5, 6)], {}, id="more failures than requests"),
        pytest.param([proxy("a", float("nan"))], {}, id="no number"),
        pytest.param([proxy("a", 5, exposure="$(reboot)")], {}, id="invalid name"),
    ],
)
def test_time_around_a_bad_reading_is_not_measured(proxies, fault):
    cluster = Cluster()
    cluster.read(proxy("a", 0))
    cluster.read(*proxies, **fault)
    cluster.read(proxy("a", 10, 2))
    cluster.read(proxy("a", 10, 2))
    assert cluster.counted == (10, 2, 10)


def test_time_is_measured_only_if_all_namespaces_are():
    cluster = Cluster(["shop", "web"])
    for _ in range(3):
        cluster.read(proxy("a", 0))
    for _ in range(3):
        cluster.read(proxy("a", 0), unreadable=["web"])
    cluster.namespaces = ["shop"]
    cluster.read(proxy("a", 0))
    assert cluster.counted[2] == 20


def test_namespace_cannot_count_for_an_exposure_that_it_does_not_call():
    cluster = Cluster()
    cluster.read(proxy("a", 0))
    cluster.read(proxy("a", 9, 9, exposure="bank/pay"))
    assert cluster.counted[:2] == (0, 0)


def test_merged_windows_keep_the_counts_and_the_measured_time():
    minute = [create_counts("aks", WEB, requests=10, failed=1), create_measured_time("aks", 50)]
    merged = map(Summary.from_json, merge_windows(minute * 3, 0, 900))
    assert [each.reasons for each in merged] == [{"ok": 27, "failed": 3}, {"measured_s": 150}]
