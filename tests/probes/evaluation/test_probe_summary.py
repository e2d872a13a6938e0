"""Test sketches of latency, confidence intervals, and the summaries of series."""

from __future__ import annotations

import json
import math
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshkit.probes.evaluation.probe_summary import Sketch, Summary, merge_summaries, wilson_interval
from meshkit.probes.mechanisms.tcp import TcpTarget
from meshkit.probes.probe import MIN_S, Probe, parse_probe
from meshkit.probes.sample import Sample, Series

SECONDS = st.floats(min_value=1e-9, max_value=1e4)
MANY_VALUES = st.lists(SECONDS, min_size=1, max_size=200)


def _create_sketch(values: list[float]) -> Sketch:
    sketch = Sketch()
    for value in values:
        sketch.add(value)
    return sketch


@given(MANY_VALUES, st.floats(min_value=0.0, max_value=1.0))
def test_quantiles_are_within_a_thousandth(values: list[float], q: float) -> None:
    exact = sorted(values)[max(1, math.ceil(q * len(values))) - 1]
    assert _create_sketch(values).quantile(q) == pytest.approx(exact, rel=0.00101)


@given(MANY_VALUES)
def test_count_minimum_maximum_and_mean_are_exact(values: list[float]) -> None:
    sketch = _create_sketch(values)
    assert (sketch.count, sketch.least, sketch.most) == (len(values), min(values), max(values))
    assert sketch.mean == pytest.approx(sum(values) / len(values))


@given(MANY_VALUES, MANY_VALUES)
def test_merged_sketch_contains_all_values(one: list[float], other: list[float]) -> None:
    merged, both = _create_sketch(one), _create_sketch(one + other)
    merged.merge(_create_sketch(other))
    assert (merged.count, merged.least, merged.most, merged.buckets) == (
        both.count,
        both.least,
        both.most,
        both.buckets,
    )
    assert merged.total == pytest.approx(both.total)


@given(MANY_VALUES)
def test_sketch_survives_json(values: list[float]) -> None:
    sketch = _create_sketch(values)
    back = Sketch.from_json(sketch.as_json())
    assert (back.count, back.buckets) == (sketch.count, sketch.buckets)
    assert (back.least, back.most) == pytest.approx((sketch.least, sketch.most), abs=1e-9)
    assert Sketch.from_json(back.as_json()) == back


def test_empty_sketch_has_no_quantiles() -> None:
    sketch = Sketch()
    assert (sketch.quantile(0.5), sketch.mean, sketch.as_json()) == (None, None, {})
    assert Sketch.from_json({}) == sketch


@pytest.mark.parametrize(
    ("wire"),
    [
        pytest.param({"sum": 1, "min": 1, "max": 1}, id="no buckets"),
        pytest.param({"sum": 1, "min": 1, "max": 1, "buckets": [1]}, id="a bucket without its count"),
        pytest.param({"sum": 1, "min": 1, "max": 1, "buckets": [1, -1]}, id="a negative count"),
        pytest.param({"sum": 1, "min": 1, "max": 1, "buckets": ["1", 1]}, id="a bucket that is not a number"),
        pytest.param({"sum": 1, "min": 1, "max": 1, "buckets": [10**9, 1]}, id="a bucket beyond any float"),
        pytest.param({"sum": 1, "min": 1, "max": 1, "buckets": [1, 0.5]}, id="half a value"),
        pytest.param({"sum": math.nan, "min": 1, "max": 1, "buckets": [1, 1]}, id="a sum that is not a number"),
    ],
)
def test_from_json_rejects_invalid_sketch(wire: dict[str, object]) -> None:
    with pytest.raises((KeyError, TypeError, ValueError)):
        Sketch.from_json(wire)


@pytest.mark.parametrize(
    ("events", "trials", "low", "high"),
    [
        pytest.param(0, 10, 0.0, 0.2775, id="none of ten"),
        pytest.param(10, 10, 0.7225, 1.0, id="all of ten"),
        pytest.param(81, 263, 0.2553, 0.3662, id="Newcombe 1998, table I: 81 of 263"),
        pytest.param(15, 148, 0.0624, 0.1605, id="Newcombe 1998, table I: 15 of 148"),
        pytest.param(0, 20, 0.0, 0.1611, id="Newcombe 1998, table I: 0 of 20"),
        pytest.param(1, 29, 0.0061, 0.1718, id="Newcombe 1998, table I: 1 of 29"),
    ],
)
def test_wilson_interval_has_published_values(events: int, trials: int, low: float, high: float) -> None:
    assert wilson_interval(events, trials) == pytest.approx((low, high), abs=1e-4)


