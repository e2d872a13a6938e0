"""List the outages of a probe report."""

from __future__ import annotations

from meshkit.probes.outages import texts
from meshkit.probes.probe_report import ProbeReport
from meshkit.report.html.components import finding, findings
from meshkit.report.html.markup import Markup, tag


def list_outages(report: ProbeReport) -> Markup:
    """Return the outages, the ongoing and the newest ones first."""
    items = []
    for outage in sorted(report.outages, key=lambda each: (each.ended is None, each.began), reverse=True):
        content = [
            tag("b", texts.format_paths(outage.lowest)),
            f" {texts.describe_fault(outage, has_mesh=bool(report.federation))}",
            *(tag("small", line) for line in texts.list_details(outage, report.ended)),
        ]
        times, bracket, duration = texts.format_times(outage, report.ended).partition("(")
        title = times + bracket + duration.replace(" ", "\N{NO-BREAK SPACE}")
        items.append(finding(texts.SIGNS[outage.severity], title, content))
    return findings(items)
