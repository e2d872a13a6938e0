"""List the scheduled probes that the user has named, such as those of URLs, with their last day."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from meshkit.diagnosis.health.paths import MIN_FAILURES, Measurement
from meshkit.probes.reasons import REASONS, UNCHECKED
from meshkit.probes.series import Series
from meshkit.report.formatting import NOTHING, format_duration, format_share
from meshkit.report.html.components import SHOWN, section, sign, table
from meshkit.report.html.markup import Content, Markup, tag
from meshkit.ui.overview import Overview
from meshkit.ui.views.parts import clock

COLUMNS = ("probe", "from", "target", "state", "median", "last day")
WORST_FIRST = "✘?!✔"


class _Result(NamedTuple):
    mark: str
    text: str
    series: Series
    last: Measurement


def list_targets(seen: Overview, clusters: Iterable[str]) -> Markup | None:
    """Return a section with the probes from these clusters, failing ones first, or None if there are none."""
    found = []
    for name in clusters:
        if results := seen.clusters[name].results.value:
            for series, last in results.others.items():
                mark, text = _describe(seen, series, last)
                found.append(_Result(mark, text, series, last))
    found.sort(key=lambda each: (WORST_FIRST.index(each.mark), str(each.series)))
    rows = [_create_row(seen, *each) for each in found[:SHOWN]]
    more = tag("p", f"{len(found) - SHOWN:,} more probes", class_="soft") if len(found) > SHOWN else None
    return section("Scheduled probes", table(COLUMNS, rows), more) if rows else None


def _describe(seen: Overview, series: Series, last: Measurement) -> tuple[str, str]:
    """Return the sign and the text for the state of a series."""
    results = seen.clusters[series.source].results
    if results.is_outdated(seen.now):
        return "?", "no current results"
    if last.reason == UNCHECKED:
        return "?", REASONS[UNCHECKED]
    if last.failing >= MIN_FAILURES:
        return "✘", f"fails since {clock(last.since)}: {REASONS.get(last.reason, last.reason)}"
    unmet = results.value.unmet if results.value else ()
    for each in unmet:
        if each.series == series:
            return "✘", f"misses {each.expectation}: {each.detail}"
    if last.failing:
        return "!", f"the last probe failed: {REASONS.get(last.reason, last.reason)}"
    return ("!", f"{format_share(last.loss)} fail") if last.is_lossy else ("✔", "works")


def _create_row(seen: Overview, mark: str, text: str, series: Series, last: Measurement) -> tuple[Content, ...]:
    history = (seen.clusters[series.source].targets.value or {}).get(series)
    median = NOTHING if last.failing else format_duration(last.median_s)
    chart = tag("span", history.chart, class_="spark") if history else NOTHING
    return [sign(mark), " ", series.probe], series.source, series.target, text, median, chart
