"""Parse expectations for probes, and compare them with summaries.

    reachable                    no probe failed
    refused                      the target, a firewall or the mesh refused every probe
    loss < 0.1%                  share of samples that lost a packet or failed
    p99 < 120ms                  latency: p50, p90, p95, p99, mean, max or jitter
    resolves to 10.0.0.1         every DNS answer includes all of these addresses, separated by spaces
    certificate > 33%            remaining share of the certificate's lifetime
    certificate > 14d            remaining time of the certificate, in d or h

Commas join several expectations. An expectation fails if there is no data for it. Only ``refused`` and ``loss``
allow failures. All other expectations imply ``reachable``.
"""

from __future__ import annotations

import operator
import re
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass

from meshkit.probes.evaluation import probe_summary
from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.reasons import MISSING_RECORDS, OK, REFUSALS, WRONG_RECORDS, format_one_line
from meshkit.probes.sample import Sample, Series

REACHABLE = "reachable"
REFUSED = "refused"
RESOLVES = "resolves to"
LOSS = "loss"
CERTIFICATE = "certificate"
JITTER = "jitter"
HAS_RESULTS = "has results"
"""What meshkit expects of each datacenter and CronJob. Users can't write it."""

LATENCIES: dict[str, Callable[[Summary], float | None]] = {
    "p50": lambda s: s.latency.quantile(0.5),
    "p90": lambda s: s.latency.quantile(0.9),
    "p95": lambda s: s.latency.quantile(0.95),
    "p99": lambda s: s.latency.quantile(0.99),
    "mean": lambda s: s.latency.mean,
    "max": lambda s: s.latency.most if s.latency.count else None,
    JITTER: lambda s: s.jitter_s,
}
UNITS = {"us": 1e-6, "ms": 1e-3, "s": 1.0, "h": 3600.0, "d": 86400.0}
LONG_UNITS = ("d", "h")
NEEDED_UNITS = {
    LOSS: (("%",), "a percentage"),
    CERTIFICATE: (("%", *LONG_UNITS), "a percentage, or a time in d or h"),
}
OPERATORS = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}
_COMPARISON = re.compile(
    r"(?P<name>[a-z0-9]+)\s*(?P<operator><=|>=|<|>)\s*(?P<limit>\d+(?:\.\d+)?)\s*(?P<unit>us|ms|s|h|d|%|)", re.ASCII
)
_RESOLVES = re.compile(r"resolves to (?P<answers>\S+(?: \S+)*)")


@dataclass(frozen=True)
class Condition:
    """An expectation as text, and a function that returns whether a summary meets it and the observed value.

    ``subject`` is the start of the text, such as ``p99``. A comparison has a ``limit`` in seconds or as a share.
    """

    text: str
    evaluate: Callable[[Summary], tuple[bool, str]]
    subject: str = ""
    compare: Callable[[float, float], bool] = operator.lt
    limit: float = 0.0
    unit: str = ""

    @property
    def covers_failures(self) -> bool:
        """Whether the expectation specifies which probes may fail."""
        return self.subject in (REACHABLE, REFUSED, LOSS)

    def accepts(self, value: float) -> bool:
        """Return whether a value meets the comparison."""
        return self.compare(value, self.limit)

    def get_turning_point(self, validity: tuple[float, float]) -> float:
        """Return when a certificate reaches the limit of this expectation, in Unix seconds."""
        begin, end = validity
        return end - self.limit * (end - begin if self.unit == "%" else 1.0)


@dataclass(frozen=True)
class Verdict:
    """Whether a series meets an expectation, and the observed value.

    ``covers_failures`` is whether the expectation specifies which probes may fail. ``is_implied`` marks a ``reachable``
    that the user didn't write.
    """

    summary: Summary
    condition: str
    is_met: bool
    observed: str
    covers_failures: bool = False
    is_implied: bool = False


def parse(text: str) -> tuple[Condition, ...]:
    """Parse a comma-separated list of expectations. Raise ValueError for an invalid expectation."""
    return tuple(_condition(part.strip()) for part in text.split(","))


def evaluate(summary: Summary, conditions: Sequence[Condition]) -> tuple[Verdict, ...]:
    """Compare a summary with each expectation."""
    verdicts = []
    for condition in conditions:
        is_met, observed = condition.evaluate(summary) if summary.sent else (False, "no samples")
        verdicts.append(Verdict(summary, condition.text, is_met, observed, condition.covers_failures))
    return tuple(verdicts)


def add_implied(verdicts: Iterable[Verdict]) -> tuple[Verdict, ...]:
    """Return the verdicts with an unmet ``reachable`` for each of their series whose failures no expectation covers."""
    written = [verdict for verdict in verdicts if not verdict.is_implied]
    covered = {verdict.summary.series for verdict in written if verdict.covers_failures}
    implied: dict[Series, Verdict] = {}
    for verdict in written:
        summary = verdict.summary
        if summary.failed and summary.series not in covered:
            implied[summary.series] = imply_reachable(summary)
    return *written, *implied.values()


def imply_reachable(summary: Summary) -> Verdict:
    """Return the verdict for failures that no expectation allows."""
    observed = _failures(summary) if summary.sent else "no samples"
    return Verdict(summary, REACHABLE, is_met=False, observed=observed, is_implied=True)