@given(st.integers(min_value=0, max_value=1000), st.integers(min_value=0, max_value=1000))
def test_wilson_interval_contains_rate(one: int, other: int) -> None:
    events, trials = min(one, other), max(one, other)
    low, high = wilson_interval(events, trials)
    assert 0 <= low <= high <= 1
    if trials:
        assert low - 1e-12 <= events / trials <= high + 1e-12


def test_wilson_interval_without_trials_is_0_to_1() -> None:
    assert wilson_interval(0, 0) == (0.0, 1.0)


def test_wilson_interval_has_exact_ends() -> None:
    assert {wilson_interval(0, trials)[0] for trials in range(1, 500)} == {0.0}
    assert {wilson_interval(trials, trials)[1] for trials in range(1, 500)} == {1.0}


SERIES = Series("aks", "eks", "web", "mesh")
TIMES = st.floats(min_value=1e-6, max_value=100.0)
SAMPLES = st.builds(
    Sample,
    reason=st.sampled_from(("ok", "refused", "timeout_tls")),
    detail=st.sampled_from(("", "connect: Connection refused")),
    phases=st.dictionaries(st.sampled_from(("connect", "tls", "transfer")), TIMES),
    rtt_s=st.none() | TIMES,
    rtt_source=st.just("kernel"),
    rtt_error_s=st.floats(min_value=0, max_value=1e-3),
    late_s=st.floats(min_value=0, max_value=1),
    retransmits=st.integers(min_value=0, max_value=3),
    certificate=st.none() | st.just((1.0, 2.0)),
    answers=st.none() | st.just(("10.0.0.1",)),
)
MANY = st.lists(SAMPLES, max_size=40)


def _of(samples: list[Sample], begin: float = 0.0) -> Summary:
    summary = Summary(SERIES, begin, 60.0)
    for sample in samples:
        summary.add(sample)
    return summary


@given(MANY)
def test_summary_survives_json(samples: list[Sample]) -> None:
    wire = json.loads(json.dumps(_of(samples).as_json()))
    back = Summary.from_json(wire)
    assert json.loads(json.dumps(back.as_json())) == wire
    assert back.sent == len(samples)


@given(MANY, MANY)
def test_merged_windows_equal_one_window(one: list[Sample], other: list[Sample]) -> None:
    together, both = _of(one), _of(one + other)
    together.merge(_of(other, begin=60.0))
    for name in ("reasons", "resent", "late", "latest_s", "rtt_error_s", "sent", "failed", "loss"):
        assert getattr(together, name) == getattr(both, name), name
    assert together.rtt.buckets == both.rtt.buckets
    assert together.total.buckets == both.total.buckets
    assert {name: n for name, (_, n) in together.phases.items()} == {name: n for name, (_, n) in both.phases.items()}
    assert (together.begin, together.width_s) == (0.0, 120.0)


@given(st.lists(MANY, min_size=1, max_size=4))
def test_merge_does_not_change_argument(windows: list[list[Sample]]) -> None:
    summaries = [_of(samples, begin=60.0 * place) for place, samples in enumerate(windows)]
    before = [summary.as_json() for summary in summaries]
    assert merge_summaries(summaries)[SERIES].sent == sum(summary.sent for summary in summaries)
    assert [summary.as_json() for summary in summaries] == before


def test_failed_trace_keeps_hops() -> None:
    summary = _of([Sample("timeout_reply", "no answer", answers=("1 10.0.0.1 0.2 ms", "2 *"))])
    assert summary.answers == ("1 10.0.0.1 0.2 ms", "2 *")


def test_merge_prefers_newest_window() -> None:
    old = _of([Sample("ok", certificate=(1.0, 2.0), answers=("old",))])
    new = _of([Sample("ok", certificate=(3.0, 4.0), answers=("new",))], begin=60.0)
    for one, other in ((old, new), (new, old)):
        found = Summary.from_json(one.as_json())
        found.merge(other)
        assert (found.certificate, found.answers) == ((3.0, 4.0), ("new",))


def test_failure_has_no_latency() -> None:
    summary = _of([Sample("timeout_tls", phases={"connect": 0.01})])
    assert (summary.latency.count, summary.phase_s("connect"), summary.phase_s("tls")) == (0, None, None)
    assert summary.latency.quantile(0.5) is None


