"""Create the matrix with the latency between all datacenters, and the view of one path.

With many datacenters, the matrix has a row and a column for each group, and a cell leads to the matrix of its two
groups. Other cells lead to the view of their path, with its trace, its layers, its history and the opposite direction.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping, Sequence
from statistics import median

from meshkit.diagnosis.health.path_results import WORKING, Path
from meshkit.diagnosis.trace.engine.cause import Finding
from meshkit.diagnosis.trace.engine.trace_result import Diagnosis
from meshkit.probes.evaluation.connection_layers import LAYERS
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.reasons import REASONS
from meshkit.report.formatting import NOTHING, count, format_duration, format_period, format_share
from meshkit.report.html.latency_charts import Scale, draw_layers, format_milliseconds
from meshkit.report.html.markup import Content, Markup, badge, bullets, join, scroll, section, sign, tag
from meshkit.report.html.probe_page import create_legend, describe_series, list_outages
from meshkit.report.html.trace_page import hops
from meshkit.report.trace_output import SIGNS as FINDING_SIGNS
from meshkit.report.trace_output import VERDICTS
from meshkit.ui.background_jobs import Job, PathResult
from meshkit.ui.live_overview import WORST_FIRST, Overview
from meshkit.ui.views.view_parts import action, clock, fix, heading, is_running, progress, view

SIGNS = {"down": "✘", "lossy": "!", "slow": "!", "unknown": "?", "ok": "✔"}
DENSE = 13
"""The minimum number of columns for which the cells contain no charts."""

Groups = Mapping[str, Sequence[str]]
"""The datacenters in each row or column, by the name of the row or column."""

PERIODS = {"15m": 900.0, "1h": 3600.0, "6h": 21_600.0, "24h": 86_400.0, "7d": 604_800.0, "30d": 2_592_000.0}
"""The periods of a path's history that users can choose, in seconds."""

CURRENT_S = 300.0
"""Seconds after which a trace or a measurement is outdated."""

STATES = {
    "ok": "works",
    "slow": "slower than usual",
    "lossy": "loses packets or probes",
    "down": "probes fail",
    "unknown": "no recent results",
}


def group_view(seen: Overview, row: str, column: str) -> Markup:
    """Return the view of the latency between two groups. ``row`` and ``column`` can also name single clusters."""
    rows = seen.groups.get(row) or (seen.clusters[row].name,)
    columns = seen.groups.get(column) or (seen.clusters[column].name,)
    title = f"{row} → {column}"
    return view(title, "/", heading(title), create_matrix(seen, ungroup(rows), ungroup(columns)))


def ungroup(names: Sequence[str]) -> Groups:
    """Return a group for each datacenter."""
    return {name: (name,) for name in names}


def create_matrix(seen: Overview, rows: Groups, columns: Groups) -> Markup:
    """Return a table with the latency from the datacenters in rows to those in columns."""
    scale = Scale.over(path.median_s for path in seen.paths.values() if path.median_s and path.state in WORKING)
    head = tag(
        "tr", tag("td", tag("small", "from ↓ to →")), [_name(seen, *each, scope="col") for each in columns.items()]
    )
    body = [
        tag("tr", _name(seen, *row, scope="row"), [_cell(seen, row, each, scale) for each in columns.items()])
        for row in rows.items()
    ]
    kind = "heat live dense" if len(columns) >= DENSE else "heat live"
    table = tag("table", tag("thead", head), tag("tbody", body), class_=kind)
    keys = create_legend(scale, "probes fail", "loss, or latency is higher than usual")
    return tag("div", scroll(table, "latency matrix"), keys)


def _name(seen: Overview, name: str, members: Sequence[str], scope: str) -> Markup:
    if len(members) == 1:
        link = f"/cluster/{members[0]}"
        below = seen.clusters[members[0]].region
    else:
        link = f"/paths/{name}/{name}"
        below = count(len(members), "cluster")
    is_group_column = scope == "col" and len(members) > 1  # its row has the number
    small = tag("small", below) if below and not is_group_column else None
    return tag("th", tag("a", name, href=link), small, scope=scope, title=name)


