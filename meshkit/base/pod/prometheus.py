"""Write metrics as Prometheus text (exposition format 0.0.4)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import Any, Literal, NamedTuple

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
POINTS_PER_PART = 200

Labels = tuple[tuple[str, str], ...]


class Buckets(NamedTuple):
    """A histogram: its upper limits, the number of values per bucket, and their sum. The last bucket has no limit."""

    bounds: Sequence[float]
    counts: Sequence[int]
    total: float


@dataclass(frozen=True)
class MetricFamily:
    """A metric with its values. Each is a number, or an object with the attributes of ``Buckets``."""

    name: str
    kind: Literal["counter", "gauge", "histogram"]
    help: str
    points: Sequence[tuple[Labels, Any]]


def format_metrics(families: Iterable[MetricFamily]) -> str:
    """Return the text for all metrics that have values."""
    return "".join(format_parts(families))


def format_parts(families: Iterable[MetricFamily]) -> Iterator[str]:
    """Yield the same text in parts. For thousands of probes, the whole text would need most of an agent's memory."""
    for family in families:
        head = f"# HELP {family.name} {family.help}\n# TYPE {family.name} {family.kind}\n"
        for start in range(0, len(family.points), POINTS_PER_PART):
            points = family.points[start : start + POINTS_PER_PART]
            yield head + "".join(_format_point(family, labels, value) for labels, value in points)
            head = ""


def _format_point(family: MetricFamily, labels: Labels, value: Any) -> str:
    name = family.name
    text = ",".join(f'{label}="{_escape(content)}"' for label, content in labels)
    if family.kind != "histogram":
        return f"{name}{{{text}}} {value!r}\n"
    counts = tuple(accumulate(value.counts))
    bounds = (*value.bounds, "+Inf")
    before = f"{text}," if text else ""
    buckets = (f'{name}_bucket{{{before}le="{bound}"}} {n}\n' for bound, n in zip(bounds, counts, strict=True))
    return f"{''.join(buckets)}{name}_sum{{{text}}} {value.total!r}\n{name}_count{{{text}}} {counts[-1]}\n"


def _escape(value: str) -> str:
    return value.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
