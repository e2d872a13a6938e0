"""Send metrics as OTLP JSON over HTTP (opentelemetry-proto 1.x, metrics/v1).

Values are cumulative since the agent started, so the next export makes up for a failed one.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from time import time
from typing import Any

from meshkit.base.errors import UnreachableError
from meshkit.base.pod.pod_http import request
from meshkit.base.pod.prometheus import Labels, MetricFamily
from meshkit.probes.pod.metrics import BOUNDS
from meshkit.probes.pod.request_errors import convert_errors

CUMULATIVE = 2
"""The value of AGGREGATION_TEMPORALITY_CUMULATIVE in the protocol."""

TIMEOUT_S = 10.0


@convert_errors()
def export(endpoint: str, families: Iterable[MetricFamily], started_at: float, resource: Labels) -> None:
    """Send metrics. Raise UnreachableError if the collector doesn't accept them."""
    body = json.dumps(create_request(families, started_at, time(), resource), separators=(",", ":")).encode()
    url = f"{endpoint.rstrip('/')}/v1/metrics"
    headers = {"Content-Type": "application/json"}
    answer = request(url, "POST", body=body, headers=headers, timeout_s=TIMEOUT_S)
    if answer.status not in range(200, 300):
        raise UnreachableError(f"can't send metrics to the collector: HTTP {answer.status}")


def create_request(families: Iterable[MetricFamily], started_at: float, now: float, resource: Labels) -> dict[str, Any]:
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