def _cell(seen: Overview, row: tuple[str, Sequence[str]], column: tuple[str, Sequence[str]], scale: Scale) -> Markup:
    row_title, sources = row
    column_title, destinations = column
    pairs = [(source, destination) for source in sources for destination in destinations]
    paths = [seen.paths[pair] for pair in pairs if pair in seen.paths]
    if not paths:
        return tag("td", None if row == column else NOTHING, class_="none")
    if len(pairs) == 1:
        return _path_cell(seen, paths[0], scale)
    return _group_cell(seen, paths, (row_title, column_title), scale)


def _path_cell(seen: Overview, path: Path, scale: Scale) -> Markup:
    kind = ""
    value = format_milliseconds(path.median_s)
    sign = SIGNS[path.state]
    below = ""
    if path.median_s:
        kind = f"h{scale.step(path.median_s)}"
    if path.state == "down":
        kind = "down"
        value = sign
        sign = ""
        below = f"{path.layer} {clock(path.since)}"
    elif path.state == "unknown":
        kind = "stale"
        below = f"as of {clock(path.at)}"
    elif path.state == "lossy":
        kind = f"{kind} lossy"
        below = f"{format_share(path.loss)} lost"
    elif path.state == "slow":
        kind = f"{kind} lossy"
        below = f"usual {format_milliseconds(path.usual_s)}"
    chart = _chart(seen, [path]) if len(seen.clusters) < DENSE else None  # with more, few paths have a history
    detail = tag("small", sign, tag("span", f" {below}")) if below else chart
    label = f"{path.source} to {path.destination}: {path.state}, {below or format_duration(path.median_s)}"
    return _linked_cell(kind, [tag("b", value), detail], f"/path/{path.source}/{path.destination}", label)


def _chart(seen: Overview, paths: Sequence[Path]) -> Markup:
    """Return the chart of the first path that has a history, unless the matrix has too many columns."""
    found = ((seen.clusters[path.source].history.value or {}).get(path.destination) for path in paths)
    chart = next((history.chart for history in found if history), None) if len(seen.groups) < DENSE else None
    return tag("span", chart, class_="spark")


def _group_cell(seen: Overview, paths: Sequence[Path], names: tuple[str, str], scale: Scale) -> Markup:
    """Return a cell with the number of paths in the worst state, or with the median latency if all paths work."""
    worst = min((path.state for path in paths), key=WORST_FIRST.index)
    bad = sum(path.state == worst for path in paths)
    known = [path.median_s for path in paths if path.median_s]
    middle = median(known) if known else None
    kind = f"h{scale.step(middle)}" if middle else ""
    below = ""
    value = format_milliseconds(middle)
    if worst != "ok":
        kind = {"down": "down", "unknown": "stale count"}.get(worst, f"{kind} lossy count")
        value = f"{SIGNS[worst]} {bad}"
        below = f"of {len(paths)}"
    label = f"{names[0]} to {names[1]}: {bad} of {len(paths)} {worst}, median {format_duration(middle)}"
    detail = tag("small", below) if below else _chart(seen, paths)
    return _linked_cell(kind, [tag("b", value), detail], f"/paths/{names[0]}/{names[1]}", label)


def _linked_cell(kind: str, content: Content, link: str, label: str) -> Markup:
    return tag("td", tag("a", content, href=link, title=label, aria_label=label), class_=kind)


