"""Compare the results of scheduled probes with the conditions and the objective of a command."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from meshkit.base.errors import MeshkitError, UsageError
from meshkit.probes.evaluation import expect as expectations
from meshkit.probes.evaluation import slo
from meshkit.probes.evaluation.connection_layers import order
from meshkit.probes.evaluation.expect import REFUSED, Condition, Verdict
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.reasons import OK, REFUSALS
from meshkit.report.probes.probe_text import format_availability

MIN_AGE_S = 60.0
MAX_AGE_S = 366 * 86400.0
"""The limits of ``--since``."""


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
    """Return the results of a schedule with an error budget and a verdict for each series, if there is an objective."""
    if percent is None:
        return report
    refused = {verdict.summary.series for verdict in report.verdicts if verdict.condition == REFUSED}
    budgets = []
    verdicts = []
    period = (report.ended - report.period_s, report.ended)
    for series in sorted({*report.summaries, *report.intervals}, key=order):
        summary = report.summaries.get(series) or Summary(series, report.began, 0.0)
        failed = slo.count_probes(summary, REFUSALS if series in refused else (OK,))
        gaps_s = slo.find_unmeasured_s(report.timelines.get(series, ()), report.intervals.get(series, 0.0), *period)
        budget = slo.Budget(
            series=series, percent=percent, counted=slo.count_probes(summary), failed=failed, unmeasured_s=gaps_s
        )
        observed = format_availability(budget) if budget.counted else "no samples"
        budgets.append(budget)
        verdicts.append(
            Verdict(summary, f"availability>={percent:.10g}%", budget.is_met, observed, covers_failures=True)
        )
    if not budgets and not report.missing:
        raise _create_empty_error("--slo")
    return replace(report, budgets=tuple(budgets), verdicts=(*report.verdicts, *verdicts))


def _create_empty_error(option: str) -> MeshkitError:
    hint = "use a longer --since, or create a schedule: meshkit probe schedule"
    return MeshkitError(f"{option}: found no results in this period", hint=hint)
