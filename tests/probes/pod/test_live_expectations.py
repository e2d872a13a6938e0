"""Test when the expectations of a scheduled series count as unmet."""

from __future__ import annotations

import time
from collections.abc import Sequence

import pytest

from meshkit.probes.evaluation.probe_summary import Summary
from meshkit.probes.pod.live_results import ExpectationState, SeriesExpectations
from meshkit.probes.sample import Sample, Series

SERIES = Series("aks", "eks", "web", "http")
BEGIN = 1000.0
FAST = Sample(rtt_s=0.01, answers=("192.0.2.1",))
SLOW = Sample(rtt_s=2.0)
FAILED = Sample("http_status", "503")
REFUSED = Sample("refused")
WRONG = Sample("dns_answer", "resolves to 192.0.2.99", answers=("192.0.2.99",))


def watch(text: str, samples: Sequence[Sample], every_s: float = 10.0) -> SeriesExpectations:
    watched = SeriesExpectations(SERIES, [text])
    last_s = None
    for number, sample in enumerate(samples):
        summary = Summary(SERIES, BEGIN + number * every_s, 0.2, last_latency_s=last_s)
        summary.add(sample)
        last_s = summary.last_latency_s
        watched.add(summary)
    return watched


def list_unmet(watched: SeriesExpectations) -> list[ExpectationState]:
    return [state for state in watched.evaluate() if not state.is_met]


@pytest.mark.parametrize("every_s", [1.0, 10.0, 180.0])
@pytest.mark.parametrize(
    ("text", "good", "bad"),
    [
        ("reachable", FAST, FAILED),
        ("refused", REFUSED, FAST),
        ("loss<0.1%", FAST, FAILED),
        ("p99<500ms", FAST, SLOW),
        ("max<500ms", FAST, SLOW),
        ("mean<50ms", FAST, SLOW),
        ("jitter<50ms", FAST, SLOW),
        ("resolves to 192.0.2.1", FAST, WRONG),
    ],
)
def test_expectation_is_unmet_from_second_miss_until_repair(
    text: str, good: Sample, bad: Sample, every_s: float
) -> None:
    before = [good] * 20
    assert list_unmet(watch(text, [*before, bad], every_s)) == []
    assert list_unmet(watch(text, [*before, bad, good], every_s)) == []
    assert list_unmet(watch(text, [*before, bad, bad], every_s))[0].expectation == text
    after = [good] * max(11, int(360 / every_s))
    assert list_unmet(watch(text, [*before, bad, bad, *after], every_s)) == []


def test_reachable_is_met_a_minute_after_repair() -> None:
    assert list_unmet(watch("reachable", [FAILED] * 100 + [FAST] * 6)) == []


def test_long_problem_keeps_its_start() -> None:
    (state,) = list_unmet(watch("reachable", [FAST] * 10 + [FAILED] * 1000))
    assert (state.since, state.detail) == (BEGIN + 100, "http_status 6 of 6: 503")


def test_other_expectations_imply_reachable() -> None:
    assert [state.expectation for state in list_unmet(watch("p99<1s", [FAST, FAILED, FAILED]))] == ["reachable"]


def test_certificate_is_unmet_since_it_got_too_old() -> None:
    now = time.time()
    (state,) = list_unmet(watch("certificate > 50%", [Sample(certificate=(now - 5600, now + 4400))] * 2))
    assert (state.since, state.detail) == (pytest.approx(now - 600), "44% of the certificate's lifetime remains")


def test_faults_of_the_agent_are_ignored() -> None:
    assert watch("reachable", [Sample("no_identity")] * 3).evaluate() == []


@pytest.mark.parametrize(
    ("text", "failures", "is_tolerated"),
    [
        ("loss<50%", 0, True),
        ("loss<50%", 5, True),
        ("loss<50%", 25, False),
        ("loss<=100%", 100, True),
        ("loss<0.1%", 0, False),
        ("loss<50%, reachable", 5, False),
        ("p99<1s", 5, False),
    ],
)
def test_failures_are_tolerated_within_the_allowed_loss(text: str, failures: int, *, is_tolerated: bool) -> None:
    assert watch(text, [FAST] * 30 + [FAILED] * failures).is_tolerated == is_tolerated