def test_jitter_of_requests_includes_the_response() -> None:
    samples = [Sample("ok", phases={"connect": 0.001, "processing": spent}, rtt_s=0.001) for spent in (0.01, 0.05)]
    assert _of(samples).jitter_s == pytest.approx(0.04)


def test_jitter_is_mean_difference_of_consecutive_samples() -> None:
    ok = [Sample("ok", rtt_s=rtt_s, rtt_source="kernel") for rtt_s in (0.010, 0.014, 0.012, 0.050)]
    lost = Sample("timeout_connect")
    assert _of(ok[:3]).jitter_s == pytest.approx(0.003)
    assert _of([*ok[:3], lost, ok[3]]).jitter_s == pytest.approx(0.003)
    assert _of(ok[:1]).jitter_s is None


def test_loss_includes_retransmitted_packets() -> None:
    again = Sample("ok", rtt_s=None, retransmits=1)
    assert _of([again, Sample("ok"), Sample("refused"), Sample("ok")]).loss == 0.5


@pytest.mark.parametrize(
    ("key", "value"),
    [
        pytest.param("series", {"source": "a"}, id="half a series"),
        pytest.param(
            "series", {"source": 1, "destination": "b", "service": "c", "probe": "d"}, id="a number as a name"
        ),
        pytest.param("reasons", {"ok": -1}, id="a negative count"),
        pytest.param("reasons", {"ok": "many"}, id="a count as a string"),
        pytest.param("reasons", [1], id="reasons as a list"),
        pytest.param("begin", "now", id="a time as a string"),
        pytest.param("width_s", -1.0, id="a negative width"),
        pytest.param("width_s", math.inf, id="an endless window"),
        pytest.param("late", 1.5, id="half a late start"),
        pytest.param("certificate", [1], id="a certificate without an end"),
        pytest.param("answers", [1], id="an answer as a number"),
        pytest.param("jitter", 3, id="jitter without its count"),
        pytest.param("phases", {"tls": 3}, id="a phase without its count"),
        pytest.param("colour", "red", id="an unknown key"),
    ],
)
def test_from_json_rejects_invalid_summary(key: str, value: Any) -> None:
    wire = _of([Sample("ok")]).as_json() | {key: value}
    with pytest.raises((KeyError, TypeError, ValueError, AttributeError)):
        Summary.from_json(wire)


@given(
    st.text(max_size=20),
    st.builds(TcpTarget, st.text(max_size=20), st.integers(min_value=0, max_value=65535)),
    st.floats(min_value=MIN_S, max_value=86400),
    st.lists(st.text(max_size=10), max_size=3),
)
def test_probe_with_any_values_survives_json(
    name: str, target: TcpTarget, interval_s: float, expect: list[str]
) -> None:
    probe = Probe(name, SERIES, target, interval_s, 1.0, tuple(expect))
    assert parse_probe(json.loads(json.dumps(probe.as_json()))) == probe


@pytest.mark.parametrize(
    ("change", "said"),
    [
        pytest.param({"mechanism": "quic"}, "unknown mechanism quic", id="an unknown mechanism"),
        pytest.param({"mechanism": ["tcp"]}, "unknown mechanism", id="a mechanism as a list"),
        pytest.param(
            {"target": {"host": "h", "port": 1, "sni": "x"}},
            "unknown field of tcp: sni",
            id="a field of another mechanism",
        ),
        pytest.param({"target": {"host": "h"}}, "port", id="a missing field"),
        pytest.param({"target": None}, "invalid probe", id="no target"),
        pytest.param({"interval_s": 0}, "interval_s", id="an interval of zero"),
        pytest.param({"interval_s": math.nan}, "interval_s", id="an interval that is not a number"),
        pytest.param({"timeout_s": -1}, "timeout_s", id="a negative timeout"),
        pytest.param({"timeout_s": "3s"}, "timeout_s", id="a timeout as a string"),
        pytest.param({"series": {}}, "invalid probe", id="no series"),
        pytest.param({"id": 3}, "id", id="an id as a number"),
        pytest.param({"expect": [1]}, "expect", id="an expectation as a number"),
        pytest.param({"expect": None}, "invalid probe", id="invalid expectations"),
    ],
)
def test_parse_probe_error_is_one_line(change: dict[str, Any], said: str) -> None:
    wire = Probe("p", SERIES, TcpTarget("h", 1)).as_json() | change
    with pytest.raises(ValueError, match=said) as refused:
        parse_probe(wire)
    assert "\n" not in str(refused.value)
