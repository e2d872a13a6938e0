"""Convert probe reports to JSON-ready data."""

from __future__ import annotations

from dataclasses import asdict
from typing import Any

from meshkit.probes.evaluation.layers import LAYERS, Link
from meshkit.probes.evaluation.slo import Budget
from meshkit.probes.evaluation.stats import Sketch
from meshkit.probes.evaluation.summary import Summary
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.reasons import format_one_line
from meshkit.probes.series import Series
from meshkit.report.formatting import format_time
from meshkit.report.probes import outages

QUANTILES = {"p50_s": 0.5, "p90_s": 0.9, "p95_s": 0.95, "p99_s": 0.99}


def as_json(report: ProbeReport) -> dict[str, Any]:
    """Return a probe report as JSON-ready data.

    Times are in UTC (RFC 3339), durations in seconds, and shares from 0 to 1. Values that were not measured are null.
    Each series has measurements for the whole run and for each time window. ``broken`` is a link's lowest broken layer.
    """
    document: dict[str, Any] = {
        "federation": report.federation,
        "began": format_time(report.began),
        "ended": format_time(report.ended),
        "succeeded": report.succeeded,
        "outages": outages.as_json(report.outages, has_mesh=bool(report.federation)),
        "series": [_series(report, summary) for summary in report.summaries.values()],
        "links": [_link(link) for link in report.links],
        "expectations": [
            _name(verdict.summary.series)
            | {"condition": verdict.condition, "is_met": verdict.is_met, "observed": verdict.observed}
            for verdict in report.verdicts
        ],
        "target_statuses": [asdict(status) for status in report.target_statuses],
        "unhealthy": report.unhealthy,
        "missing": report.missing,
        "notes": report.notes,
    }
    if report.budgets:
        document |= {"slo": [_budget(budget, report.period_s) for budget in report.budgets]}
    return {key: _clean(value) for key, value in document.items()}


def _budget(budget: Budget, period_s: float) -> dict[str, Any]:
    return _name(budget.series) | {
        "objective": round(budget.percent / 100, 12),
        "is_met": budget.is_met,
        "availability": budget.availability,
        "counted": budget.counted,
        "failed": budget.failed,
        "budget_left": budget.remaining,
        "period_s": period_s,
        "unmeasured_s": round(budget.unmeasured_s, 1),
    }


def _clean(value: Any) -> Any:
    """Replace control characters in all texts of a value, and shorten long texts."""
    if isinstance(value, str):
        return format_one_line(value)
    if isinstance(value, dict):
        return {format_one_line(key): _clean(each) for key, each in value.items()}
    return [_clean(each) for each in value] if isinstance(value, list | tuple) else value


def _series(report: ProbeReport, summary: Summary) -> dict[str, Any]:
    windows = [
        {"began": format_time(window.begin), "width_s": round(window.width_s, 3), **_measurements(window)}
        for window in report.timelines[summary.series]
    ]
    unhealthy = summary.series.source in report.unhealthy
    return {**_name(summary.series), "agent_unhealthy": unhealthy, **_measurements(summary), "windows": windows}


def _name(series: Series) -> dict[str, Any]:
    return {"from": series.source, "to": series.destination, "service": series.service, "probe": series.probe}


def _measurements(summary: Summary) -> dict[str, Any]:
    """Return the measurements of a series or time window.

    ``latency_of`` is "rtt" if the latency is a round-trip time, or "total" if it is the sum of all phases.
    """
    return {
        "sent": summary.sent,
        "failed": summary.failed,
        "resent": summary.resent,
        "loss": summary.loss,
        "loss_95": [round(end, 6) for end in summary.loss_interval] if summary.sent else None,
        "reasons": dict(sorted(summary.reasons.items())),
        "fault": summary.fault,
        "latency_of": summary.latency_of or None,
        "latency_s": _distribution(summary.latency),
        "jitter_s": _round(summary.jitter_s),
        "rtt_source": summary.rtt_source or None,
        "rtt_error_s": summary.rtt_error_s if summary.rtt.count else None,
        "phases_s": {name: _round(summary.phase_s(name)) for name in summary.phases},
        "late": summary.late,
        "skipped": summary.skipped,
        "certificate": [format_time(at) for at in summary.certificate] if summary.certificate else None,
        "answers": summary.answers,
    }


def _distribution(sketch: Sketch) -> dict[str, float | None]:
    return {
        "count": sketch.count,
        "mean_s": _round(sketch.mean),
        "min_s": _round(sketch.least) if sketch.count else None,
        "max_s": _round(sketch.most) if sketch.count else None,
        **{name: _round(sketch.quantile(q)) for name, q in QUANTILES.items()},
    }


def _link(link: Link) -> dict[str, Any]:
    layers = {name: link.layers[name] for name in LAYERS if name in link.layers}
    return {
        "from": link.source,
        "to": link.destination,
        "broken": link.broken,
        "floor_s": link.floor_s,
        "network_s": _round(link.network_s),
        "mesh_adds_s": _round(link.mesh_adds_s),
        "setup_s": _round(link.setup_s),
        "layers": {name: not layer.is_down if layer.sent else None for name, layer in layers.items()},
    }


def _round(value: float | None) -> float | None:
    """Round seconds to nanoseconds."""
    return None if value is None else round(value, 9)
