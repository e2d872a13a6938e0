"""Convert probe reports to CSV (RFC 4180), with a row for each series and window.

The column ``unmet`` lists what the row's series misses over all windows. It is empty in all rows if the run succeeded.
"""

from __future__ import annotations

import csv
import io
from collections import defaultdict
from collections.abc import Sequence

from meshkit.probes.evaluation.expect import HAS_RESULTS
from meshkit.probes.evaluation.layers import order
from meshkit.probes.evaluation.summary import Summary
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.reasons import format_one_line
from meshkit.probes.series import Series
from meshkit.report.formatting import format_time

COLUMNS = (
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
    writer.writerow(COLUMNS)
    unmet: dict[Series, list[str]] = defaultdict(list)
    for verdict in report.unmet:
        unmet[verdict.summary.series].append(verdict.condition)
    windows = [*report.windows, *(Summary(series, report.began, 0.0) for series in unmet.keys() - report.summaries)]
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
