"""Draw latencies for reports and for the live page, as inline SVG.

Latencies between clusters differ by orders of magnitude, so ``Scale`` converts them to colors logarithmically. There
are three charts. The histogram shows a sketch's logarithmic buckets. The layers of a link are bars with a common
scale. The timeline shows the median as a line, p99 as a band, failures as bars, and the outages.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime

from meshkit.probes.evaluation.connection_layers import LAYERS, MESH, NETWORK, Link
from meshkit.probes.evaluation.probe_summary import GROWTH, Sketch, Summary
from meshkit.probes.outages import outage_texts
from meshkit.probes.outages.outage_records import Outage
from meshkit.report.formatting import NOTHING, count, format_difference, format_duration, format_share
from meshkit.report.html.markup import Content, Markup, tag
from meshkit.report.probes.probe_text import BROKEN, QUANTILES

STEPS = 7
"""Number of latency colors in style.css."""
MIN_SPAN = 1.5
"""Minimum ratio between the ends of a scale, so that noise does not look like a difference."""


@dataclass(frozen=True)
class Scale:
    """A logarithmic scale of latencies in seconds, from ``low`` to ``high``. Both limits are positive."""

    low: float
    high: float
    is_measured: bool = True
    """False if there were no values, so that the limits mean nothing."""

    @classmethod
    def over(cls, values: Iterable[float]) -> Scale:
        """Return a scale that contains all positive values. ``high`` is at least MIN_SPAN times ``low``."""
        known = [value for value in values if value > 0]
        if not known:
            return replace(cls.over([1.0]), is_measured=False)
        middle = math.sqrt(min(known) * max(known))
        return cls(min(*known, middle / math.sqrt(MIN_SPAN)), max(*known, middle * math.sqrt(MIN_SPAN)))

    def step(self, value: float) -> int:
        """Return the index of a value's color."""
        share = math.log(max(value, self.low) / self.low) / math.log(self.high / self.low)
        return min(int(share * STEPS), STEPS - 1)

    def edges(self) -> list[float]:
        """Return the lowest value of each color."""
        return [self.low * (self.high / self.low) ** (i / STEPS) for i in range(STEPS)]


def format_milliseconds(seconds: float | None) -> str:
    """Return seconds as milliseconds without a unit, such as ``1.25``, ``70.4`` or ``215``."""
    if seconds is None:
        return NOTHING
    value = seconds * 1e3
    if value < 9.995:  # noqa: PLR2004 - below 10 after rounding
        return f"{value:.2f}"
    if value < 99.95:  # noqa: PLR2004 - below 100 after rounding
        return f"{value:.1f}"
    return f"{value:.0f}"


def format_clock(at: float) -> str:
    """Return a Unix time as text in UTC without the year, such as ``31 Jan, 12:00:00``."""
    return f"{datetime.fromtimestamp(at, UTC):%-d %b, %H:%M:%S}"


def format_date(at: float) -> str:
    """Return the date of a Unix time in UTC, such as ``31 Jan 2026``."""
    return f"{datetime.fromtimestamp(at, UTC):%-d %b %Y}"


MIN_BUCKETS = 12
MAX_BARS = 40
HISTOGRAM_HEIGHT = 100


def draw_distribution(sketch: Sketch) -> Markup:
    """Return a histogram of the latencies in a sketch, with marks for p50, p90 and p99."""
    if not sketch.count:
        return tag("p", "no latency measured", class_="soft")
    low = min(sketch.buckets) - 1
    high = max(sketch.buckets)
    margin = max(MIN_BUCKETS - (high - low), 2)
    low = low - margin // 2
    high = high + margin - margin // 2
    quantiles = {name: sketch.quantile(q) or 0.0 for name, q in QUANTILES.items()}
    label = ", ".join(f"{name} {format_duration(value)}" for name, value in quantiles.items())
    drawing = tag(
        "svg",
        tag("path", class_="bars", d=_bars(sketch, low, high)),
        [
            _mark_percentile(name, math.log(value) / math.log(GROWTH) - low, high - low)
            for name, value in quantiles.items()
        ],
        viewBox=f"0 0 {high - low} {HISTOGRAM_HEIGHT}",
        preserveAspectRatio="none",
        role="img",
        aria_label=f"distribution of {sketch.count} latencies: {label}",
    )
    caption = [tag("span", "distribution"), tag("span", "│ p50  ┆ p90  ┊ p99", class_="legend-marks")]
    ends = [tag("span", format_duration(GROWTH**end)) for end in (low, high)]
    return tag(
        "figure", tag("figcaption", caption), tag("div", drawing, class_="plot"), tag("div", ends, class_="axis")
    )


