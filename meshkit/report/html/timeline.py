"""Draw the latency of a series over time: the median as a line, p99 as a band, failures as bars, and outages."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from meshkit.probes.evaluation.summary import Summary
from meshkit.probes.outages import texts
from meshkit.probes.outages.outage import Outage
from meshkit.report.formatting import count, format_duration
from meshkit.report.html.markup import Markup, tag
from meshkit.report.html.scale import format_clock

# Width and height of the drawing, and height of the strip at the bottom that shows failures.
WIDTH = 600
HEIGHT = 100
STRIP = 14
MAX_POINTS = 90
MIN_OUTAGE_WIDTH = 5.0

Span = tuple[float, float]


@dataclass(frozen=True)
class Point:
    """A point in the drawing for one or more time windows. ``low`` and ``high`` are p50 and p99 in seconds."""

    x: float
    width: float
    low: float | None
    high: float
    summary: Summary


def timeline(windows: Sequence[Summary], span: Span, outages: Sequence[Outage] = ()) -> Markup:
    """Return a drawing of a series' latency over time, with axes."""
    points = _points(windows, span)
    least, most = _range(points)
    failed = sum(p.summary.failed for p in points)
    failing = sum(p.summary.failed > 0 for p in points)
    limits = [format_duration(limit) for limit in (most, least)]
    label = f"{count(len(points), 'window')}, p50 and p99 between {limits[1]} and {limits[0]}, {failing} with failures"
    bars = [_failure(p) for p in points if p.summary.failed]
    drawing = _draw(points, [_mark_outage(each, span) for each in outages], bars, role="img", aria_label=label)
    sides = tag("div", [tag("span", limit) for limit in limits], class_="sides") if most else None
    ends = tag("div", tag("span", format_clock(span[0])), tag("span", f"{format_clock(span[1])} UTC"), class_="axis")
    failures = tag("span", f"✘ {failed:,} failed", class_="bad") if failed else None
    caption = tag("figcaption", tag("span", "latency over time: p50 (line) to p99 (band)"), failures)
    return tag("figure", caption, tag("div", tag("div", drawing, class_="plot"), sides, ends, class_="frame"))


def spark(windows: Sequence[Summary], span: Span, most: int = MAX_POINTS, outages: Sequence[Outage] = ()) -> Markup:
    """Return a small drawing of a series' latency over time, without axes and with at most ``most`` points."""
    return _draw(_points(windows, span, most), [_mark_outage(each, span) for each in outages], [], aria_hidden="true")


def _draw(points: Sequence[Point], outages: Sequence[Markup], failures: Sequence[Markup], **attributes: str) -> Markup:
    gaps = [
        tag("rect", class_="outage", x=point.x, width=point.width, height=float(HEIGHT))
        for point in points
        if point.summary.is_down
    ]
    size = f"0 0 {WIDTH} {HEIGHT}"
    return tag("svg", gaps, outages, _lines(points), failures, viewBox=size, preserveAspectRatio="none", **attributes)


def _mark_outage(outage: Outage, span: Span) -> Markup:
    """Return a stripe that is wide enough to see."""
    scale = WIDTH / ((span[1] - span[0]) or 1.0)
    left = min(max((outage.began - span[0]) * scale, 0.0), WIDTH - MIN_OUTAGE_WIDTH)
    right = min(((outage.recovered or span[1]) - span[0]) * scale, WIDTH)
    title = tag("title", f"{texts.format_times(outage, span[1])}: {outage.layer} {outage.kind}")
    kind = "outage" if outage.severity == "critical" else "outage minor"
    return tag("rect", title, class_=kind, x=left, width=max(right - left, MIN_OUTAGE_WIDTH), height=float(HEIGHT))


def _points(windows: Sequence[Summary], span: Span, most: int = MAX_POINTS) -> list[Point]:
    """Return the points of the drawing. Merge neighboring time windows if there are more than ``most`` windows."""
    length = (span[1] - span[0]) or 1.0
    slots: dict[int, Summary] = {}
    for window in windows:
        slot = int((window.begin - span[0]) / length * most)
        slots.setdefault(slot, Summary(window.series, window.begin, window.width_s)).merge(window)
    scale = WIDTH / length
    return [
        Point(
            x=(each.begin - span[0]) * scale,
            width=each.width_s * scale,
            low=each.median_s,
            high=each.latency.quantile(0.99) or 0.0,
            summary=each,
        )
        for each in slots.values()
    ]


def _range(points: Sequence[Point]) -> Span:
    """Return the lowest and the highest latency on the vertical axis in seconds."""
    known = [(point.low, point.high) for point in points if point.low is not None]
    if not known:
        return 0.0, 0.0
    least = min(low for low, _ in known)
    most = max(high for _, high in known)
    margin = max((most - least) * 0.08, (least * 1.1 - most) / 2)
    return max(least - margin, 0.0), most + margin


def _lines(points: Sequence[Point]) -> list[Markup]:
    """Return the p99 band and the median line for each group of consecutive windows with successful probes."""
    least, most = _range(points)

    def y(value: float | None) -> float:
        return (HEIGHT - STRIP - 2) * (1 - ((value or 0.0) - least) / ((most - least) or 1.0))

    drawn = []
    for group in _groups(points):
        line = [f"{point.x + point.width / 2:.1f} {y(point.low):.1f}" for point in group]
        top = [f"{point.x + point.width / 2:.1f} {y(point.high):.1f}" for point in group]
        if len(group) == 1:
            drawn.append(tag("path", class_="dot", d=f"M{line[0]}L{top[0]}"))
            continue
        drawn.append(tag("path", class_="band", d=f"M{' '.join([*top, *reversed(line)])}z"))
        drawn.append(tag("path", class_="median", d=f"M{' '.join(line)}"))
    return drawn


def _groups(points: Sequence[Point]) -> list[list[Point]]:
    """Group consecutive points. Start a new group after a gap or a window without successful probes."""
    groups: list[list[Point]] = []
    end = None
    for point in points:
        if point.low is None:
            end = None
            continue
        if end is None or point.x - end > point.width:
            groups.append([])
        groups[-1].append(point)
        end = point.x + point.width
    return groups


def _failure(point: Point) -> Markup:
    """Return a bar whose height shows the share of failed probes."""
    summary = point.summary
    height = max(4.0, STRIP * summary.failed / summary.sent)
    title = f"{format_clock(summary.begin)}: {summary.failed} of {summary.sent} {summary.main_reason}"
    place = {"x": point.x, "width": max(point.width - 0.5, 2.0), "y": HEIGHT - height, "height": height}
    return tag("rect", tag("title", title), class_="failed", **place)
