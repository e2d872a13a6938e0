"""Convert the error budgets of a probe report to a table."""

from __future__ import annotations

from meshkit.probes.evaluation.slo import Budget
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.reasons import format_one_line
from meshkit.report.formatting import NOTHING, Table, format_period

COLUMNS = ("from", "to", "probe", "availability", "failed", "budget left", "not measured")
_STEPS = 100_000


def as_table(report: ProbeReport) -> Table:
    """Return a row for each series."""
    rows = [
        (
            *map(format_one_line, (each.series.source, each.series.target, each.series.probe)),
            format_availability(each),
            f"{each.failed:,} of {each.counted:,}",
            _format_remaining(each),
            f"{format_period(each.unmeasured_s)} of {format_period(report.period_s)}",
        )
        for each in report.budgets
    ]
    return COLUMNS, rows


def _format_remaining(budget: Budget) -> str:
    if budget.remaining is None:
        return NOTHING
    share = f"{budget.remaining:,.0%}"
    return share if budget.is_met else f"✘ {share}"


def format_availability(budget: Budget) -> str:
    """Return a percentage that is rounded down, so that a missed objective never looks met."""
    if not budget.counted:
        return NOTHING
    return f"{(budget.counted - budget.failed) * _STEPS // budget.counted / _STEPS:.3%}"
