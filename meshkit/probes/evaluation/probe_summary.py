"""Summarize a series' samples over a period. Summaries of several periods or agents can be merged.

Agents send and store only summaries, which have counts, the latest error, and distributions of latency.

A sketch with logarithmic buckets (DDSketch, Masson et al., VLDB 2019) needs a few dozen integers for quantiles within
0.1%. An HDR histogram needs 136 KiB per series. With an error of 1%, the 2 ms that the mesh adds to 140 ms would not
be visible.
"""

from __future__ import annotations

import ipaddress
import math
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, field
from typing import Any, Literal

from meshkit.probes.reasons import OK
from meshkit.probes.sample import Clock, Sample, Series

RELATIVE_ERROR = 0.001
GROWTH = (1 + RELATIVE_ERROR) / (1 - RELATIVE_ERROR)
"""Ratio between the limits of a bucket. Bucket ``i`` has values from ``GROWTH ** (i - 1)`` to ``GROWTH ** i``."""

_LOG_GROWTH = math.log(GROWTH)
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
                return min(max(get_bucket_value(bucket), self.least), self.most)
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
        if not all(isinstance(b, int) and abs(b) <= MAX_DISTANCE and _check_count(n) for b, n in buckets.items()):
            raise ValueError("invalid buckets in a latency distribution")
        count = sum(buckets.values())
        if "sum" not in data:
            values = {get_bucket_value(bucket): number for bucket, number in buckets.items()}
            return cls(
                count=count,
                total=sum(v * n for v, n in values.items()),
                least=min(values),
                most=max(values),
                buckets=buckets,
            )
        total, least, most = (_check_seconds(data[name]) for name in ("sum", "min", "max"))
        return cls(count, total, least, most, buckets)


def get_bucket_value(bucket: int) -> float:
    """Return the value in the middle of a bucket."""
    return 2 * GROWTH**bucket / (GROWTH + 1)


def _check_count(value: Any) -> int:
    """Return the value if it is a valid count, or else raise ValueError."""
    if not isinstance(value, int) or isinstance(value, bool) or value < 0:
        raise ValueError(f"expected a whole number of at least 0, not {value!r}")
    return value


def _check_seconds(value: Any) -> float:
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


def normalize_records(records: Iterable[str]) -> frozenset[str]:
    """Return the records in one notation, so that ``2001:DB8:0:0:0:0:0:A`` equals ``2001:db8::a``."""
    return frozenset(map(_normalize_record, records))


def _normalize_record(record: str) -> str:
    if '"' in record:  # quoted text is case-sensitive, unlike names (RFC 4343)
        return record
    try:
        return str(ipaddress.ip_address(record))
    except ValueError:
        return record.lower().removesuffix(".")


LATE_S = 0.05
"""Maximum delay in seconds of a punctual start. Starts with a longer delay count as late."""


