"""Create the view of one path, with its trace, its layers, its history and the opposite direction."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping

from meshkit.diagnosis.health.paths import Path
from meshkit.diagnosis.trace.engine.cause import Finding
from meshkit.diagnosis.trace.engine.result import Diagnosis
from meshkit.probes.evaluation.layers import LAYERS
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.reasons import REASONS
from meshkit.report.formatting import format_duration
from meshkit.report.html.components import badge, bullets, section, sign
from meshkit.report.html.layers import layers
from meshkit.report.html.markup import Markup, tag
from meshkit.report.html.outages import list_outages
from meshkit.report.html.pairs import describe_series
from meshkit.report.html.trace import hops
from meshkit.report.trace import SIGNS as FINDING_SIGNS
from meshkit.report.trace import VERDICTS
from meshkit.ui.jobs import Job
from meshkit.ui.overview import Overview
from meshkit.ui.views.matrix import SIGNS
from meshkit.ui.views.parts import action, clock, fix, heading, progress, view

PERIODS = {"1h": 3600.0, "6h": 21_600.0, "24h": 86_400.0, "7d": 604_800.0, "30d": 2_592_000.0}
"""The periods of a path's history that users can choose, in seconds."""

STATES = {
    "ok": "works",
    "slow": "slower than usual",
    "lossy": "some probes fail",
    "down": "probes fail",
    "unknown": "no recent results",
}


def path_view(
    seen: Overview, pair: tuple[str, str], period: str, history: ProbeReport | str, jobs: Mapping[str, Job | None]
) -> Markup:
    """Return the view of a path.

    ``history`` is an explanation if there are no results yet. ``jobs`` contains the last trace and the last probes.
    """
    source, destination = pair
    choices = [
        tag("a", name, href=f"/path/{source}/{destination}?since={name}", aria_current="page" if name == period else "")
        for name in PERIODS
    ]
    path = seen.paths.get(pair)
    back = seen.paths.get((destination, source))
    charts = history if isinstance(history, str) else list(_series(history))
    buttons = (
        action("Trace now", "/api/traces", key="trace", primary=True, source=source, to=destination),
        action("Measure once", "/api/probes", source=source, to=destination),
    )
    return view(
        f"{SIGNS[path.state] if path else ''} {source} → {destination}",
        "/",
        heading(f"{source} → {destination}", _describe(path), *(() if seen.is_plain else buttons)),
        _suggest_trace(seen, source) if seen.is_plain else None,
        *_trace(jobs.get("trace"), seen.now),
        _measured(jobs.get("probes"), seen.now),
        section("History", tag("nav", choices, class_="periods"), tag("div", charts, class_="card")),
        None if isinstance(history, str) else section("Outages", list_outages(history)),
        section("Opposite direction", tag("p", _describe(back), " ", _link(back))) if back else None,
    )


def _suggest_trace(seen: Overview, source: str) -> Markup:
    """Return a command instead of a button, because a trace without a mesh adds a container to a pod."""
    start = shlex.quote(f"{seen.clusters[source].datacenter.context}/NAMESPACE/WORKLOAD")
    return tag("div", fix(f"To find out why a request fails, run: meshkit trace {start} URL"), class_="card found")


def _describe(path: Path | None) -> Markup:
    if path is None:
        return tag("span", sign("?"), " no probe results for this path")
    since = f" since {clock(path.since)}" if path.since else ""
    reason = f" ({path.layer}: {REASONS.get(path.reason, path.reason)})" if path.reason else ""
    latency = f", median {format_duration(path.median_s)}" if path.median_s and path.state != "down" else ""
    usual = f", usually {format_duration(path.usual_s)}" if path.usual_s else ""
    return tag("span", sign(SIGNS[path.state]), f" {STATES[path.state]}{since}{reason}{latency}{usual}")


def _link(path: Path) -> Markup:
    return tag("a", f"{path.source} → {path.destination}", href=f"/path/{path.source}/{path.destination}")


def _trace(job: Job | None, now: float) -> Iterator[Markup | None]:
    """Yield the progress or the result of a trace."""
    if job is None or job.error or not job.ended:
        yield section("Trace", progress(job, now, "tracing the path")) if job else None
        return
    found: Diagnosis = job.result
    where = f" at {found.cause.hop}" if found.cause else ""
    verdict = badge(FINDING_SIGNS[found.verdict], f"{VERDICTS[found.verdict]}{where}, traced at {clock(job.ended)}")
    findings = [_finding(each) for each in ((found.cause,) if found.cause else ()) + tuple(found.other_findings)]
    unavailable = bullets(f"{name}: {why}" for name, why in found.unavailable)
    yield section("Trace", verdict, hops(found.hops), tag("ul", findings, class_="card problems") if findings else None)
    yield section("Could not be checked", unavailable) if unavailable else None


def _finding(found: Finding) -> Markup:
    text = tag("div", tag("span", found.text), fix(found.fix))
    return tag("li", sign(FINDING_SIGNS[found.severity]), tag("b", found.fact), text, data_key=found.code)


def _measured(job: Job | None, now: float) -> Markup | None:
    if job is None:
        return None
    if job.error or not job.ended:
        return section("Measurement", progress(job, now, "measuring"))
    report: ProbeReport = job.result
    problems = bullets(f"{name}: {why}" for name, why in report.missing.items())
    found = [tag("div", layers(link), class_="card found") for link in report.links]
    return section("Measurement", tag("p", f"{clock(job.ended)} UTC", class_="soft"), found, problems)


def _series(report: ProbeReport) -> Iterator[Markup]:
    """Yield the layers and the history of the highest layer. The histories of other layers are collapsed."""
    for link in report.links:
        yield tag("div", layers(link), class_="found")
    order = list(LAYERS)
    found = sorted(report.summaries.values(), key=lambda summary: -order.index(summary.series.probe))
    series = [describe_series(report, summary) for summary in found]
    yield from series[:1]
    if series[1:]:
        names = ", ".join(summary.series.probe for summary in found[1:])
        yield tag("details", tag("summary", f"other layers: {names}"), series[1:], class_="more", data_key="layers")
