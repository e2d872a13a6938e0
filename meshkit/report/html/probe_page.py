"""Create the HTML page of a probe report.

The page leads from the whole to the details. A matrix for each probe shows the median latency from each source to
each destination, and each cell links to the section about its pair. Tables list the outages, failures, expectations,
certificates and agents. The live page shows some of these parts too.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from meshkit.probes.evaluation.connection_layers import LAYERS, Link, sort_probes
from meshkit.probes.evaluation.expect import REFUSED, Verdict
from meshkit.probes.evaluation.probe_summary import COARSE, LATE_S, RELATIVE_ERROR, Summary
from meshkit.probes.outages import outage_texts
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.reasons import OK, REASONS
from meshkit.probes.sample import Series
from meshkit.report.formatting import (
    NOTHING,
    count,
    format_duration,
    format_error,
    format_interval,
    format_period,
    format_share,
)
from meshkit.report.html.latency_charts import (
    Scale,
    draw_distribution,
    draw_layers,
    draw_spark,
    draw_timeline,
    format_clock,
    format_date,
    format_milliseconds,
)
from meshkit.report.html.markup import (
    Markup,
    badge,
    bar,
    facts,
    finding,
    findings,
    join,
    render_page,
    scroll,
    section,
    sign,
    table,
    tag,
)
from meshkit.report.probes import probe_text
from meshkit.report.probes.probe_text import (
    BROKEN,
    QUANTILES,
    UNHEALTHY,
    choose_main,
    describe_layers,
    get_clock,
    list_problems,
    summarize,
)

DENSE = 14
"""Minimum number of columns for the dense layout, where cells contain only a value."""

Pair = tuple[str, str]

MAX_OPEN = 6
"""Maximum number of pairs for which all sections are expanded at first. With more pairs, all sections are collapsed."""


def as_html(report: ProbeReport) -> str:
    """Return a probe report as an HTML page."""
    # Numbers instead of names, because two names could result in the same anchor.
    anchors = {pair: f"pair-{number}" for number, pair in enumerate(report.pairs, 1)}
    if not report.succeeded or report.down:
        mark = "✘"
    elif report.outages:
        mark = "!"
    elif report.pairs:
        mark = "✔"
    else:
        mark = "?"
    problems = [finding(*problem) for problem in list_problems(report)]
    if not all(verdict.is_met for verdict in report.verdicts):
        problems.insert(
            0, finding("✘", "expectations", [f"{summarize(report)}: ", tag("a", "list", href="#expectations")])
        )
    buttons = [tag("button", f"{verb} all", type="button", data_pairs=verb) for verb in ("open", "close")]
    return render_page(
        f"{report.title}: probes, {format_date(report.began)}",
        f"probe report · {format_date(report.began)}",
        f"Federation {report.federation}" if report.federation else "Clusters",
        [badge(mark, summarize(report)), facts(_facts(report))],
        section("Outages", list_outages(report)),
        section("Problems", findings(problems)),
        section("Error budgets", table(*probe_text.as_budget_table(report))),
        section("Latency", create_matrix(report, anchors)) if anchors else None,
        section("Pairs", tag("div", buttons, class_="tools"), list_pairs(report, anchors)) if anchors else None,
        section("Failures", list_failures(report)),
        section("Expectations", list_expectations(report)),
        section("Certificates", list_certificates(report)),
        section("Agents", list_agents(report)),
        section("Method", _method(report)),
    )


def _facts(report: ProbeReport) -> dict[str, str]:
    summaries = report.summaries.values()
    sent = sum(s.sent for s in summaries)
    failed = sum(s.failed for s in summaries)
    sources = sorted({source for source, _ in report.pairs})
    found = {
        "time (UTC)": f"{format_clock(report.began)}, for {format_period(report.ended - report.began)}",
        "from": ", ".join(sources) if 0 < len(sources) <= 3 else count(len(sources), report.noun),  # noqa: PLR2004
        "probed": f"{count(len(report.pairs), 'pair')}, {len(summaries):,} series",
        "samples": f"{sent:,}, {format_share(failed / sent)} failed" if sent else "none",
    }
    medians = [median for summary in summaries if (median := summary.median_s) is not None]
    if medians:
        found["p50"] = f"{format_duration(min(medians))} to {format_duration(max(medians))}"
    return found


def _method(report: ProbeReport) -> Markup:
    """Return explanations of the terms on the page."""
    error = format_error(max((summary.rtt_error_s for summary in report.summaries.values()), default=0.0))
    terms = {
        "Latency": "Round-trip time. For HTTP and gRPC, and if no round-trip time was measured, latency is the sum of "
        "all phases of a probe.",
        "Timed by": "The kernel, the prober (user), or the sum of all phases (phases).",
        "Precision": f"Maximum measurement error of a round-trip time. In this report, the error is at most {error}. "
        f"Quantiles have an additional error of up to {format_share(RELATIVE_ERROR)}, or "
        f"{format_share(COARSE * RELATIVE_ERROR)} for older results of scheduled probes.",
        "Loss": "Share of probes that failed, or succeeded only after a TCP retransmission. "
        "The likely loss contains the true loss with a confidence of 95% (Wilson score interval).",
        "Jitter": "Mean difference of consecutive latencies (RFC 3393).",
        "Late, unhealthy": f"Probes are late if they start over {format_duration(LATE_S)} after their due time. "
        "Agents that often start probes late or skip them are unhealthy. Their samples are marked * and don't affect "
        "whether a target is reported as down.",
        "Path down, target down": "If only some agents reach a target, the path is down. If several agents "
        "probe the target and none reaches it, the target is down.",
        "Light in fiber": "Minimum possible round-trip time between the regions.",
    }
    if report.budgets:
        terms["Availability"] = "Share of probes or real requests that succeeded, including resent probes."
    if report.links and not report.federation:
        terms["Layer network"] = "TCP connection to the agent in the other cluster."
    elif report.links:
        terms |= {f"Layer {name}": f"{text}." for name, text in LAYERS.items()}
    return tag("dl", [tag("div", tag("dt", term), tag("dd", text)) for term, text in terms.items()], class_="method")


def create_matrix(report: ProbeReport, anchors: Mapping[Pair, str]) -> Markup:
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
    return tag(
        "div", tag("fieldset", tag("legend", "probe", class_="hidden"), tabs, class_="tabs"), create_legend(scale)
    )


def describe_summary(summary: Summary, *, refused: bool = False) -> str:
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
    text = describe_summary(summary, refused=refused)
    small = tag("small", below) if below else None
    return tag("td", tag("a", value, small, href=f"#{anchor}", title=text, aria_label=text), class_=kind)


def create_legend(
    scale: Scale, down: str = "all probes fail", lossy: str = "some probes fail or lose packets"
) -> Markup:
    """Return a legend that explains the colors of the latency tables."""
    steps = [tag("li", tag("i", class_=f"h{i}"), format_milliseconds(edge)) for i, edge in enumerate(scale.edges())]
    keys = (
        tag("span", tag("i", BROKEN, class_="down"), down, class_="key"),
        tag("span", tag("i", class_="lossy"), lossy, class_="key"),
    )
    colors = (tag("ol", steps), tag("span", "ms and more")) if scale.is_measured else ()
    return tag("div", colors, keys, class_="legend")


def list_pairs(report: ProbeReport, anchors: Mapping[Pair, str]) -> Markup:
    """Return a section with probe results for each pair. ``anchors`` contains the sections' HTML IDs."""
    links = {(link.source, link.destination): link for link in report.links}
    verdicts: dict[Series, list[Verdict]] = defaultdict(list)
    for verdict in report.verdicts:
        verdicts[verdict.summary.series].append(verdict)
    titles = ("", "pair", "layers", "over time", *QUANTILES, "loss")
    shown = [tag("div", [tag("span", title) for title in titles], class_="row", aria_hidden="true")]
    for pair, summaries in report.pairs.items():
        link = links.get(pair)
        details = [
            draw_layers(link) if link else None,
            *(describe_series(report, each, verdicts[each.series]) for each in summaries),
        ]
        # A link to an element inside of a collapsed one expands it, without a script.
        content = tag("div", details, class_="inside", id=anchors[pair])
        head = tag("summary", _row(report, pair, choose_main(summaries), link), class_="row")
        shown.append(tag("details", head, content, class_="pair", open=len(report.pairs) <= MAX_OPEN))
    return tag("div", shown, class_="card pairs")


