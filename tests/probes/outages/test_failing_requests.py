"""Test the outages that come from the proxies' reports of real requests."""

import json
import math
from collections import Counter
from dataclasses import replace

import pytest

from meshkit.api.probe_verdicts import evaluate_objective
from meshkit.base.pod.log import RequestError
from meshkit.cli.probe.probe_output import render
from meshkit.probes.pod.outages.failing_requests import MAX_RATE, ProxyReader
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.request_windows import create_counts
from probes.outages.simulation import START, STEP_S, BadLink, Fault, Simulation, layers, target

PAIR = layers("aks", "eks")
BOTH = ["Outage: aks → eks/shop/web (requests)", "Resolved: aks → eks/shop/web (requests)"]
QUIET = {"requests": [], "avoided_pods": [], "is_complete": True}
WINDOW_S = 60


def fail(began, ended=math.inf, failed=40, key="requests", **values):
    """Return a function that adds a row to a page, for as long as a proxy with few requests would."""
    row = {"exposure": "shop/web", "destination": "eks", "requests": 40, "failed": failed, "is_failing": failed >= 8}
    row |= {"detail": f"{failed} of 40 recent requests failed: status 500", "is_from_application": True} | values

    def add(page, now):
        if began <= now < ended + WINDOW_S:
            page[key] = [*page.get(key, ()), row | {"age_s": max(0, now - ended)}]

    return add


def hide(began, ended, *, is_partly=False):
    def change(page, now):
        if began <= now < ended:
            if not is_partly:
                raise RequestError("timed out")
            page |= QUIET | {"is_complete": False}

    return change


class Traffic(Simulation):
    """A simulation in which aks also reads the proxies of namespace shop."""

    def __init__(self, *changes, probes=PAIR, faults=(), link=None):
        super().__init__(probes, *faults, link=link)
        self._changes = changes
        self.reader = ProxyReader(lambda: self.now, self._read)

    def run(self, until):
        while self.now < until:
            super().run(self.now + STEP_S)
            if reading := self.reader.read_next(["shop"]):
                self.ledgers["aks"].add_reading("aks", reading)
        return self

    @property
    def report(self):
        return ProbeReport("mesh", START, START + self.now, (), outages=tuple(self.outages))

    def _read(self, _namespace):
        page = dict(QUIET)
        for change in self._changes:
            change(page, self.now)
        return page


def test_failing_requests_are_an_outage_with_counts_and_a_command():
    run = Traffic(fail(60, 200)).run(120)
    (first,) = run.messages
    assert first.lines[0].endswith("requests: at the peak, 40 of 40 recent requests failed: status 500")
    assert first.command == "meshkit traffic shop/web --requests --federation mesh"
    assert not run.report.succeeded
    for form in ("table", "html"):
        assert "meshkit traffic shop/web --requests" in render(run.report, form)
    assert "<failure" in render(run.report, "junit")
    assert json.loads(render(run.report, "json"))["outages"][0]["layer"] == "requests"

    assert run.run(700).titles == BOTH
    assert [each.ended for each in run.outages] == [START + 200]
    assert run.report.succeeded


@pytest.mark.parametrize(("counted", "is_met"), [("shop/web", True), ("shop/other", False)])
def test_only_its_own_budget_allows_an_outage_of_requests(counted, is_met):
    counts = create_counts("aks", counted, requests=100_000, failed=40)
    report = replace(Traffic(fail(60, 200)).run(120).report, request_windows=(counts,))
    assert evaluate_objective(report, 99.9).succeeded == is_met


def test_bursts_of_a_rollout_and_unreadable_proxies_start_nothing():
    run = Traffic(fail(60, 63), fail(85, 87), fail(110, 112), hide(200, 400)).run(300)
    assert run.reader.problems == {"shop": "timed out"}
    assert (run.run(500).outages, run.reader.problems) == ([], {})


@pytest.mark.parametrize("is_partly", [False, True])
def test_unreadable_proxies_and_a_restart_end_nothing(is_partly):
    run = Traffic(fail(20), hide(100, 600, is_partly=is_partly)).run(300).restart(20).run(700)
    assert (run.titles, [each.ended for each in run.outages]) == (BOTH[:1], [None])


def test_proxies_that_stay_unreadable_are_no_recovery():
    run = Traffic(fail(20), hide(100, math.inf)).run(800)
    assert run.titles == [BOTH[0], "Closed without recovery: aks → eks/shop/web (requests)"]


