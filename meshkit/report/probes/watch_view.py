"""Create a live view of probe results while probes are running."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from meshkit.probes.evaluation.expect import REFUSED
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.reasons import REASONS, format_one_line
from meshkit.report.formatting import NOTHING, Table, format_duration, format_share, format_time
from meshkit.report.live_view import BROKEN, LiveView
from meshkit.report.probes.probe_text import choose_main, mark_agent

BARS = "▁▂▃▄▅▆▇█"
LAST_WINDOWS = 20
LAST_FAILURES = 8


def live(report: ProbeReport) -> LiveView:
    """Return a live view of the current probe results."""
    sent = sum(summary.sent for summary in report.summaries.values())
    failed = sum(summary.failed for series, summary in report.summaries.items() if series not in report.refused)
    columns = ("from", "to", "probe", "p50", "p99", "loss", "recent")
    return LiveView(
        f"{format_one_line(report.title)}  {format_time(report.ended)}  {sent:,} sent, {failed:,} failed",
        (_matrix(report), (columns, [_row(summary, report) for summary in report.summaries.values()])),
        (*_failures(report), *map(format_one_line, report.notes)),
    )


def create_sparkline(windows: Iterable[Summary]) -> str:
    """Return a line of bars that shows the median latency of each recent time window."""
    latest = list(windows)[-LAST_WINDOWS:]
    medians = [None if window.is_down else window.median_s or 0.0 for window in latest]
    known = [median for median in medians if median is not None]
    least = min(known, default=0.0)
    most = max(known, default=0.0)
    step = (most - least) / (len(BARS) - 1) or 1.0
    return "".join(BROKEN if median is None else BARS[round((median - least) / step)] for median in medians)


def _matrix(report: ProbeReport) -> Table:
    destinations = sorted({destination for _, destination in report.pairs})
    rows = [
        (mark_agent(source, report), *(_cell(report.pairs.get((source, each)), report) for each in destinations))
        for source in sorted({source for source, _ in report.pairs})
    ]
    return ("from \\ to", *map(format_one_line, destinations)), rows


def _cell(summaries: Sequence[Summary] | None, report: ProbeReport) -> str:
    if not summaries:
        return NOTHING
    summary = choose_main(summaries)
    if summary.series in report.refused:
        return REFUSED
    if summary.is_down:
        return f"{BROKEN} {format_one_line(summary.main_reason)}"
    loss = f" {format_share(summary.loss)}" if summary.loss else ""
    return f"{format_duration(summary.median_s)}{loss}"


def _row(summary: Summary, report: ProbeReport) -> tuple[str, ...]:
    series = summary.series
    refused = summary.series in report.refused
    return (
        *map(format_one_line, (series.source, series.destination, series.probe)),
        format_duration(summary.median_s),
        format_duration(summary.latency.quantile(0.99)),
        REFUSED if refused else format_share(summary.loss),
        "" if refused else create_sparkline(report.timelines[series]),
    )


def _failures(report: ProbeReport) -> Iterator[str]:
    """Yield a line about the latest failures of each series, newest first."""
    last = {
        window.series: window
        for window in sorted(report.windows, key=lambda window: window.begin)
        if window.failed and window.series not in report.refused
    }
    for window in sorted(last.values(), key=lambda window: window.begin, reverse=True)[:LAST_FAILURES]:
        reason = window.main_reason
        text = format_one_line(window.fault) or REASONS.get(reason, "")
        failed = f"{window.failed} of {window.sent} {reason}"
        yield f"{format_time(window.begin)}  {format_one_line(f'{window.series}: {failed}')}: {text}"
