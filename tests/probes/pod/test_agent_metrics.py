"""Test metrics and their formats for Prometheus and OpenTelemetry."""

from __future__ import annotations

import json
import math
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from types import SimpleNamespace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshkit.base.errors import UnreachableError
from meshkit.base.pod import prometheus
from meshkit.base.pod.prometheus import MetricFamily
from meshkit.probes.evaluation.probe_summary import Sketch, Summary
from meshkit.probes.pod import agent_metrics
from meshkit.probes.pod.agent_metrics import BOUNDS, Histogram, Metrics
from meshkit.probes.pod.run_command import Collector
from meshkit.probes.sample import Sample, Series

LINE = re.compile(r'([a-z_]+)(?:\{((?:[a-z_]+="(?:[^"\\\n]|\\["\\n])*",?)*)\})? (\S+)')


def result(series: Series, seconds: float = 0.07, reason: str = "ok", **more: Any) -> list[Summary]:
    """Return the result of a probe with two phases."""
    phases = {"connect": seconds, "tls": seconds} if reason == "ok" else {}
    summary = Summary(series, 0.0, 0.2)
    summary.add(Sample(reason, phases=phases, rtt_s=seconds if phases else None, rtt_source="kernel", **more))
    return [summary]


def _lines(metrics: Metrics) -> dict[str, float]:
    text = prometheus.format_metrics(metrics.families())
    found = {}
    for line in text.splitlines():
        if not line.startswith("#"):
            assert LINE.fullmatch(line), line
            name, _, value = line.rpartition(" ")
            assert name not in found
            found[name] = float(value)
    return found


def _value(metrics: Metrics, begin: str) -> float | None:
    return next((value for name, value in _lines(metrics).items() if name.startswith(begin)), None)


def test_expected_refusal_counts_as_success() -> None:
    metrics = Metrics("aks")
    series = Series("aks", "eks", "web", "mesh")
    metrics.keep_only([series], {series})
    metrics.add(result(series, reason="denied"))
    assert _value(metrics, "probe_success") == 1
    metrics.add(result(series))
    assert _value(metrics, "probe_success") == 0
    results = {name.partition("result=")[2]: n for name, n in _lines(metrics).items() if "probes_total" in name}
    assert results == {'"success",reason="denied"}': 1, '"failure",reason="ok"}': 1}
    metrics.keep_only([series])
    assert _value(metrics, "probe_success") is None


def test_prober_fault_does_not_change_probe_success() -> None:
    metrics = Metrics("aks")
    series = Series("aks", "eks", "web", "mesh")
    metrics.add(result(series, reason="no_identity"))
    assert _value(metrics, "probe_success") is None
    assert _value(metrics, "meshkit_probes_total") == 1


def test_metrics_have_labels_for_result_reason_phase_and_clock() -> None:
    metrics = Metrics("aks")
    series = Series("aks", "eks", "web", "mesh")
    metrics.add(result(series, 0.07))
    metrics.add(result(series, 0.3, retransmits=2))
    metrics.add(result(series, reason="timeout_tls"))
    metrics.add([Summary(series, 0.0, 0.2, skipped=3)])
    labels = 'src_cluster="aks",dst_cluster="eks",service="web",probe="mesh"'
    lines = _lines(metrics)
    assert lines[f'meshkit_probes_total{{{labels},result="success",reason="ok"}}'] == 2
    assert lines[f'meshkit_probes_total{{{labels},result="failure",reason="timeout_tls"}}'] == 1
    assert lines[f'meshkit_probe_duration_seconds_count{{{labels},phase="tls"}}'] == 2
    assert lines[f'meshkit_probe_duration_seconds_sum{{{labels},phase="tls"}}'] == pytest.approx(0.37)
    assert lines[f'meshkit_probe_rtt_seconds_bucket{{{labels},source="kernel",le="0.08"}}'] == 1
    assert lines[f'meshkit_probe_rtt_seconds_bucket{{{labels},source="kernel",le="+Inf"}}'] == 2
    assert lines[f'meshkit_probe_rtt_seconds_sum{{{labels},source="kernel"}}'] == pytest.approx(0.37)
    assert lines[f"meshkit_probes_resent_total{{{labels}}}"] == 1
    assert lines[f"meshkit_probes_skipped_total{{{labels}}}"] == 3
    assert lines[f"probe_success{{{labels}}}"] == 0
    assert not any("timeout_tls" in name and "duration" in name for name in lines)  # a phase not reached is not 0


def test_metrics_contain_certificate_validity() -> None:
    metrics = Metrics("aks")
    metrics.add(result(Series("aks", "eks", "web", "gateway"), certificate=(1e9, 2e9)))
    metrics.set_certificate(Series("aks", "aks", "mesh-probe-aks", "identity"), (3e9, 4e9))
    metrics.keep_only([])
    lines = _lines(metrics)
    assert [v for n, v in lines.items() if "cert_not_before" in n] == [3e9]
    assert [v for n, v in lines.items() if "cert_not_after" in n] == [4e9]
    assert not any(name.startswith("probe_success") for name in lines)


@given(st.text(max_size=20), st.floats(min_value=0, max_value=1e6))
def test_exposition_escapes_labels(service: str, value: float) -> None:
    metrics = Metrics("aks")
    metrics.add(result(Series("aks", "eks", service.replace("\r", ""), 'a"\\\n%d{}'), value or 0.1))
    text = prometheus.format_metrics(metrics.families())
    assert all(line.startswith("#") or LINE.fullmatch(line) for line in text.split("\n")[:-1])