def _bars(sketch: Sketch, low: int, high: int) -> str:
    merged = math.ceil((high - low) / MAX_BARS)
    counts: Counter[int] = Counter()
    for bucket, number in sketch.buckets.items():
        counts[(bucket - 1 - low) // merged] += number
    most = max(counts.values())
    return "".join(  # bars have a minimum height, so that rare values are visible
        f"M{bar * merged} {HISTOGRAM_HEIGHT}v-{max(2, round(94 * number / most))}"
        f"h{merged * 0.9:.1f}V{HISTOGRAM_HEIGHT}z"
        for bar, number in sorted(counts.items())
    )


def _mark_percentile(name: str, x: float, width: int) -> Markup:
    return tag("path", class_=f"mark {name}", d=f"M{min(max(x, 0), width):.2f} 0V{HISTOGRAM_HEIGHT}")


Bar = tuple[str, float, float]
"""A bar's CSS class, start in seconds and length in seconds."""


def draw_layers(link: Link) -> Markup:
    """Return a table with the latency of each layer of a link, as bars and as text."""
    rows = list(_list_layer_rows(link))
    longest = max((begin + length for _, _, bars, _ in rows for _, begin, length in bars), default=0.0) or 1.0
    body = [
        tag("tr", tag("th", name, scope="row", title=title), tag("td", _draw_layer(bars, longest)), tag("td", text))
        for name, title, bars, text in rows
    ]
    return tag("table", tag("caption", "latency by layer"), tag("tbody", body), class_="layers")


def _list_layer_rows(link: Link) -> Iterator[tuple[str, str, Sequence[Bar], Content]]:
    if link.floor_s is not None:
        text = format_duration(link.floor_s)
        yield "light in fiber", "minimum possible round-trip time", [("light", 0, link.floor_s)], text
    for name, title in LAYERS.items():
        if name in link.layers:
            yield name, title, *_layer(link, name)
    if link.setup_s is not None:
        title = "time until the first response to a new stream through the mesh"
        yield "first response", title, [("base", 0, link.setup_s)], format_duration(link.setup_s)


def _layer(link: Link, name: str) -> tuple[Sequence[Bar], Content]:
    summary = link.layers[name]
    median = link.layers[name].median_s
    if not summary.sent:
        return [], "not probed"
    if summary.is_down:
        why = "" if name == link.broken else f", needs {link.broken}"
        return [], tag("span", f"{BROKEN} {summary.main_reason}{why}", class_="bad")
    loss = f", loss {format_share(summary.loss)}" if summary.failed else ""
    if median is None:
        return [], f"ok{loss}"
    if name == MESH and link.network_s is not None and link.mesh_adds_s is not None:
        bars = [("base", 0, link.network_s), ("adds", link.network_s, max(link.mesh_adds_s, 0.0))]
        return bars, f"{format_difference(link.mesh_adds_s)}{loss}"
    ratio = f", {median / link.floor_s:.1f} × light" if name == NETWORK and link.floor_s else ""  # noqa: RUF001
    return [("own" if name == NETWORK else "base", 0, median)], f"{format_duration(median)}{ratio}{loss}"


def _draw_layer(bars: Sequence[Bar], longest: float) -> Markup:
    drawn = [
        tag("rect", class_=kind, x=1000 * begin / longest, width=max(1000 * length / longest, 1.0), height=10)
        for kind, begin, length in bars
    ]
    return tag("svg", drawn, viewBox="0 0 1000 10", preserveAspectRatio="none", aria_hidden="true")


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


def draw_timeline(windows: Sequence[Summary], span: Span, outages: Sequence[Outage] = ()) -> Markup:
    """Return a drawing of a series' latency over time, with axes."""
    points = _points(windows, span)
    least, most = _range(points)
    failed = sum(p.summary.failed for p in points)
    failing = sum(p.summary.failed > 0 for p in points)
    limits = [format_duration(limit) for limit in (most, least)]
    label = f"{count(len(points), 'window')}, p50 and p99 between {limits[1]} and {limits[0]}, {failing} with failures"
    bars = [_failure(p) for p in points if p.summary.failed]
    drawing = _draw_timeline(points, [_mark_outage(each, span) for each in outages], bars, role="img", aria_label=label)
    sides = tag("div", [tag("span", limit) for limit in limits], class_="sides") if most else None
    ends = tag("div", tag("span", format_clock(span[0])), tag("span", f"{format_clock(span[1])} UTC"), class_="axis")
    failures = tag("span", f"✘ {failed:,} failed", class_="bad") if failed else None
    caption = tag(
        "figcaption", tag("span", "latency over time: p50 (line) to p99 (band)"), _describe_loss(outages), failures
    )
    return tag("figure", caption, tag("div", tag("div", drawing, class_="plot"), sides, ends, class_="frame"))


def _describe_loss(outages: Sequence[Outage]) -> Markup | None:
    """Return the loss in the last stripe of lost packets. The probes alone are too few to show it."""
    lossy = [each for each in outages if each.kind == "loss" and each.lowest[0].is_of_packets]
    if not lossy:
        return None
    text = outage_texts.describe_packets(lossy[-1].lowest)
    return tag("span", f"! from {format_clock(lossy[-1].began)}, {text}", class_="warn")


def draw_spark(
    windows: Sequence[Summary], span: Span, most: int = MAX_POINTS, outages: Sequence[Outage] = ()
) -> Markup:
    """Return a small drawing of a series' latency over time, without axes and with at most ``most`` points."""
    return _draw_timeline(
        _points(windows, span, most), [_mark_outage(each, span) for each in outages], [], aria_hidden="true"
    )


def _draw_timeline(
    points: Sequence[Point], outages: Sequence[Markup], failures: Sequence[Markup], **attributes: str
) -> Markup:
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
    title = tag("title", f"{outage_texts.format_times(outage, span[1])}: {outage.layer} {outage.kind}")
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
