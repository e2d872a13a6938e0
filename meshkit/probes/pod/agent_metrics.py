"""Collect an agent's metrics since its start, for Prometheus and for OpenTelemetry.

Prometheus scrapes them from a page. A collector gets them as OTLP JSON over HTTP (opentelemetry-proto 1.x,
metrics/v1). Values are cumulative since the agent started, so the next export makes up for a failed one.
"""

from __future__ import annotations

import json
from bisect import bisect_left
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from time import time
from typing import Any, NamedTuple

from meshkit.base.errors import UnreachableError
from meshkit.base.pod.pod_http import request
from meshkit.base.pod.prometheus import Labels, MetricFamily
from meshkit.probes.evaluation.probe_summary import Sketch, Summary, get_bucket_value
from meshkit.probes.pod.config_map_client import convert_errors
from meshkit.probes.probe import add_labels
from meshkit.probes.reasons import INCONCLUSIVE, OK, REFUSALS, UNCHECKED
from meshkit.probes.sample import Series

BOUNDS = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.02, 0.04, 0.06, 0.08, 0.1, 0.15, 0.2, 0.3, 0.5, 1.0, 2.5, 10.0)
"""Upper limits of the buckets in seconds."""


class Histogram(NamedTuple):
    """A histogram: the number of values per bucket, and the sum of all values. The last bucket has no upper limit."""

    counts: tuple[int, ...] = (0,) * (len(BOUNDS) + 1)
    total: float = 0.0
    bounds: tuple[float, ...] = BOUNDS

    def add(self, values: Sketch) -> Histogram:
        """Return a copy of the histogram that includes more values."""
        counts = [*self.counts]
        for bucket, number in values.buckets.items():
            counts[bisect_left(BOUNDS, get_bucket_value(bucket))] += number
        return Histogram(tuple(counts), self.total + values.total)

    def add_equal(self, total: float, number: int) -> Histogram:
        """Return a copy of the histogram that includes a number of equal values with this sum."""
        counts = [*self.counts]
        counts[bisect_left(BOUNDS, total / max(1, number))] += number
        return Histogram(tuple(counts), self.total + total)


def get_labels(series: Series) -> Labels:
    """Return the labels of a series' metrics."""
    return (
        ("src_cluster", series.source),
        ("dst_cluster", series.destination),
        ("service", series.service),
        ("probe", series.probe),
    )


class SeriesMetrics:
    """The metrics of one series. ``failing`` counts the unexpected results since the last expected one."""

    def __init__(self, series: Series, *, expects_refusal: bool = False) -> None:
        self.expects_refusal = expects_refusal
        self.labels = get_labels(series)
        self.phases: dict[str, Histogram] = {}
        self.rtts: dict[str, Histogram] = {}
        self.reasons: dict[str, int] = {}
        self.resent = 0
        self.recovered = 0
        self.skipped = 0
        self.certificate: tuple[float, float] | None = None
        self.succeeded: int | None = None
        self.failing = 0
        self.duration_s: float | None = None

    def add(self, summary: Summary) -> None:
        """Add a summary to the metrics. It must have at most one sample, because it keeps only sums of phases."""
        for reason, number in summary.reasons.items():
            self.reasons[reason] = self.reasons.get(reason, 0) + number
        self.resent += summary.resent
        self.recovered += bool(summary.fault) and not summary.failed
        self.skipped += summary.skipped
        for name, (spent, number) in summary.phases.items():
            self.phases[name] = self.phases.get(name, Histogram()).add_equal(spent, number)
        if summary.rtt.count:
            self.rtts[summary.rtt_source] = self.rtts.get(summary.rtt_source, Histogram()).add(summary.rtt)
        self.update_gauges(summary)

    def update_gauges(self, summary: Summary) -> None:
        """Set the metrics that describe the last probe, or the last job."""
        if summary.certificate or OK in summary.reasons:
            self.certificate = summary.certificate
        self.duration_s = summary.total.mean or self.duration_s
        if reasons := summary.reasons.keys() - INCONCLUSIVE:
            self.succeeded = int(any(map(self.is_expected, reasons)))
            self.failing = 0 if self.succeeded else self.failing + sum(summary.reasons[each] for each in reasons)
        elif UNCHECKED in summary.reasons:
            self.succeeded = None  # the last result would look current

    def is_expected(self, reason: str) -> bool:
        """Return whether a probe's result is the expected one. For some series, a refusal is expected."""
        return reason in REFUSALS if self.expects_refusal else reason == OK