def _row(report: ProbeReport, pair: Pair, summary: Summary, link: Link | None) -> Iterator[Markup]:
    refused = summary.series in report.refused
    broken = link.broken if link else summary.is_down and not refused
    text = describe_layers(link) if link else summary.series.probe
    yield tag("b", f"{pair[0]}{UNHEALTHY if pair[0] in report.unhealthy else ''} → {pair[1]}", class_="name")
    yield tag("span", text, class_="bad" if broken else "soft", title=text)
    outages = report.outages_by_series.get(summary.series, ())
    yield tag("span", draw_spark(report.timelines[summary.series], report.span, outages=outages), class_="spark")
    for name, quantile in QUANTILES.items():
        value = format_duration(summary.latency.quantile(quantile))
        yield tag("span", tag("span", f"{name} ", class_="hidden"), value, class_=name)
    loss = REFUSED if refused else format_share(summary.loss)
    yield tag("span", tag("span", "loss ", class_="hidden"), loss, class_="bad" if summary.loss and not refused else "")


def describe_series(report: ProbeReport, summary: Summary, verdicts: Sequence[Verdict] = ()) -> Markup:
    """Return the measurements of a series, with charts of the latency distribution and the latency over time."""
    series = summary.series
    refused = summary.series in report.refused
    notes = [
        tag("li", sign("✔" if verdict.is_met else "✘"), f" {verdict.condition}: {verdict.observed}")
        for verdict in verdicts
    ]
    if not refused:
        notes += _failures(summary)
    values = _values(summary, refused=refused, unhealthy=series.source in report.unhealthy)
    return tag(
        "div",
        tag("h4", series.probe, " ", tag("small", series.service)),
        tag("dl", [join(tag("dt", name), tag("dd", value)) for name, value in values.items() if value]),
        draw_distribution(summary.latency),
        draw_timeline(report.timelines[series], report.span, report.outages_by_series.get(series, ())),
        tag("ul", notes) if notes else None,
        class_="series",
    )


