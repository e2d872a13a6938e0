"""Create a table for each probe, with the median latency from each source to each destination."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from meshkit.probes.evaluation.expect import REFUSED
from meshkit.probes.evaluation.layers import LAYERS, sort_probes
from meshkit.probes.evaluation.summary import Summary
from meshkit.probes.probe_report import ProbeReport
from meshkit.report.formatting import NOTHING, format_duration, format_share
from meshkit.report.html.components import scroll
from meshkit.report.html.markup import Markup, tag
from meshkit.report.html.scale import Scale, format_milliseconds
from meshkit.report.probes.tables import BROKEN, UNHEALTHY, choose_main

DENSE = 14
"""Minimum number of columns for the dense layout, where cells contain only a value."""

Pair = tuple[str, str]


def matrix(report: ProbeReport, anchors: Mapping[Pair, str]) -> Markup:
    """Return the latency tables, with a tab for each probe. Each cell links to the section about its pair."""
    probes = sort_probes(series.probe for series in report.summaries)
    scale = Scale.over(median for summary in report.summaries.values() if (median := summary.median_s))
    # The highest layer depends on all others, so it is shown first.
    first = next((layer for layer in reversed(LAYERS) if layer in probes), probes[0])
    tabs = []
    for probe in probes:
        radio = tag("input", type="radio", name="matrix", class_="hidden", checked=probe == first)
        title = f"Median latency in ms, from each row to each column{f'. {LAYERS[probe]}' if probe in LAYERS else ''}"
        table = scroll(_table(report, probe, scale, anchors), f"latency matrix, {probe}")
        panel = tag("div", tag("h3", probe), tag("p", title, class_="soft"), table, class_="panel")
        tabs.append(tag("div", tag("label", radio, probe), panel, class_="tab"))
    return tag("div", tag("fieldset", tag("legend", "probe", class_="hidden"), tabs, class_="tabs"), legend(scale))


def describe(summary: Summary, *, refused: bool = False) -> str:
    """Return one line with a series and its results, such as latency, loss or failures."""
    series = summary.series
    name = f"{series.source} to {series.destination}, {series.probe}"
    failures = f"{summary.main_reason}, {summary.failed} of {summary.sent}"
    if not summary.sent:
        return f"{name}: no samples"
    if refused:
        return f"{name}: refused, as expected: {failures}"
    if summary.is_down:
        return f"{name}: broken: {failures}"
    p50 = format_duration(summary.latency.quantile(0.5))
    p99 = format_duration(summary.latency.quantile(0.99))
    return f"{name}: p50 {p50}, p99 {p99}, loss {format_share(summary.loss)}"


def _table(report: ProbeReport, probe: str, scale: Scale, anchors: Mapping[Pair, str]) -> Markup:
    cells: dict[Pair, Markup] = {}
    for pair, summaries in report.pairs.items():
        if found := [summary for summary in summaries if summary.series.probe == probe]:
            cells[pair] = _cell(report, choose_main(found), scale, anchors[pair])
    destinations = sorted({destination for _, destination in cells})
    rows = []
    for source in sorted({source for source, _ in cells} | report.missing.keys()):
        row: Sequence[Markup] = [cells.get((source, each)) or _empty(same=source == each) for each in destinations]
        if not any(source == each for each, _ in cells):
            why = f"no results: {report.missing[source]}"
            row = [tag("td", why, class_="missing", colspan=max(len(destinations), 1))]
        rows.append(tag("tr", _name(source, report), row))
    head = tag("tr", tag("td"), [tag("th", name, scope="col", title=name) for name in destinations])
    dense = "heat dense" if len(destinations) >= DENSE else "heat"
    return tag("table", tag("thead", head), tag("tbody", rows), class_=dense)


def _name(source: str, report: ProbeReport) -> Markup:
    why = report.unhealthy.get(source)
    mark = tag("span", UNHEALTHY, class_="bad", title=f"unhealthy agent: {why}") if why else None
    return tag("th", source, mark, scope="row", title=source)


def _empty(*, same: bool) -> Markup:
    return tag("td", "·" if same else NOTHING, class_="none", title="" if same else "not probed")


def _cell(report: ProbeReport, summary: Summary, scale: Scale, anchor: str) -> Markup:
    refused = summary.series in report.refused
    median = summary.median_s
    kind = ""
    value = format_milliseconds(median)
    below = ""
    if median is not None:
        kind = f"h{scale.step(median)}"
    if refused:
        value = REFUSED
        below = "as expected"
    elif summary.is_down:
        kind = "down"
        value = BROKEN
        below = summary.main_reason
    elif summary.loss:
        kind = f"{kind} lossy"
        below = f"loss {format_share(summary.loss)}"
    elif median is None:
        value, below = ("ok", "") if summary.sent else ("?", "no samples")
    text = describe(summary, refused=refused)
    small = tag("small", below) if below else None
    return tag("td", tag("a", value, small, href=f"#{anchor}", title=text, aria_label=text), class_=kind)


def legend(scale: Scale, down: str = "all probes fail", lossy: str = "some probes fail or lose packets") -> Markup:
    """Return a legend that explains the colors of the latency tables."""
    steps = [tag("li", tag("i", class_=f"h{i}"), format_milliseconds(edge)) for i, edge in enumerate(scale.edges())]
    keys = (
        tag("span", tag("i", BROKEN, class_="down"), down, class_="key"),
        tag("span", tag("i", class_="lossy"), lossy, class_="key"),
    )
    return tag("div", tag("ol", steps), tag("span", "ms and more"), *keys, class_="legend")