def apply_to_sample(sample: Sample, texts: Sequence[str]) -> None:
    """Apply the expectations that need more of a sample than a summary keeps."""
    if sample.answers and sample.ok:
        check_answers(sample, texts)
    if len(sample.certificates) > 1:
        conditions = [each for text in texts for each in parse(text) if each.subject == CERTIFICATE]
        points = [(each.get_turning_point(found), found) for each in conditions for found in sample.certificates]
        if points and min(points)[0] < time.time():  # the one that expires first can have a larger share left
            sample.certificate = min(points)[1]


def check_answers(sample: Sample, texts: Iterable[str]) -> None:
    """Mark a successful DNS probe as failed if its answer lacks a record that the expectations name."""
    parts = (part.strip() for text in texts for part in text.split(","))
    wanted: list[str] = []
    for part in parts:
        if match := _RESOLVES.fullmatch(part):
            wanted += match["answers"].split()
    answers = sample.answers or ()
    if wanted and not probe_summary.normalize_records(wanted) <= probe_summary.normalize_records(answers):
        sample.reason = WRONG_RECORDS
        sample.detail = format_one_line(f"{RESOLVES} {' '.join(answers)}")


def _condition(text: str) -> Condition:
    if text == REACHABLE:
        return Condition(text, _reachable, REACHABLE)
    if text == REFUSED:
        return Condition(text, _refused, REFUSED)
    if match := _RESOLVES.fullmatch(text):
        return Condition(text, _resolves(probe_summary.normalize_records(match["answers"].split())), RESOLVES)
    match = _COMPARISON.fullmatch(text)
    if match is None:
        examples = "reachable, refused, p99<120ms, loss<0.1%, certificate>14d"
        raise ValueError(f"{text!r} is not an expectation; examples: {examples}")
    return _comparison(match)


def _comparison(match: re.Match[str]) -> Condition:
    name = match["name"]
    unit = match["unit"]
    limit = float(match["limit"])
    compare = OPERATORS[match["operator"]]
    others = {LOSS: _loss, CERTIFICATE: _certificate if unit == "%" else _certificate_time}
    if name not in others and name not in LATENCIES:
        raise ValueError(f"unknown measurement {name}, expected one of {', '.join((*LATENCIES, *others))}")
    units, needed = NEEDED_UNITS.get(name, (("us", "ms", "s"), "a time in us, ms or s"))
    if unit not in units:
        raise ValueError(f"{name} needs {needed}")

    limit = limit / 100 if unit == "%" else limit * UNITS[unit]

    def evaluate(summary: Summary) -> tuple[bool, str]:
        value, text = others[name](summary) if name in others else _latency(LATENCIES[name](summary))
        return value is not None and compare(value, limit), text

    return Condition(text=match[0], evaluate=evaluate, subject=name, compare=compare, limit=limit, unit=unit)


def _reachable(summary: Summary) -> tuple[bool, str]:
    return summary.failed == 0, "reachable" if summary.failed == 0 else _failures(summary)


def _refused(summary: Summary) -> tuple[bool, str]:
    refusals = sum(count for reason, count in summary.reasons.items() if reason in REFUSALS)
    passed = summary.reasons.get(OK, 0)
    if passed:
        return False, f"{passed} of {summary.sent} succeeded"
    return refusals == summary.sent, _failures(summary)


def _resolves(wanted: frozenset[str]) -> Callable[[Summary], tuple[bool, str]]:
    def evaluate(summary: Summary) -> tuple[bool, str]:
        if not summary.answers or MISSING_RECORDS & summary.reasons.keys():
            return False, _failures(summary) or "no answers"
        lacking = wanted - summary.constant_answers
        if lacking and wanted <= probe_summary.normalize_records(summary.answers):
            return False, f"an earlier answer lacks {' '.join(sorted(lacking))}"
        return not lacking, f"{RESOLVES} {' '.join(summary.answers)}"

    return evaluate


def _loss(summary: Summary) -> tuple[float | None, str]:
    low, high = summary.loss_interval
    loss = summary.loss or 0.0
    return summary.loss, f"loss {loss:.2%} (95%: {low:.2%} to {high:.2%}, {summary.sent} samples)"


def _certificate(summary: Summary) -> tuple[float | None, str]:
    if summary.certificate is None:
        return None, _failures(summary) or "no certificate received"
    begin, end = summary.certificate
    left = (end - time.time()) / (end - begin) if end > begin else 0.0
    return left, f"{max(left, 0.0):.0%} of the certificate's lifetime remains"


def _certificate_time(summary: Summary) -> tuple[float | None, str]:
    if summary.certificate is None:
        return _certificate(summary)
    left_s = summary.certificate[1] - time.time()
    amount = f"{left_s / UNITS['d']:.1f} days" if left_s > 2 * UNITS["d"] else f"{left_s / UNITS['h']:.1f} hours"
    return left_s, f"the certificate expires in {amount}" if left_s > 0 else "the certificate has expired"


def _latency(value: float | None) -> tuple[float | None, str]:
    return value, "no latency measured" if value is None else f"{value * 1e3:.1f} ms"


def _failures(summary: Summary) -> str:
    """Return the number of failures by reason, most frequent first, and the last error message."""
    failures = sorted(((n, r) for r, n in summary.reasons.items() if r != OK), reverse=True)
    counts = ", ".join(f"{reason} {count} of {summary.sent}" for count, reason in failures)
    return f"{counts}: {summary.fault}" if summary.fault and counts else counts