@given(st.lists(st.floats(min_value=1e-6, max_value=100), max_size=50))
def test_histogram_buckets_are_cumulative(values: list[float]) -> None:
    # Values within 0.1% of a limit may be in the next bucket.
    sketch = Sketch()
    for value in values:
        sketch.add(value)
    histogram = Histogram().add(sketch)
    text = prometheus.format_metrics([MetricFamily("h", "histogram", "Help.", [((("a", "b"),), histogram)])])
    found = {m[1]: int(m[2]) for m in re.finditer(r'le="([^"]+)"\} (\d+)', text)}
    for bound in BOUNDS:
        assert sum(v <= bound * 0.998 for v in values) <= found[str(bound)] <= sum(v <= bound * 1.002 for v in values)
    assert found["+Inf"] == len(values)


def test_ten_thousand_lines_are_formatted_within_50_ms() -> None:
    metrics = Metrics("aks")
    for number in range(160):
        metrics.add(result(Series("aks", "eks", f"service-{number}", "mesh")))
    spent = []
    for _ in range(7):
        begin = time.thread_time()  # the time of this thread, because others use the machine too
        text = prometheus.format_metrics(metrics.families())
        spent.append(time.thread_time() - begin)
    assert len(text.splitlines()) > 10_000
    assert min(spent) < 0.05


def test_otlp_has_same_values_as_exposition() -> None:
    metrics = Metrics("aks")
    metrics.add(result(Series("aks", "eks", "web", "mesh"), 0.07))
    document = agent_metrics.create_otlp_request(metrics.families(), 100.0, 160.0, (("service.name", "agent"),))
    (resource,) = json.loads(json.dumps(document))["resourceMetrics"]
    assert resource["resource"]["attributes"] == [{"key": "service.name", "value": {"stringValue": "agent"}}]
    found = {metric["name"]: metric for metric in resource["scopeMetrics"][0]["metrics"]}
    total = found["meshkit_probes_total"]["sum"]
    assert (total["aggregationTemporality"], total["isMonotonic"]) == (2, True)
    (point,) = total["dataPoints"]
    assert (point["asInt"], point["startTimeUnixNano"], point["timeUnixNano"]) == ("1", "100000000000", "160000000000")
    histogram = found["meshkit_probe_rtt_seconds"]["histogram"]["dataPoints"][0]
    assert histogram["explicitBounds"] == list(BOUNDS)
    assert len(histogram["bucketCounts"]) == len(BOUNDS) + 1
    assert sum(map(int, histogram["bucketCounts"])) == int(histogram["count"]) == 1
    assert histogram["sum"] == pytest.approx(0.07)


def test_otlp_units_keep_names_in_prometheus() -> None:
    # Prometheus adds each unit to the name, unless the name already contains the unit.
    metrics = Metrics("aks")
    metrics.add(result(Series("aks", "eks", "web", "mesh"), 0.07))
    (resource,) = agent_metrics.create_otlp_request(metrics.families(), 100.0, 160.0, ())["resourceMetrics"]
    units = {metric["name"]: metric["unit"] for metric in resource["scopeMetrics"][0]["metrics"]}
    assert (units["probe_success"], units["probe_duration_seconds"]) == ("", "s")
    assert {unit for name, unit in units.items() if not name.endswith("_seconds")} == {""}


@contextmanager
def collector(status: int) -> Iterator[tuple[str, list[Any]]]:
    """Start a fake OpenTelemetry collector. Return its URL and the received bodies."""
    got: list[Any] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            got.append((self.path, json.loads(self.rfile.read(int(self.headers["Content-Length"])))))
            self.send_response(status)
            self.end_headers()

        def log_message(self, format: str, *args: Any) -> None:  # noqa: A002, the name is http.server's
            pass

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    thread = Thread(target=server.serve_forever, kwargs={"poll_interval": 0.02})
    thread.start()
    try:
        yield f"http://127.0.0.1:{server.server_address[1]}", got
    finally:
        server.shutdown()
        server.server_close()
        thread.join()


def test_export_sends_metrics() -> None:
    with collector(200) as (url, got):
        agent_metrics.export_otlp(f"{url}/", Metrics("aks").families(), 1.0, ())
    ((path, document),) = got
    assert path == "/v1/metrics"
    assert document["resourceMetrics"]


def test_export_raises_error_if_refused() -> None:
    with collector(503) as (url, _), pytest.raises(UnreachableError, match="HTTP 503"):
        agent_metrics.export_otlp(url, Metrics("aks").families(), 1.0, ())


def test_exposition_contains_only_numbers() -> None:
    metrics = Metrics("aks")
    metrics.add(result(Series("aks", "eks", "web", "mesh")))
    assert all(math.isfinite(value) for value in _lines(metrics).values())


def test_samples_of_one_window_fall_into_their_own_buckets() -> None:
    collector, metrics = Collector(single=True), Metrics("aks")
    probed: Any = SimpleNamespace(series=Series("aks", "eks", "web", "mesh"))
    for seconds in (0.004, 0.9):
        collector.add(probed, Sample("ok", phases={"tls": seconds}, late_s=seconds))
    metrics.add(collector.close())
    lines = prometheus.format_metrics(metrics.families()).splitlines()
    for name in ("meshkit_probe_duration_seconds_bucket", "meshkit_scheduler_lag_seconds_bucket"):
        counts = {line.split('"')[-2]: line.split()[-1] for line in lines if line.startswith(name)}
        assert [counts[bound] for bound in ("0.0025", "0.005", "0.5", "1.0")] == ["0", "1", "1", "2"]