class Metrics:
    """All metrics of an agent. Not thread-safe."""

    def __init__(self, source: str) -> None:
        self.source = source
        self.started_at = time()
        self._counted: dict[Series, SeriesMetrics] = {}
        self._certified: set[Series] = set()
        self._refused_series: AbstractSet[Series] = frozenset()
        self._mesh_series: AbstractSet[Series] = frozenset()
        self._late = 0
        self._lag = Histogram()

    def add(self, results: Sequence[Summary]) -> None:
        """Add summaries of single samples to the metrics of their series."""
        for summary in results:
            self._get(summary.series).add(summary)
            self._late += summary.late
            self._lag = self._lag.add_equal(summary.latest_s, summary.sent)

    def set_certificate(self, series: Series, validity: tuple[float, float]) -> None:
        """Store the validity period of the agent's own certificate."""
        self._certified = {series}
        self._get(series).certificate = validity

    def keep_only(
        self,
        wanted: Collection[Series],
        refused_series: AbstractSet[Series] = frozenset(),
        mesh_series: AbstractSet[Series] = frozenset(),
    ) -> None:
        """Remove series that are no longer probed, because their last values would look current.

        ``refused_series`` are series that should be refused. If a series is added to or removed from
        ``refused_series``, its metrics restart at 0. ``mesh_series`` receive certificates that Consul renews.
        """
        kept = {*wanted, *self._certified} - (refused_series ^ self._refused_series)
        self._refused_series = refused_series
        self._mesh_series = mesh_series
        self._counted = {series: counted for series, counted in self._counted.items() if series in kept}

    def _get(self, series: Series) -> SeriesMetrics:
        counted = self._counted.get(series)
        if counted is None:
            counted = SeriesMetrics(series, expects_refusal=series in self._refused_series)
            self._counted[series] = counted
        return counted

    def families(self, jobs: Sequence[SeriesMetrics] = ()) -> list[MetricFamily]:
        """Return all metrics with their current values. The series of CronJobs have only gauges."""
        counted = list(self._counted.values())
        renewed = {*self._mesh_series, *self._certified}
        of_mesh = [(each.labels, 1) for series, each in self._counted.items() if each.certificate and series in renewed]
        own = (("src_cluster", self.source),)
        late = [(own, self._late)]
        lag = [(own, self._lag)]
        return [
            *_list_counters(counted),
            *_list_gauges([*counted, *jobs]),
            MetricFamily("meshkit_tls_cert_from_mesh", "gauge", "1 for each certificate that Consul renews.", of_mesh),
            MetricFamily("meshkit_scheduler_late_total", "counter", "Probes that started more than 50 ms late.", late),
            MetricFamily("meshkit_scheduler_lag_seconds", "histogram", "Delay of the start of probes.", lag),
        ]


def _list_counters(shown: Sequence[SeriesMetrics]) -> Iterator[MetricFamily]:
    """Yield the histograms and counters of series."""
    yield MetricFamily(
        "meshkit_probe_duration_seconds",
        "histogram",
        "Duration of each phase of successful probes.",
        [((*c.labels, ("phase", name)), histogram) for c in shown for name, histogram in c.phases.items()],
    )
    yield MetricFamily(
        "meshkit_probe_rtt_seconds",
        "histogram",
        "Round-trip time, measured by the kernel or in user space.",
        [((*c.labels, ("source", name)), histogram) for c in shown for name, histogram in c.rtts.items()],
    )
    yield MetricFamily(
        "meshkit_probes_total",
        "counter",
        "Number of probes by result and reason. The result is failure if the reason is unexpected.",
        [
            ((*c.labels, ("result", "success" if c.is_expected(reason) else "failure"), ("reason", reason)), count)
            for c in shown
            for reason, count in c.reasons.items()
        ],
    )
    resent = [(c.labels, c.resent) for c in shown]
    skipped = [(c.labels, c.skipped) for c in shown]
    yield MetricFamily("meshkit_probes_resent_total", "counter", "Successful probes with a lost TCP packet.", resent)
    yield MetricFamily(
        "meshkit_probes_recovered_total",
        "counter",
        "Probes that succeeded after a failed address or attempt.",
        [(c.labels, c.recovered) for c in shown],
    )
    yield MetricFamily("meshkit_probes_skipped_total", "counter", "Probes that could not start on time.", skipped)