@dataclass
class Summary:
    """Results of a series in a window that starts at ``begin`` (Unix seconds) and lasts ``width_s``.

    ``rtt`` is the round-trip time and ``total`` the sum of all phases. ``phases`` maps names to (sum,
    count). ``resent`` counts samples that succeeded after TCP sent a packet again. ``certificate`` is the validity
    of the first certificate in the chain to expire. ``fault`` is the last error message, and ``answers`` is the last
    answer. If no sample has failed, ``fault`` can describe a failed address or attempt.
    """

    series: Series
    begin: float
    width_s: float
    reasons: dict[str, int] = field(default_factory=dict)
    rtt: Sketch = field(default_factory=Sketch)
    total: Sketch = field(default_factory=Sketch)
    phases: dict[str, tuple[float, int]] = field(default_factory=dict)
    jitter: tuple[float, int] = (0.0, 0)
    resent: int = 0
    late: int = 0
    skipped: int = 0
    latest_s: float = 0.0
    rtt_source: Clock = ""
    rtt_error_s: float = 0.0
    certificate: tuple[float, float] | None = None
    answers: tuple[str, ...] = ()
    fault: str = ""
    last_latency_s: float | None = field(default=None, repr=False, compare=False)
    shared_answers: frozenset[str] | None = field(default=None, repr=False, compare=False)
    """The records that all answers contain, or None if the answers are equal. JSON doesn't contain them."""
    started_at: float = field(default=0.0, repr=False, compare=False)
    """The start of a single probe in Unix seconds. JSON doesn't contain it."""

    def add(self, sample: Sample) -> None:
        """Add a sample of this series."""
        self.reasons[sample.reason] = self.reasons.get(sample.reason, 0) + 1
        self.late += sample.late_s > LATE_S
        self.latest_s = max(self.latest_s, sample.late_s)
        if sample.ok or sample.certificate:
            self.certificate = sample.certificate
        if self.answers and sample.answers and self.answers != sample.answers:
            self.shared_answers = self.constant_answers & normalize_records(sample.answers)
        if sample.ok or sample.answers is not None:  # failed traces have answers too
            self.answers = sample.answers or ()
        if not sample.ok:
            self.fault = sample.detail
            self.last_latency_s = None
            return
        if sample.detail and not self.failed:
            self.fault = sample.detail
        self.resent += sample.retransmits > 0
        if (total_s := sample.total_s) > 0:
            self.total.add(total_s)
        for name, spent in sample.phases.items():
            before, counted = self.phases.get(name, (0.0, 0))
            self.phases[name] = (before + spent, counted + 1)
        if sample.rtt_s is not None:
            self.rtt.add(sample.rtt_s)
            self.rtt_source = sample.rtt_source
            self.rtt_error_s = max(self.rtt_error_s, sample.rtt_error_s)
        latency_s = total_s if "processing" in sample.phases else sample.rtt_s  # see latency_of
        if latency_s:
            self._add_jitter(latency_s)

    def _add_jitter(self, latency_s: float) -> None:
        if self.last_latency_s is not None:
            self.jitter = (self.jitter[0] + abs(latency_s - self.last_latency_s), self.jitter[1] + 1)
        self.last_latency_s = latency_s

    def merge(self, other: Summary) -> None:
        """Add another summary of the same series."""
        end = max(self.begin + self.width_s, other.begin + other.width_s)
        newer = self if self.begin > other.begin else other
        if OK in newer.reasons or newer.certificate:
            self.certificate = newer.certificate
        else:
            self.certificate = self.certificate or other.certificate
        if not self.answers:
            self.shared_answers = other.shared_answers
        elif other.answers and (other.answers != self.answers or other.shared_answers is not None):
            self.shared_answers = self.constant_answers & other.constant_answers
        self.answers = newer.answers or self.answers or other.answers
        candidates = [each for each in (newer, self, other) if each.failed] or [newer, self, other]
        self.fault = next((each.fault for each in candidates if each.fault), "")
        self.rtt_source = newer.rtt_source or self.rtt_source or other.rtt_source
        self.begin = min(self.begin, other.begin)
        self.width_s = end - self.begin
        for reason, number in other.reasons.items():
            self.reasons[reason] = self.reasons.get(reason, 0) + number
        for name, (spent, number) in other.phases.items():
            before, counted = self.phases.get(name, (0.0, 0))
            self.phases[name] = (before + spent, counted + number)
        self.rtt.merge(other.rtt)
        self.total.merge(other.total)
        self.jitter = (self.jitter[0] + other.jitter[0], self.jitter[1] + other.jitter[1])
        self.resent += other.resent
        self.late += other.late
        self.skipped += other.skipped
        self.latest_s = max(self.latest_s, other.latest_s)
        self.rtt_error_s = max(self.rtt_error_s, other.rtt_error_s)

    @property
    def sent(self) -> int:
        """Number of samples, including failed ones."""
        return sum(self.reasons.values())

    @property
    def failed(self) -> int:
        """Number of failed samples."""
        return self.sent - self.reasons.get(OK, 0)

    @property
    def is_down(self) -> bool:
        """Whether every sample failed."""
        return self.failed > 0 and self.failed == self.sent

    @property
    def main_reason(self) -> str:
        """The most frequent reason for failures, or an empty string."""
        return max(((number, reason) for reason, number in self.reasons.items() if reason != OK), default=(0, ""))[1]

    @property
    def constant_answers(self) -> frozenset[str]:
        """The normalized DNS records that every answer contains."""
        return normalize_records(self.answers) if self.shared_answers is None else self.shared_answers

    @property
    def loss(self) -> float | None:
        """Share of samples that failed or lost a packet, or None without samples."""
        return (self.failed + self.resent) / self.sent if self.sent else None

    @property
    def loss_interval(self) -> tuple[float, float]:
        """95% confidence interval of the loss rate."""
        return wilson_interval(self.failed + self.resent, self.sent)

    @property
    def latency_of(self) -> Literal["rtt", "total", ""]:
        """Whether ``latency`` is the round-trip time or the sum of all phases.

        For HTTP and gRPC, ``latency`` is the sum, because the TCP round trip doesn't include the service's answer.
        """
        if self.rtt.count and "processing" not in self.phases:
            return "rtt"
        return "total" if self.total.count else ""

    @property
    def latency(self) -> Sketch:
        """Distribution of the round-trip times or of the sums of all phases, as ``latency_of`` specifies."""
        return self.rtt if self.latency_of == "rtt" else self.total

    @property
    def median_s(self) -> float | None:
        """The median latency in seconds, or None without samples."""
        return self.latency.quantile(0.5)

    @property
    def jitter_s(self) -> float | None:
        """Mean difference of consecutive latencies (RFC 3393)."""
        spent, number = self.jitter
        return spent / number if number else None

    def phase_s(self, name: str) -> float | None:
        """Return the mean duration of a phase, or None if no sample reached it."""
        spent, number = self.phases.get(name, (0.0, 0))
        return spent / number if number else None

    def as_json(self) -> dict[str, Any]:
        """Return a JSON object without empty values."""
        data = {
            "begin": round(self.begin, 3),
            "width_s": round(self.width_s, 3),
            "reasons": self.reasons,
            "rtt": self.rtt.as_json(),
            "total": self.total.as_json(),
            "phases": {name: [round(s, 7), n] for name, (s, n) in self.phases.items()},
            "jitter": [round(self.jitter[0], 9), self.jitter[1]] if self.jitter[1] else None,
            "resent": self.resent,
            "late": self.late,
            "skipped": self.skipped,
            "latest_s": round(self.latest_s, 6),
            "rtt_source": self.rtt_source,
            "rtt_error_s": round(self.rtt_error_s, 9),
            "certificate": self.certificate,
            "answers": list(self.answers),
            "fault": self.fault,
        }
        return {"series": asdict(self.series)} | {key: value for key, value in data.items() if value}

    @classmethod
    def from_json(cls, data: Mapping[str, Any]) -> Summary:
        """Create a summary from a JSON object. Raise KeyError, TypeError or ValueError if it is invalid."""
        values = dict(data)
        values.pop("suspect", None)  # only in results format 0
        values["series"] = Series(**{key: _text(value) for key, value in data["series"].items()})
        for name in ("begin", "width_s", "latest_s", "rtt_error_s"):
            values[name] = _check_seconds(data.get(name, 0.0))
        for name in ("resent", "late", "skipped"):
            values[name] = _check_count(data.get(name, 0))
        values["reasons"] = {_text(reason): _check_count(number) for reason, number in data.get("reasons", {}).items()}
        values["rtt_source"] = _text(data.get("rtt_source", ""))
        values["fault"] = _text(data.get("fault", ""))
        values["rtt"] = Sketch.from_json(data.get("rtt", {}))
        values["total"] = Sketch.from_json(data.get("total", {}))
        values["phases"] = {
            name: (_check_seconds(s), _check_count(n)) for name, (s, n) in data.get("phases", {}).items()
        }
        values["answers"] = tuple(_text(answer) for answer in data.get("answers", ()))
        if "jitter" in data:
            spent, number = data["jitter"]
            values["jitter"] = _check_seconds(spent), _check_count(number)
        if "certificate" in data:
            begin, end = data["certificate"]
            values["certificate"] = float(begin), float(end)
        return cls(**values)


UNHEALTHY_SHARE = 0.05
"""Maximum share of late and skipped starts for a healthy agent."""


def describe_delays(sent: int, late: int, skipped: int) -> str:
    """Return how many probes an agent started late or skipped, or an empty string if the agent is healthy."""
    starts = sent + skipped
    is_healthy = late + skipped <= UNHEALTHY_SHARE * starts
    return "" if is_healthy else f"{late} of {starts} probes started late, {skipped} skipped"


def _text(value: Any) -> Any:
    if not isinstance(value, str):
        raise TypeError(f"{value!r} is not a string")
    return value


def merge_summaries(summaries: Iterable[Summary]) -> dict[Series, Summary]:
    """Return one summary per series."""
    found: dict[Series, Summary] = {}
    for summary in sorted(summaries, key=lambda s: s.begin):
        into = found.get(summary.series)
        if into is None:
            into = found[summary.series] = Summary(summary.series, summary.begin, summary.width_s)
        into.merge(summary)
    return found
