"""Store latency distributions in small sketches, and calculate confidence intervals for loss rates.

A sketch with logarithmic buckets (DDSketch, Masson et al., VLDB 2019) needs a few dozen integers for quantiles within
0.1%. An HDR histogram needs 136 KiB per series. With an error of 1%, the 2 ms that the mesh adds to 140 ms would not be
visible.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

RELATIVE_ERROR = 0.001
_GROWTH = (1 + RELATIVE_ERROR) / (1 - RELATIVE_ERROR)
_LOG_GROWTH = math.log(_GROWTH)
MAX_DISTANCE = 50_000
"""Largest absolute bucket number. Bucket 0 contains 1 second, and bucket 50,000 about 1e43 seconds."""

COARSE = 5
"""Number of buckets that ``get_coarse_buckets`` merges, which increases the error to 0.5%."""

Z_95 = 1.959964
"""Quantile of the normal distribution for a two-sided confidence of 95%."""


@dataclass
class Sketch:
    """A distribution of positive values in seconds. Minimum, maximum and mean are exact, quantiles within 0.1%."""

    count: int = 0
    total: float = 0.0
    least: float = math.inf
    most: float = 0.0
    buckets: dict[int, int] = field(default_factory=dict)

    def add(self, value: float) -> None:
        """Add a value above 0."""
        self.count += 1
        self.total += value
        self.least = min(self.least, value)
        self.most = max(self.most, value)
        bucket = math.ceil(math.log(value) / _LOG_GROWTH)
        self.buckets[bucket] = self.buckets.get(bucket, 0) + 1

    def merge(self, other: Sketch) -> None:
        """Add all values of another sketch."""
        self.count += other.count
        self.total += other.total
        self.least = min(self.least, other.least)
        self.most = max(self.most, other.most)
        for bucket, count in other.buckets.items():
            self.buckets[bucket] = self.buckets.get(bucket, 0) + count

    @property
    def mean(self) -> float | None:
        """The mean, or None without values."""
        return self.total / self.count if self.count else None

    def quantile(self, q: float) -> float | None:
        """Return the value that a share ``q`` of all values doesn't exceed, or None without values."""
        rank = max(1, math.ceil(q * self.count))
        for bucket in sorted(self.buckets):
            rank -= self.buckets[bucket]
            if rank <= 0:
                return min(max(get_value(bucket), self.least), self.most)
        return None

    def as_json(self) -> dict[str, Any]:
        """Return the sketch as a JSON object, or an empty object if the sketch has no values."""
        if not self.count:
            return {}
        pairs = [number for bucket in sorted(self.buckets) for number in (bucket, self.buckets[bucket])]
        return {"sum": round(self.total, 9), "min": round(self.least, 9), "max": round(self.most, 9), "buckets": pairs}

    def get_coarse_buckets(self) -> list[int]:
        """Return a short, flat list of larger buckets and their counts. Quantiles from this list are within 0.5%."""
        merged: Counter[int] = Counter()
        for bucket, count in self.buckets.items():
            merged[round(bucket / COARSE) * COARSE] += count
        return [number for pair in sorted(merged.items()) for number in pair]

    @classmethod
    def from_json(cls, data: Mapping[str, Any]) -> Sketch:
        """Create a sketch from a JSON object. Estimate sum, minimum and maximum if it has only buckets."""
        if not data:
            return cls()
        pairs = data["buckets"]
        buckets = dict(zip(pairs[::2], pairs[1::2], strict=True))
        if not all(isinstance(b, int) and abs(b) <= MAX_DISTANCE and check_count(n) for b, n in buckets.items()):
            raise ValueError("invalid buckets in a latency distribution")
        count = sum(buckets.values())
        if "sum" not in data:
            values = {get_value(bucket): number for bucket, number in buckets.items()}
            return cls(
                count=count,
                total=sum(v * n for v, n in values.items()),
                least=min(values),
                most=max(values),
                buckets=buckets,
            )
        total, least, most = (check_seconds(data[name]) for name in ("sum", "min", "max"))
        return cls(count, total, least, most, buckets)


def get_value(bucket: int) -> float:
    """Return the value in the middle of a bucket."""
    return 2 * _GROWTH**bucket / (_GROWTH + 1)


def check_count(value: Any) -> int:
    """Return the value if it is a valid count, or else raise ValueError."""
    if not isinstance(value, int) or isinstance(value, bool) or value < 0:
        raise ValueError(f"expected a whole number of at least 0, not {value!r}")
    return value


def check_seconds(value: Any) -> float:
    """Return the value if it is a valid time in seconds, or else raise ValueError."""
    if not isinstance(value, int | float) or isinstance(value, bool) or not 0 <= value < math.inf:
        raise ValueError(f"expected a finite number of seconds of at least 0, not {value!r}")
    return float(value)


def wilson_interval(events: int, trials: int) -> tuple[float, float]:
    """Return the 95% confidence interval of a rate (Wilson, 1927), or (0, 1) without trials.

    Unlike the normal approximation, it is correct for few trials and for rates of 0 and 1.
    """
    if not trials:
        return 0.0, 1.0
    rate = events / trials
    square = Z_95**2
    center = (rate + square / (2 * trials)) / (1 + square / trials)
    spread = Z_95 * math.sqrt(rate * (1 - rate) / trials + square / (4 * trials * trials)) / (1 + square / trials)
    # Return exactly 0 and 1 in the extreme cases, despite rounding errors.
    return (max(0.0, center - spread) if events else 0.0), (min(1.0, center + spread) if events < trials else 1.0)
