"""Create the HTML page of a diagnosis from ``meshkit trace``."""

from __future__ import annotations

from collections.abc import Sequence

from meshkit.diagnosis.trace.engine.cause import Finding
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis, HopResult
from meshkit.report.formatting import format_duration
from meshkit.report.html.markup import Markup, badge, bullets, finding, findings, render_page, section, sign, tag
from meshkit.report.trace_output import SIGNS, describe_verdict


def as_html(diagnosis: Diagnosis) -> str:
    """Return a diagnosis as an HTML page."""
    where = f" at {diagnosis.cause.hop}" if diagnosis.cause else ""
    return render_page(
        f"{diagnosis.route}: trace",
        f"trace · {diagnosis.took_s:.1f} s · {diagnosis.tag or 'no request sent'}",
        diagnosis.route,
        badge(SIGNS[diagnosis.verdict], f"{describe_verdict(diagnosis)}{where}"),
        section("Cause", findings([_finding(diagnosis.cause)] if diagnosis.cause else [])),
        section("Differences between what works and what fails", bullets(diagnosis.differences)),
        section("Possible causes", bullets(diagnosis.candidates)),
        section("Path", hops(diagnosis.hops)),
        section("The whole watch", bullets(diagnosis.watch)),
        section(f"Log of {diagnosis.log_source}", bullets(diagnosis.log_lines)),
        section("Recent changes on the path", bullets(diagnosis.recent_changes)),
        section("Recent outages on the path", bullets(diagnosis.recent_outages)),
        section("Other findings", findings([_finding(each) for each in diagnosis.other_findings])),
        section("Observations", bullets(diagnosis.observations)),
        section("Could not be checked", bullets(f"{name}: {why}" for name, why in diagnosis.unavailable)),
    )


def hops(results: Sequence[HopResult]) -> Markup:
    """Return an HTML list of the hops on a path, with the result of each hop."""
    return tag("ol", [_hop(result) for result in results], class_="card hops", aria_label="path")


def _hop(result: HopResult) -> Markup:
    time = f", {format_duration(result.took_s)}" if result.took_s is not None else ""
    return tag(
        "li",
        sign(SIGNS[result.verdict]),
        tag("b", result.hop),
        tag("span", f"{result.verdict}{time}"),
        tag("small", result.detail),
        class_=result.verdict.replace(" ", "-"),
    )


def _finding(found: Finding) -> Markup:
    details = f"{found.hop}, {found.datacenter} · meshkit explain {found.code}"
    return finding(mark=SIGNS[found.severity], title=found.fact, text=found.text, fix=found.fix, details=details)
