"""Convert a probe report to the formats that programs read: JSON, JUnit and CSV.

In JUnit, expectations and series without expectations are test cases. Datacenters without results are errors.

CSV (RFC 4180) has a row for each series and window. Its column ``unmet`` lists what the row's series misses over all
windows. It is empty in all rows if the run succeeded.
"""

from __future__ import annotations

import csv
import io
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import asdict, replace
from typing import Any

from meshkit.probes.evaluation.connection_layers import LAYERS, Link, order
from meshkit.probes.evaluation.expect import HAS_RESULTS, REACHABLE, Verdict
from meshkit.probes.evaluation.probe_summary import Sketch, Summary
from meshkit.probes.evaluation.slo import Budget
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.reasons import REASONS, format_one_line
from meshkit.probes.sample import Series
from meshkit.report.formatting import format_time
from meshkit.report.junit_xml import Case, write_junit
from meshkit.report.probes import outage_formats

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
        "outages": outage_formats.as_json(report.outages, has_mesh=bool(report.federation)),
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
        "resent": budget.resent,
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


def as_junit(report: ProbeReport) -> str:
    """Return a probe report as JUnit XML, with a test suite for each pair and one for missing results."""
    return write_junit(f"meshkit probe {report.title}", _cases(report), format_time(report.began))


def _cases(report: ProbeReport) -> Iterator[Case]:
    for verdict in sorted(_list_verdicts(report), key=lambda verdict: order(verdict.summary.series)):
        series = verdict.summary.series
        case = Case(suite=f"{series.source} to {series.destination}", class_name=str(series), name=verdict.condition)
        if delays := report.unhealthy.get(series.source):
            case = replace(case, text=f"the agent is unhealthy: {delays}")
        meaning = REASONS.get(verdict.summary.main_reason, "")
        yield case if verdict.is_met else replace(case, outcome="failure", message=verdict.observed, text=meaning)
    for episode in report.failing_requests:
        yield Case(
            suite="requests",
            class_name=str(episode.series),
            name=f"requests through the proxies in namespace {episode.namespace} succeed",
            outcome="failure",
            message=episode.detail,
        )
    for datacenter, why in sorted(report.missing.items()):
        yield Case(
            suite="datacenters",
            class_name="datacenters",
            name=f"{datacenter} has results",
            outcome="error",
            message=why,
        )


def _list_verdicts(report: ProbeReport) -> Iterator[Verdict]:
    """Yield the report's verdicts, and one for each series without expectations."""
    yield from report.verdicts
    with_verdicts = {verdict.summary.series for verdict in report.verdicts}
    unmet = {verdict.summary.series: verdict for verdict in report.unmet}
    for series, summary in report.summaries.items():
        if series not in with_verdicts:
            yield unmet.get(series) or Verdict(summary, REACHABLE, is_met=True, observed=REACHABLE)


CSV_COLUMNS = (
    *("began", "width_s", "from", "to", "service", "probe", "agent_unhealthy"),
    *("sent", "failed", "resent", "loss", "loss_low", "loss_high"),
    *("p50_s", "p90_s", "p99_s", "jitter_s", "latency_of", "rtt_source", "rtt_error_s"),
    *("late", "skipped", "reason", "fault", "unmet"),
)
FORMULA = ("=", "+", "-", "@", "\uff1d", "\uff0b", "\uff0d", "\uff20")
"""First characters of texts that spreadsheets treat as formulas, see
https://owasp.org/www-community/attacks/CSV_Injection."""


def as_csv(report: ProbeReport) -> str:
    """Return a probe report as CSV with CRLF line ends. Values that were not measured are empty."""
    text = io.StringIO(newline="")
    writer = csv.writer(text, lineterminator="\r\n")
    writer.writerow(CSV_COLUMNS)
    unmet: dict[Series, list[str]] = defaultdict(list)
    for verdict in report.unmet:
        unmet[verdict.summary.series].append(verdict.condition)
    judged = {each.summary.series for each in report.verdicts}
    windows = [*report.windows, *(each for each in report.request_windows if each.series in judged)]
    windows += [Summary(series, report.began, 0.0) for series in unmet.keys() - {each.series for each in windows}]
    for datacenter, why in report.missing.items():
        series = Series(source=datacenter, destination="", service="", probe="")
        windows.append(Summary(series, report.began, 0.0, fault=why))
        unmet[series].append(HAS_RESULTS)
    for window in sorted(windows, key=lambda window: (order(window.series), window.begin)):
        writer.writerow(_row(window, unmet[window.series], unhealthy=window.series.source in report.unhealthy))
    return text.getvalue()


def _row(window: Summary, unmet: Sequence[str], *, unhealthy: bool) -> tuple[str, ...]:
    series = window.series
    latency = window.latency
    low, high = window.loss_interval if window.sent else (None, None)
    return (
        format_time(window.begin),
        f"{window.width_s:g}",
        *map(format_text, (series.source, series.destination, series.service, series.probe)),
        "yes" if unhealthy else "no",
        *map(str, (window.sent, window.failed, window.resent)),
        *map(format_number, (window.loss, low, high)),
        *(format_number(latency.quantile(q)) for q in (0.5, 0.9, 0.99)),
        format_number(window.jitter_s),
        window.latency_of,
        window.rtt_source,
        format_number(window.rtt_error_s or None),
        *map(str, (window.late, window.skipped)),
        format_text(window.main_reason),
        format_text(window.fault),
        format_text(", ".join(unmet)),
    )


def format_number(value: float | None) -> str:
    """Return a number without an exponent, or an empty string for None."""
    return "" if value is None else f"{value:.9f}".rstrip("0").rstrip(".")


def format_text(value: str) -> str:
    """Return text as one line. Add a leading apostrophe if a spreadsheet would treat the text as a formula."""
    line = format_one_line(value)
    return f"'{line}" if line.startswith(FORMULA) else line