def choose_period(seen: Overview, pair: tuple[str, str]) -> str:
    """Return the shortest period that shows a path's ongoing outage with the time before it, or else a day."""
    path = seen.paths.get(pair)
    if not (path and path.since):
        return "24h"
    return next((name for name, seconds in PERIODS.items() if seconds > 2 * (seen.now - path.since)), "30d")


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
    trace = jobs.get("trace")
    probes = jobs.get("probes")
    buttons = (
        action(
            "Trace now",
            "/api/traces",
            key="trace",
            primary=True,
            is_busy=is_running(trace),
            source=source,
            to=destination,
        ),
        action("Measure once", "/api/probes", is_busy=is_running(probes), source=source, to=destination),
    )
    return view(
        f"{SIGNS[path.state] if path else ''} {source} → {destination}",
        "/",
        heading(f"{source} → {destination}", _describe(path), *(() if seen.is_plain else buttons)),
        _suggest_trace(seen, source) if seen.is_plain else None,
        _show_job("Trace", "tracing the path", trace, path, seen.now),
        _show_job("Measurement", "measuring", probes, path, seen.now),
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
    why = f"{format_share(path.loss)} lost" if path.state == "lossy" else REASONS.get(path.reason, path.reason)
    reason = f" ({path.layer}: {why})" if why else ""
    latency = f", median {format_duration(path.median_s)}" if path.median_s and path.state != "down" else ""
    usual = f", usually {format_duration(path.usual_s)}" if path.usual_s else ""
    return tag("span", sign(SIGNS[path.state]), f" {STATES[path.state]}{since}{reason}{latency}{usual}")


def _link(path: Path) -> Markup:
    return tag("a", f"{path.source} → {path.destination}", href=f"/path/{path.source}/{path.destination}")


def _show_job(title: str, activity: str, job: Job | None, path: Path | None, now: float) -> Markup | None:
    """Return a section with the progress or the result of a trace or a measurement. Fold an outdated result."""
    if job is None:
        return None
    if job.error or not job.ended:
        content = progress(job, now, activity)
    elif isinstance(job.result.value, Diagnosis):
        content = _trace(job.result.value, job.ended)
    else:
        content = _measured(job.result.value, job.ended)
    if reason := _explain_outdated(job, path, now):
        summary = tag("summary", f"Outdated result of {clock(job.ended)}: {reason}")
        content = tag("details", summary, content, class_="more", data_key=f"{title} {job.ended}")
    return section(title, content)


def _explain_outdated(job: Job, path: Path | None, now: float) -> str:
    """Return why a job's result no longer describes the path, or an empty string."""
    if not job.ended:
        return ""
    if not job.error and path and path.state != "unknown":
        result: PathResult[Diagnosis | ProbeReport] = job.result
        is_down = path.state == "down"
        # Scheduled probes notice a change later than a trace does.
        agrees = isinstance(result.value, Diagnosis) and is_down == (result.value.verdict == "broken")
        if is_down != result.was_down and not agrees:
            return "the path has failed since then" if is_down else "the path has recovered since then"
    return f"it is older than {format_period(CURRENT_S)}" if now - job.ended > CURRENT_S else ""


def _trace(found: Diagnosis, at: float) -> Markup:
    where = f" at {found.cause.hop}" if found.cause else ""
    verdict = badge(FINDING_SIGNS[found.verdict], f"{VERDICTS[found.verdict]}{where}, traced at {clock(at)}")
    findings = [_finding(each) for each in ((found.cause,) if found.cause else ()) + tuple(found.other_findings)]
    return join(
        verdict,
        hops(found.hops),
        tag("ul", findings, class_="card problems") if findings else None,
        section("Could not be checked", bullets(f"{name}: {why}" for name, why in found.unavailable)),
    )


def _finding(found: Finding) -> Markup:
    text = tag("div", tag("span", found.text), fix(found.fix))
    return tag("li", sign(FINDING_SIGNS[found.severity]), tag("b", found.fact), text, data_key=found.code)


def _measured(report: ProbeReport, at: float) -> Markup:
    problems = bullets(f"{name}: {why}" for name, why in report.missing.items())
    found = [tag("div", draw_layers(link), class_="card found") for link in report.links]
    return join(tag("p", f"measured at {clock(at)}", class_="soft"), found, problems)


def _series(report: ProbeReport) -> Iterator[Markup]:
    """Yield the layers and the history of the last outage's layer, or else of the highest one. Collapse the others."""
    for link in report.links:
        yield tag("div", draw_layers(link), class_="found")
    order = list(LAYERS)
    last = max(report.outages, key=lambda each: (each.recovered is None, each.began), default=None)
    first = last.layer if last else ""
    found = sorted(
        report.summaries.values(), key=lambda each: (each.series.probe != first, -order.index(each.series.probe))
    )
    series = [describe_series(report, summary) for summary in found]
    yield from series[:1]
    if series[1:]:
        names = ", ".join(summary.series.probe for summary in found[1:])
        yield tag("details", tag("summary", f"other layers: {names}"), series[1:], class_="more", data_key="layers")