def _list_gauges(shown: Sequence[SeriesMetrics]) -> Iterator[MetricFamily]:
    """Yield the metrics that describe the last probe of each series."""
    certificates = [(c.labels, c.certificate) for c in shown if c.certificate]
    names = "meshkit_tls_cert_not_before_timestamp_seconds", "meshkit_tls_cert_not_after_timestamp_seconds"
    for place, (name, what) in enumerate(zip(names, ("Start", "End"), strict=True)):
        yield MetricFamily(
            name,
            "gauge",
            f"{what} of the validity period of the certificate in the chain that expires first.",
            [(labels, validity[place]) for labels, validity in certificates],
        )
    succeeded = [(c.labels, c.succeeded) for c in shown if c.succeeded is not None]
    yield MetricFamily("probe_success", "gauge", "Whether the last probe had the expected result.", succeeded)
    yield MetricFamily(
        "meshkit_probe_consecutive_failures",
        "gauge",
        "Probes with an unexpected result since the last expected one.",
        [(c.labels, c.failing) for c in shown if c.succeeded is not None],
    )
    durations = [(c.labels, c.duration_s) for c in shown if c.duration_s is not None]
    yield MetricFamily("probe_duration_seconds", "gauge", "Duration of the last successful probe.", durations)


def add_user_labels(families: Iterable[MetricFamily], labels: Mapping[Series, Labels]) -> Iterator[MetricFamily]:
    """Yield all metrics with the labels of their entries, and a metric from which alerts copy these labels."""
    added = {get_labels(series): each for series, each in labels.items()}
    info = MetricFamily("meshkit_probe_labels", "gauge", "1 for each series with labels.", [(key, 1) for key in added])
    return add_labels([*families, info], added)


CUMULATIVE = 2
"""The value of AGGREGATION_TEMPORALITY_CUMULATIVE in the protocol."""

OTLP_TIMEOUT_S = 10.0


@convert_errors()
def export_otlp(endpoint: str, families: Iterable[MetricFamily], started_at: float, resource: Labels) -> None:
    """Send metrics. Raise UnreachableError if the collector doesn't accept them."""
    body = json.dumps(create_otlp_request(families, started_at, time(), resource), separators=(",", ":")).encode()
    url = f"{endpoint.rstrip('/')}/v1/metrics"
    headers = {"Content-Type": "application/json"}
    answer = request(url, "POST", body=body, headers=headers, timeout_s=OTLP_TIMEOUT_S)
    if answer.status not in range(200, 300):
        raise UnreachableError(f"can't send metrics to the collector: HTTP {answer.status}")


def create_otlp_request(
    families: Iterable[MetricFamily], started_at: float, now: float, resource: Labels
) -> dict[str, Any]:
    """Return an ExportMetricsServiceRequest."""
    times = {"startTimeUnixNano": str(int(started_at * 1e9)), "timeUnixNano": str(int(now * 1e9))}
    metrics = [_metric(family, times) for family in families if family.points]
    scope = {"scope": {"name": "meshkit.probes"}, "metrics": metrics}
    return {"resourceMetrics": [{"resource": {"attributes": _attributes(resource)}, "scopeMetrics": [scope]}]}


def _metric(family: MetricFamily, times: dict[str, str]) -> dict[str, Any]:
    points = [
        _format_value(family.kind, value) | times | {"attributes": _attributes(labels)}
        for labels, value in family.points
    ]
    data: dict[str, Any] = {"dataPoints": points}
    if family.kind in ("counter", "histogram"):
        data["aggregationTemporality"] = CUMULATIVE
    if family.kind == "counter":
        data["isMonotonic"] = True
    # Prometheus would add _ratio to the names of gauges with the unit "1".
    unit = "s" if family.name.endswith("_seconds") else ""
    kind = "sum" if family.kind == "counter" else family.kind
    return {"name": family.name, "description": family.help, "unit": unit, kind: data}


def _format_value(kind: str, value: Any) -> dict[str, Any]:
    """Return the value fields of a data point. In protobuf's JSON format, 64-bit integers are strings."""
    if kind == "histogram":
        counts = [str(count) for count in value.counts]
        return {
            "count": str(sum(value.counts)),
            "sum": value.total,
            "bucketCounts": counts,
            "explicitBounds": list(BOUNDS),
        }
    return {"asInt": str(value)} if isinstance(value, int) else {"asDouble": value}


def _attributes(labels: Labels) -> list[dict[str, Any]]:
    return [{"key": name, "value": {"stringValue": value}} for name, value in labels]
