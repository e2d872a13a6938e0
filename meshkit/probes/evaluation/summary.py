"""Summarize a series' samples over a period. Summaries of several periods or agents can be merged."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, field
from typing import Any, Literal

from meshkit.probes.evaluation import dns_records
from meshkit.probes.evaluation.stats import Sketch, check_count, check_seconds, wilson_interval
from meshkit.probes.reasons import OK
from meshkit.probes.sample import Clock, Sample
from meshkit.probes.series import Series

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
            self.shared_answers = self.constant_answers & dns_records.normalize(sample.answers)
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
        return dns_records.normalize(self.answers) if self.shared_answers is None else self.shared_answers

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
            values[name] = check_seconds(data.get(name, 0.0))
        for name in ("resent", "late", "skipped"):
            values[name] = check_count(data.get(name, 0))
        values["reasons"] = {_text(reason): check_count(number) for reason, number in data.get("reasons", {}).items()}
        values["rtt_source"] = _text(data.get("rtt_source", ""))
        values["fault"] = _text(data.get("fault", ""))
        values["rtt"] = Sketch.from_json(data.get("rtt", {}))
        values["total"] = Sketch.from_json(data.get("total", {}))
        values["phases"] = {name: (check_seconds(s), check_count(n)) for name, (s, n) in data.get("phases", {}).items()}
        values["answers"] = tuple(_text(answer) for answer in data.get("answers", ()))
        if "jitter" in data:
            spent, number = data["jitter"]
            values["jitter"] = check_seconds(spent), check_count(number)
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
