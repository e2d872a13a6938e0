"""Test the proxies' counters and metrics."""

import re

import pytest

from compatibility.surface import ROOT
from meshkit.services.expose.pod import traffic_counters
from meshkit.services.expose.pod.envoy_lines import Endings
from meshkit.services.expose.pod.proxy_view import View

STATS = {"upstream_rq_5xx": 1, "grpc.total": 9, "grpc.5": 4, "grpc.14": 3, "upstream_rq_time": [(2.5, 4), (72.5, 2)]}


def create_page(protocol, detail=""):
    view = View({"imports": [{"key": "web.80", "name": "web", "port": 80, "protocol": protocol}]})
    found = {"state": "ready", "weight": 1, "rtt_s": 0.07, "detail": detail}
    stats = {f"cluster.to.web.80.eks.{name}": value for name, value in STATS.items()}
    assert all(re.search(traffic_counters.PATTERN, name) for name in stats)
    status = {"exports": {}, "imports": {"web.80": {"eks": found}}, "avoided_pods": {}}
    return traffic_counters.create_page(view, status, stats, Endings())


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


def test_metrics_add_cut_connections_to_the_flow_of_their_caller():
    port = {"key": "db.5432", "name": "db", "port": 5432, "protocol": "tcp"}
    export = port | {"callers": {"a": "aks", "b": "eks"}, "jwt": None, "host": "db.example"}
    view = View({"datacenter": "eks", "imports": [port], "exports": [export]})
    found = {"state": "ready", "weight": 1, "rtt_s": 0.07, "detail": ""}
    endings = Endings(cut={"from.db.5432.aks": 2, "from.db.5432.eks": 3, "to.db.5432.eks": 4})
    status = {"exports": {}, "imports": {"db.5432": {"eks": found}}, "avoided_pods": {}, "open": {}}
    page = traffic_counters.create_page(view, status, {}, endings)
    text = traffic_counters.format_metrics("eks", page)
    assert re.findall(r'resets_total{src_cluster="(\w+)".*} (\d+)', text) == [("eks", "7"), ("aks", "2")]
