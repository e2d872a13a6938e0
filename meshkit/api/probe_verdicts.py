"""Compare the results of scheduled probes with the conditions and the objective of a command."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.probes import request_windows
from meshkit.probes.evaluation import expect as expectations
from meshkit.probes.evaluation import slo
from meshkit.probes.evaluation.connection_layers import order
from meshkit.probes.evaluation.expect import REFUSED, Condition, Verdict
from meshkit.probes.evaluation.probe_summary import Summary, merge_summaries
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.reasons import OK, REFUSALS
from meshkit.report.probes.probe_text import format_availability

MIN_AGE_S = 60.0
MAX_AGE_S = 366 * 86400.0
"""The limits of ``--since``."""

NO_REQUESTS = "no real request was counted in this period, so the objective covers only the probes"
RESENT = "resent probes succeeded after a lost packet. They count as loss, but not against the availability"


def parse_conditions(texts: Sequence[str]) -> tuple[Condition, ...]:
    """Return the conditions of ``--expect``, or raise UsageError."""
    try:
        return tuple(condition for text in texts for condition in expectations.parse(text))
    except ValueError as error:
        raise UsageError(f"--expect: {error}", hint="use conditions such as --expect 'p99<120ms, loss<0.1%'") from None


def evaluate(report: ProbeReport, conditions: Sequence[Condition]) -> ProbeReport:
    """Return the report with a verdict for each condition and series. Raise MeshkitError if there is no series."""
    if conditions and report.succeeded and not report.summaries:
        raise _create_empty_error("--expect")
    verdicts = (v for summary in report.summaries.values() for v in expectations.evaluate(summary, conditions))
    return replace(report, verdicts=(*report.verdicts, *verdicts))


def evaluate_objective(report: ProbeReport, percent: float | None) -> ProbeReport:
    """Return the results of a schedule with error budgets and verdicts for its probes and for the real requests."""
    if percent is None:
        return report
    requests = list(_list_request_budgets(report, percent))
    found = [*_list_probe_budgets(report, percent), *requests]
    if not found and not report.missing:
        raise _create_empty_error("--slo")
    notes = [RESENT] if any(budget.resent for _, budget in found) else []
    if report.federation and not requests:
        notes.append(NO_REQUESTS)
    budgets = [*(budget for _, budget in found), *_list_idle_clusters(report, percent)]
    verdicts = (_create_verdict(summary, budget) for summary, budget in found)
    return replace(
        report, budgets=tuple(budgets), verdicts=(*report.verdicts, *verdicts), notes=(*report.notes, *notes)
    )


def _list_probe_budgets(report: ProbeReport, percent: float) -> Iterator[tuple[Summary, slo.Budget]]:
    refused = {verdict.summary.series for verdict in report.verdicts if verdict.condition == REFUSED}
    period = (report.ended - report.period_s, report.ended)
    for series in sorted({*report.summaries, *report.intervals}, key=order):
        summary = report.summaries.get(series) or Summary(series, report.began, 0.0)
        gaps_s = slo.find_unmeasured_s(report.timelines.get(series, ()), report.intervals.get(series, 0.0), *period)
        budget = slo.Budget(
            series=series,
            percent=percent,
            counted=slo.count_probes(summary),
            failed=slo.count_probes(summary, REFUSALS if series in refused else (OK,)),
            unmeasured_s=gaps_s,
            resent=summary.resent,
        )
        yield summary, budget


def _list_request_budgets(report: ProbeReport, percent: float) -> Iterator[tuple[Summary, slo.Budget]]:
    """Yield a budget for each exposure or export and each cluster that has called it."""
    gaps_s = _find_uncounted_s(report)
    summaries = merge_summaries(report.request_windows)
    for series in sorted(summaries, key=order):
        if series.service != request_windows.ALL_SERVICES:
            summary = summaries[series]
            budget = slo.Budget(
                series, percent, counted=summary.sent, failed=summary.failed, unmeasured_s=gaps_s[series.source]
            )
            yield summary, budget


def _list_idle_clusters(report: ProbeReport, percent: float) -> Iterator[slo.Budget]:
    """Yield an empty budget for each cluster with proxies but no requests. It shows whether they were measured."""
    series = {each.series for each in report.request_windows}
    calling = {each.source for each in series if each.service != request_windows.ALL_SERVICES}
    for source, gaps_s in sorted(_find_uncounted_s(report).items()):
        if source not in calling:
            everything = request_windows.create_series(source, request_windows.ALL_SERVICES)
            yield slo.Budget(everything, percent, counted=0, failed=0, unmeasured_s=gaps_s)


def _find_uncounted_s(report: ProbeReport) -> dict[str, float]:
    """Return the seconds for which the counts of each cluster can lack requests."""
    return request_windows.find_unmeasured_s(report.request_windows, report.ended - report.period_s, report.ended)


def _create_verdict(summary: Summary, budget: slo.Budget) -> Verdict:
    observed = format_availability(budget) if budget.counted else "no samples"
    return Verdict(summary, f"availability>={budget.percent:.10g}%", budget.is_met, observed, covers_failures=True)


def _create_empty_error(option: str) -> MeshkitError:
    hint = "use a longer --since, or create a schedule: meshkit probe schedule"
    return MeshkitError(f"{option}: found no results in this period", hint=hint)