def test_relapses_send_one_message():
    run = Traffic(*(fail(at, at + 50) for at in range(20, 900, 200)))
    assert run.run(1400).titles == BOTH


def test_small_share_is_a_warning_that_hides_no_outage():
    run = Traffic(fail(20, failed=2), fail(300)).run(100)
    assert run.titles == []
    assert run.run(290).report.succeeded
    assert run.run(400).titles == ["Warning: aks → eks/shop/web (requests)", BOTH[0]]


def test_avoided_pod_is_a_warning():
    run = Traffic(fail(20, key="avoided_pods", detail="the proxies avoid pod web-7")).run(120)
    assert run.titles == ["Warning: aks → eks/shop/web (application)"]
    assert "the proxies avoid pod web-7, after 40 of 40 requests failed there" in run.lines[0]


def test_cut_link_is_one_outage_for_all_services():
    services = [fail(at, 600, exposure=f"shop/s{at}", is_from_application=False) for at in (60, 70, 500)]
    run = Traffic(*services, faults=[Fault(60, 600)]).run(1100)
    assert run.titles == ["Outage: aks → eks (network)", "Resolved: aks → eks (network)"]
    assert run.summary == ["aks ↔ eks network down"]
    assert "real requests (shop/s500, shop/s60, shop/s70)" in run.lines[1]


@pytest.mark.parametrize(
    ("fault", "is_from_application"), [(Fault(60, 120), False), (Fault(60, names=(": rpc",)), False), (Fault(60), True)]
)
def test_link_hides_no_failures_that_it_does_not_explain(fault, is_from_application):
    run = Traffic(fail(60, is_from_application=is_from_application), faults=[fault]).run(250)
    assert run.titles[1:] == BOTH[:1]


def test_probe_of_the_same_service_adds_no_message():
    run = Traffic(fail(60, 200), probes=[target("web")], faults=[Fault(60, 200, reason="http_status")]).run(700)
    assert (len(run.titles), run.summary) == (2, ["aks → eks/shop/web requests down"])


@pytest.mark.parametrize("values", [{"exposure": "shop/web; id"}, {"requests": math.nan}, {"destination": None}])
def test_invalid_page_counts_as_unreadable(values):
    run = Traffic(fail(0, **values)).run(100)
    assert (run.outages, run.reader.problems) == ([], {"shop": "the proxy's page is invalid"})


def test_many_quiet_namespaces_are_read_at_a_limited_rate():
    now = 0.0
    reader = ProxyReader(lambda: now, lambda _: QUIET)
    names = [f"team-{number}" for number in range(100)]
    readings = Counter()
    while now < 100:
        if reading := reader.read_next(names):
            readings[reading.namespace] += 1
        now += reader.pause_s
    assert readings == dict.fromkeys(names, MAX_RATE)


def test_symptoms_of_one_pod_are_one_outage_that_ends_with_the_last():
    avoided = fail(70, 600, key="avoided_pods", detail="the proxies avoid pod web-7")
    probe = Fault(60, 100, reason="http_status")
    run = Traffic(fail(60, 100), avoided, probes=[target("web")], faults=[probe])

    assert [each.severity for each in run.run(110).outages] == ["critical"]
    assert [(each.severity, each.ended) for each in run.run(590).outages] == [("warning", None)]
    assert "the proxies avoid pod web-7" in run.lines[0]
    assert len(run.titles) == 1
    assert [(each.severity, each.recovered) for each in run.run(1100).outages] == [("critical", START + 600)]
    assert [title.partition(":")[0] for title in run.titles] == ["Outage", "Resolved"]


def test_later_failure_of_all_pods_does_not_hide_in_an_avoided_pod():
    run = Traffic(fail(20, key="avoided_pods"), fail(300, 400)).run(600)
    assert [(each.severity, bool(each.ended)) for each in run.outages] == [("warning", False), ("critical", True)]


def test_pod_that_differs_from_its_siblings_is_a_warning():
    run = Traffic(fail(20, 200, key="differing_pods", detail="pod web-7 returns status 401")).run(700)
    assert run.titles == [f"{word}: aks → eks/shop/web (application)" for word in ("Warning", "Warning resolved")]
    assert run.lines[0].endswith("application: pod web-7 returns status 401")


@pytest.mark.parametrize(("loss", "outages"), [(0.01, 2), (0.12, 1)])
def test_loss_explains_only_a_similar_share_of_failed_requests(loss, outages):
    run = Traffic(fail(200, failed=6, is_from_application=False), link=BadLink(100, loss=loss))
    assert len(run.run(400).outages) == outages
