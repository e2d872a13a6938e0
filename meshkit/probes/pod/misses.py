"""Count the probes that make a series miss an expectation, so that a single probe never causes an alert."""

from __future__ import annotations

from meshkit.probes.evaluation import expect
from meshkit.probes.evaluation.expect import Condition
from meshkit.probes.evaluation.stats import get_value
from meshkit.probes.evaluation.summary import Summary
from meshkit.probes.reasons import MISSING_RECORDS, REFUSALS


def count_misses(condition: Condition, summary: Summary) -> int:
    """Return the number of probes that miss an expectation, for a summary that doesn't meet this expectation."""
    match condition.subject:
        case expect.REACHABLE:
            return summary.failed
        case expect.REFUSED:
            return summary.sent - sum(summary.reasons.get(reason, 0) for reason in REFUSALS)
        case expect.RESOLVES:
            return sum(summary.reasons.get(reason, 0) for reason in MISSING_RECORDS) or summary.sent
        case expect.LOSS:
            lost = summary.failed + summary.resent
            return summary.sent - lost if condition.accepts(1.0) else lost
        case expect.CERTIFICATE:
            return summary.sent
        case _:
            return _count_latencies(condition, summary)


def _count_latencies(condition: Condition, summary: Summary) -> int:
    median_s = summary.median_s
    if median_s is None or expect.LATENCIES[condition.subject](summary) is None:
        return summary.failed
    misses = 0
    for bucket, number in summary.latency.buckets.items():
        value = get_value(bucket)
        if condition.subject == expect.JITTER:
            value = 2 * abs(value - median_s)  # the largest difference between two probes that deviate this much
        if not condition.accepts(value):
            misses += number
    return misses
