"""Draw the histogram of a latency distribution from a sketch's logarithmic buckets."""

from __future__ import annotations

import math
from collections import Counter

from meshkit.probes.evaluation.stats import RELATIVE_ERROR, Sketch
from meshkit.report.formatting import format_duration
from meshkit.report.html.markup import Markup, tag
from meshkit.report.probes.tables import QUANTILES

GROWTH = (1 + RELATIVE_ERROR) / (1 - RELATIVE_ERROR)
"""Ratio between the limits of a bucket. Bucket ``i`` has values from ``GROWTH ** (i - 1)`` to ``GROWTH ** i``."""
MIN_BUCKETS = 12
MAX_BARS = 40
HEIGHT = 100


def distribution(sketch: Sketch) -> Markup:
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
        [_mark(name, math.log(value) / math.log(GROWTH) - low, high - low) for name, value in quantiles.items()],
        viewBox=f"0 0 {high - low} {HEIGHT}",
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
        f"M{bar * merged} {HEIGHT}v-{max(2, round(94 * number / most))}h{merged * 0.9:.1f}V{HEIGHT}z"
        for bar, number in sorted(counts.items())
    )


def _mark(name: str, x: float, width: int) -> Markup:
    return tag("path", class_=f"mark {name}", d=f"M{min(max(x, 0), width):.2f} 0V{HEIGHT}")
