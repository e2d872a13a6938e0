"""Test the proxies' counters and metrics."""

import re

import pytest

from compatibility.surface import ROOT
from meshkit.services.expose.pod import traffic_counters
from meshkit.services.expose.pod.proxy_names import MEMORY
from meshkit.services.expose.pod.proxy_view import View
from meshkit.services.expose.pod.relay.relay_contract import Counters, Tally
from meshkit.services.expose.pod.relay.relay_state import MEMORY_REFUSAL

STATS = {"upstream_rq_5xx": 1, "grpc.total": 9, "grpc.5": 4, "grpc.14": 3, "upstream_rq_time": [(2.5, 4), (72.5, 2)]}


def create_page(protocol, detail=""):
    view = View({"imports": [{"key": "web.80", "name": "web", "port": 80, "protocol": protocol}]})
    found = {"state": "ready", "weight": 1, "rtt_s": 0.07, "detail": detail}
    stats = {f"cluster.to.web.80.eks.{name}": value for name, value in STATS.items()}
    assert all(re.search(traffic_counters.PATTERN, name) for name in stats)
    status = {"exports": {}, "imports": {"web.80": {"eks": found}}, "avoided_pods": {}}
    return traffic_counters.create_page(view, status, stats, Counters(uptime_s=0, tallies={}, events={}))


@pytest.mark.parametrize(("protocol", "errors", "is_timed"), [("http", 1, True), ("grpc", 3, True), ("tcp", 0, False)])
def test_errors_and_times_depend_on_the_protocol(protocol, errors, is_timed):
    (flow,) = create_page(protocol)["flows"]
    assert (flow["errors"], bool(flow["times_ms"])) == (errors, is_timed)


def test_unreachable_peer_has_no_round_trip():
    assert "rtt_seconds{" not in traffic_counters.format_metrics("aks", create_page("http", "timeout"))


def test_metrics_are_documented_and_buckets_cumulative():
    text = traffic_counters.format_metrics("aks", create_page("http"))
    reference = (ROOT / "docs/reference/metrics.md").read_text()
    assert all(f"| `{name}` | {kind} |" in reference for name, kind in re.findall(r"# TYPE (\S+) (\S+)", text))
    buckets = dict(re.findall(r'le="(.+)"} (\d+)', text))
    assert [buckets[bound] for bound in ("0.001", "0.05", "0.075", "+Inf")] == ["0", "4", "6", "6"]


def test_tcp_ports_have_the_counters_of_the_relay():
    port = {"key": "db.5432", "name": "db", "port": 5432, "protocol": "tcp"}
    export = port | {"callers": {"a": "aks", "b": "eks"}, "jwt": None, "host": "db.example"}
    view = View({"datacenter": "eks", "imports": [port], "exports": [export]})
    found = {"state": "ready", "weight": 1, "rtt_s": 0.07, "detail": ""}
    status = {"exports": {}, "imports": {"db.5432": {"eks": found}}, "avoided_pods": {}, "open": {}}
    called = Tally(requests=9, errors=2, resets=4, sent_bytes=100, received_bytes=200, open=1)
    tallies = {"to.db.5432.eks": called, "app.db.5432": called | {"resets": 7}}

    page = traffic_counters.create_page(view, status, {}, Counters(uptime_s=0, tallies=tallies, events={}))

    (flow,) = page["flows"]
    assert [flow[name] for name in ("requests", "errors", "sent_bytes", "received_bytes")] == [9, 2, 100, 200]
    assert [each["resets"] for each in page["served"]] == [7]
    text = traffic_counters.format_metrics("eks", page)
    assert re.findall(r'resets_total{src_cluster="(\w+)".*} (\d+)', text) == [("eks", "4")]


@pytest.mark.parametrize(
    ("event", "limit"),
    [(MEMORY_REFUSAL, MEMORY), ("cluster.to.db.5432.eks.upstream_cx_overflow", "to.db.5432.eks")],
)
def test_refusal_of_the_relay_is_a_reached_limit(event, limit):
    assert list(traffic_counters.Refusals().add({event: 1})) == [limit]