def _values(summary: Summary, *, refused: bool, unhealthy: bool) -> Mapping[str, str]:
    """Return the formatted measurements of a series by name. The page omits empty values."""
    numbers = {name: getattr(summary, name) for name in ("resent", "skipped")}
    return {
        "sent": f"{summary.sent:,}",
        "loss": REFUSED if refused else format_share(summary.loss),
        "likely loss": format_interval(*summary.loss_interval) if summary.sent and not refused else NOTHING,
        **{name: format_duration(summary.latency.quantile(quantile)) for name, quantile in QUANTILES.items()},
        "jitter": format_duration(summary.jitter_s),
        "timed by": get_clock(summary),
        "precision": format_error(summary.rtt_error_s if summary.latency_of == "rtt" else 0.0),
        **{name: f"{number:,}" for name, number in numbers.items() if number},
        "certificate": f"until {format_date(summary.certificate[1])}" if summary.certificate else "",
        "answers": ", ".join(summary.answers),
        "agent": "unhealthy" if unhealthy else "",
    }


def _failures(summary: Summary) -> Iterator[Markup]:
    for number, reason in sorted(((n, reason) for reason, n in summary.reasons.items() if reason != OK), reverse=True):
        meaning = REASONS.get(reason, f"unknown reason ({reason})")
        yield tag("li", tag("b", count(number, "time"), class_="bad"), f": {meaning}", title=reason)
    if summary.fault:
        yield tag("li", f"last error: {summary.fault}", class_="soft")


def list_failures(report: ProbeReport) -> Markup:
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


def list_expectations(report: ProbeReport) -> Markup:
    """Return a table of expectations and measured values. Unmet expectations come first."""
    rows = [
        (sign("✔" if verdict.is_met else "✘"), str(verdict.summary.series), verdict.condition, verdict.observed)
        for verdict in sorted(report.verdicts, key=lambda verdict: verdict.is_met)
    ]
    return table(("", "series", "expectation", "measured"), rows)


def list_certificates(report: ProbeReport) -> Markup:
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


def list_agents(report: ProbeReport) -> Markup:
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


def list_outages(report: ProbeReport) -> Markup:
    """Return the outages, the ongoing and the newest ones first."""
    items = []
    for outage in sorted(report.outages, key=lambda each: (each.ended is None, each.began), reverse=True):
        content = [
            tag("b", outage_texts.format_paths(outage.lowest)),
            f" {outage_texts.describe_fault(outage, has_mesh=bool(report.federation))}",
            *(tag("small", line) for line in outage_texts.list_details(outage, report.ended)),
        ]
        times, bracket, duration = outage_texts.format_times(outage, report.ended).partition("(")
        title = times + bracket + duration.replace(" ", "\N{NO-BREAK SPACE}")
        items.append(finding(outage_texts.SIGNS[outage.severity], title, content))
    return findings(items)
