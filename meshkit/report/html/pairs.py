"""Create a section with probe results for each pair of source and destination."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from meshkit.probes.evaluation.expect import REFUSED, Verdict
from meshkit.probes.evaluation.layers import Link
from meshkit.probes.evaluation.summary import Summary
from meshkit.probes.probe_report import ProbeReport
from meshkit.probes.reasons import OK, REASONS
from meshkit.probes.series import Series
from meshkit.report.formatting import NOTHING, count, format_duration, format_error, format_interval, format_share
from meshkit.report.html.components import sign
from meshkit.report.html.distribution import distribution
from meshkit.report.html.layers import layers
from meshkit.report.html.markup import Markup, join, tag
from meshkit.report.html.scale import format_date
from meshkit.report.html.timeline import spark, timeline
from meshkit.report.probes.tables import QUANTILES, UNHEALTHY, choose_main, describe_layers, get_clock

MAX_OPEN = 6
"""Maximum number of pairs for which all sections are expanded at first. With more pairs, all sections are collapsed."""

Pair = tuple[str, str]


def pairs(report: ProbeReport, anchors: Mapping[Pair, str]) -> Markup:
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
            layers(link) if link else None,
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
    yield tag("span", spark(report.timelines[summary.series], report.span, outages=outages), class_="spark")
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
        distribution(summary.latency),
        timeline(report.timelines[series], report.span, report.outages_by_series.get(series, ())),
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
        meaning = REASONS.get(reason, "unknown reason")
        yield tag("li", tag("b", f"{reason} ", class_="bad"), f"{count(number, 'time')}: {meaning}")
    if summary.fault:
        yield tag("li", f"last error: {summary.fault}", class_="soft")
