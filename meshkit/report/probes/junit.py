"""Convert probe reports to JUnit.

Expectations and series without expectations are test cases. Datacenters without results are errors.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from meshkit.probes.evaluation.expect import REACHABLE, Verdict
from meshkit.probes.evaluation.layers import order
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.reasons import REASONS
from meshkit.report.formatting import format_time
from meshkit.report.junit_xml import Case, write_junit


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
