"""Test that the callers' requests decide the verdict of ``status`` and ``trace``, although the test request works."""

import json
from dataclasses import replace

import pytest

from cli import test_trace_exposures
from cli.test_verdict import KEY, SERVICE
from fakes import evidence
from meshkit.api.traces import federated_traces
from meshkit.base.errors import ForbiddenError
from meshkit.diagnosis.trace.common.shared_evidence import DataSource
from meshkit.diagnosis.trace.mesh.sidecar_diagnosis import diagnose as diagnose_sidecars
from meshkit.services.expose.requests import record_reader
from meshkit.services.expose.requests.recorded_requests import Record, RecordedRequest

shop = test_trace_exposures.shop
GOOD = {"at": 0, "key": KEY, "source": "aks", "destination": "eks", "outcome": "ok", "method": "GET", "path": "/"}
TOTAL = 300


@pytest.fixture
def diagnose(shop, monkeypatch):
    """Return a function that records some bad requests among good ones, and returns the result of the trace."""

    def run(number, exit_code, **fields):
        bad = RecordedRequest(**GOOD | {"outcome": "failed", "stage": "application"} | fields)
        good = RecordedRequest(**GOOD, pod="web-1", caller="cart-1")
        record = Record((*(replace(bad, age_s=age) for age in range(number)), *[good] * (TOTAL - number)))
        monkeypatch.setattr(record_reader, "read", lambda *_, **__: record)
        failed = 0 if bad.outcome == "slow" else number
        outcomes = {"requests": TOTAL, "failed": failed, "unanswered": 0, "slow": number - failed, "period_s": 22}
        shop.status["outcomes"] = {KEY: outcomes | {"by_callers": failed if bad.stage == "caller" else 0}}
        traced = json.loads(shop.run("trace aks/web eks/shop/api -o json", code=exit_code).out)
        problems = json.loads(shop.run("status -o json", code=exit_code).out)["problems"]
        assert not traced["cause"] or traced["cause"]["code"] in [each["code"] for each in problems]
        return traced

    return run


@pytest.mark.parametrize(
    ("fields", "code", "hop", "words"),
    [
        ({"path": "/orders", "status": 500}, "requests_failing", "service", "GET /orders, status 500"),
        ({"pod": "web-7", "node": "n2"}, "requests_failing", "service", "all 15 went to pod web-7 on node n2"),
        ({"caller": "cart-2", "stage": "caller"}, "caller_requests_failing", "lookup", "all 15 came from pod cart-2"),
        ({"caller": "cart-2", "stage": "between"}, "requests_failing", "network", "between the proxies"),
    ],
)
def test_small_share_of_failures_breaks_path_at_their_place(diagnose, fields, code, hop, words):
    found = diagnose(15, exit_code=1, **fields)

    assert (found["verdict"], found["cause"]["code"], found["first_broken"]) == ("broken", code, hop)
    assert words in found["cause"]["evidence"]


def test_slow_requests_are_a_warning(diagnose):
    found = diagnose(15, exit_code=0, outcome="slow", duration_s=2)

    assert (found["verdict"], found["cause"]["code"]) == ("degraded", "requests_slow")


def test_application_passes_only_after_enough_real_requests(shop, diagnose):
    idle = json.loads(shop.run("trace aks/web eks/shop/api -o json").out)
    busy = diagnose(1, exit_code=0)

    assert [each["verdict"] for each in (idle, busy)] == ["healthy", "healthy"]
    assert [each["hops"][-1]["verdict"] for each in (idle, busy)] == ["unknown", "passes"]


@pytest.mark.parametrize(
    ("avoided", "verdict", "ending"),
    [
        ([], "unknown", "300 real calls in the last minute, but too few at pod web-2 to show a partial fault"),
        (["10.0.0.9"], "degraded", "minute; the proxies avoid pod web-2, because 10 of its 10 requests failed"),
    ],
)
def test_many_requests_are_never_called_too_few(shop, diagnose, avoided, verdict, ending):
    shop.eks.patch(SERVICE, {"spec": {"selector": {"app": "backend"}}})
    shop.put_pod("eks", "web-1", "10.0.0.8", is_ready=True)
    shop.put_pod("eks", "web-2", "10.0.0.9", is_ready=True)
    outcomes = {"requests": 10, "failed": 10, "unanswered": 0}
    shop.status["avoided_pods"] = {KEY: [{"address": each, "outcomes": outcomes} for each in avoided]}
    shop.status["failing_handshakes"] = ["eks"]  # an earlier hop has the trace's cause

    application = diagnose(0, exit_code=0)["hops"][-1]

    assert application["verdict"] == verdict
    assert application["detail"].endswith(ending)


def test_trace_of_sidecars_blames_no_hop_behind_untested_network(shop, monkeypatch):
    denied = {DataSource("probes", "aks"): ForbiddenError('cannot get resource "pods/exec"')}
    lost = evidence.with_destination(evidence.closed(evidence.healthy()), sidecar=None, gateway=None)
    lost = replace(lost, measurements={}, unavailable=denied)
    blaming = replace(diagnose_sidecars(lost), verdict="broken", first_broken="destination sidecar")
    monkeypatch.setattr(federated_traces.sidecar_tracer, "Trace", lambda *_, **__: lambda: lost)
    monkeypatch.setattr(federated_traces.sidecar_follow_ups, "conclude", lambda *_: blaming)

    error = shop.run("trace aks/mesh-probe-aks eks/mesh-probe-eks", code=1).err

    assert "testing the network needs pods/exec" in error
    assert error.endswith("meshkit trace aks/web eks/shop/api\n")


@pytest.mark.parametrize(("number", "exit_code", "verdict"), [(4, 0, "healthy"), (20, 1, "broken")])
def test_stalled_connections_count_by_their_share(shop, diagnose, number, exit_code, verdict):
    shop.status["stalls"] = {KEY: {"10.0.0.7": number}}

    assert diagnose(0, exit_code)["verdict"] == verdict


def test_application_is_not_blamed_for_requests_that_never_reach_it(shop, diagnose):
    shop.status["undelivered"] = {KEY: 6}

    cause = diagnose(15, exit_code=1, path="/upload", outcome="abandoned")["cause"]

    assert cause["hop"] == "destination sidecar"
    assert "MTU" in cause["fix"]
    assert diagnose(15, exit_code=1, status=500)["cause"]["hop"] == "service"
