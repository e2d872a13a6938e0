"""Create tables of failures, expectations, certificates and agents for the page of a probe report."""

from __future__ import annotations

from collections import defaultdict

from meshkit.probes.evaluation.summary import Summary
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.reasons import OK, REASONS
from meshkit.report.formatting import format_duration, format_share
from meshkit.report.html.components import bar, sign, table
from meshkit.report.html.markup import Markup
from meshkit.report.html.scale import format_date


def failures(report: ProbeReport) -> Markup:
    """Return a table of failures by reason, with the last error. Layers of a pair with the same failure share a row."""
    alike: dict[tuple[str, str, str], list[Summary]] = defaultdict(list)
    for (source, destination), summaries in report.pairs.items():
        for summary in summaries:
            for reason in summary.reasons.keys() - {OK}:
                alike[f"{source} to {destination}", reason, summary.fault].append(summary)
    rows = []
    for (pair, reason, fault), summaries in alike.items():
        failed = sum(s.reasons[reason] for s in summaries)
        sent = sum(s.sent for s in summaries)
        probes = ", ".join(dict.fromkeys(summary.series.probe for summary in summaries))
        meaning = REASONS.get(reason, "unknown reason")
        rows.append((failed, [pair, probes, f"{failed:,} of {sent:,}", reason, meaning, fault]))
    ordered = [row for _, row in sorted(rows, key=lambda row: row[0], reverse=True)]
    return table(("pair", "probe", "failed", "reason", "meaning", "last error"), ordered, {2})


def expectations(report: ProbeReport) -> Markup:
    """Return a table of expectations and measured values. Unmet expectations come first."""
    rows = [
        (sign("✔" if verdict.is_met else "✘"), str(verdict.summary.series), verdict.condition, verdict.observed)
        for verdict in sorted(report.verdicts, key=lambda verdict: verdict.is_met)
    ]
    return table(("", "series", "expectation", "measured"), rows)


def certificates(report: ProbeReport) -> Markup:
    """Return a table with the remaining lifetime of each certificate at the end of the run, shortest first."""
    seen: dict[tuple[str, tuple[float, float]], list[str]] = defaultdict(list)
    for series, summary in report.summaries.items():
        if summary.certificate:
            seen[f"{series.target}: {series.probe}", summary.certificate].append(series.source)
    rows = []
    for (name, (begin, end)), sources in seen.items():
        left = min(max((end - report.ended) / (end - begin), 0.0), 1.0) if end > begin else 0.0
        dates = format_date(begin), format_date(end)
        rows.append((left, name, [name, ", ".join(sources), *dates, format_share(left), bar(left)]))
    columns = ("certificate", "seen from", "valid from", "until", "lifetime left", "")
    return table(columns, [row for *_, row in sorted(rows, key=lambda row: row[:2])], {4})


def agents(report: ProbeReport) -> Markup:
    """Return a table of agents that shows whether each agent started its probes on time."""
    found: dict[str, list[Summary]] = defaultdict(list)
    for series, summary in report.summaries.items():
        found[series.source].append(summary)
    rows = []
    for agent, summaries in found.items():
        why = report.unhealthy.get(agent)
        sums = [f"{sum(getattr(s, n) for s in summaries):,}" for n in ("sent", "late", "skipped")]
        state = [sign("!"), f" unhealthy: {why}"] if why else [sign("✔"), " healthy"]
        rows.append([agent, *sums, format_duration(max(s.latest_s for s in summaries)), state])
    return table(("agent", "sent", "late", "skipped", "longest delay", "state"), rows, set(range(1, 5)))
