"""Test how expectations are parsed and compared with probe results."""

from __future__ import annotations

import time
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshkit.probes.evaluation.expect import LATENCIES, evaluate, parse
from meshkit.probes.evaluation.probe_summary import Summary, merge_summaries
from meshkit.probes.sample import Sample, Series

DAY = 86400.0


def seen(*samples: Sample) -> Summary:
    """Return a summary of these samples."""
    summary = Summary(Series("aks", "eks", "web", "mesh"), 0.0, 60.0)
    for sample in samples:
        summary.add(sample)
    return summary


def ok(rtt_s: float | None = None, total_s: float = 0.05, **more: Any) -> Sample:
    """Return a successful sample."""
    return Sample("ok", phases={"connect": total_s}, rtt_s=rtt_s, rtt_source="kernel", **more)


def failed(reason: str, detail: str = "") -> Sample:
    """Return a failed sample."""
    return Sample(reason, detail)


NOW = time.time()


@pytest.mark.parametrize(
    ("text", "summary", "holds", "said"),
    [
        pytest.param("reachable", seen(ok()), True, "reachable", id="reached"),
        pytest.param(
            "reachable", seen(ok(), failed("reset", "tls: reset")), False, "reset 1 of 2: tls: reset", id="not always"
        ),
        pytest.param("refused", seen(failed("refused"), failed("denied")), True, "", id="refused, by host and by mesh"),
        pytest.param("refused", seen(failed("tls_alert")), True, "", id="refused by an alert"),
        pytest.param(
            "refused", seen(failed("timeout_connect")), False, "timeout_connect 1 of 1", id="silence is no refusal"
        ),
        pytest.param("refused", seen(ok(), failed("refused")), False, "1 of 2 succeeded", id="one got through"),
        pytest.param("p50 < 10ms", seen(ok(0.009)), True, "9.0 ms", id="quick enough"),
        pytest.param("p50<10ms", seen(ok(0.011)), False, "11.0 ms", id="too slow"),
        pytest.param("p99 <= 0.12s", seen(ok(0.1)), True, "100.0 ms", id="seconds"),
        pytest.param("max > 500us", seen(ok(0.001)), True, "1.0 ms", id="microseconds, above"),
        pytest.param("mean >= 1ms", seen(ok(0.0005)), False, "0.5 ms", id="mean, at least"),
        pytest.param(
            "p90<60ms", seen(ok(None, 0.05)), True, "50.0 ms", id="all phases where no round trip is measured"
        ),
        pytest.param("jitter<5ms", seen(ok(0.010), ok(0.012)), True, "2.0 ms", id="jitter"),
        pytest.param("jitter<5ms", seen(ok(0.010)), False, "no latency", id="jitter of one sample"),
        pytest.param("p99<1s", seen(failed("refused")), False, "no latency", id="latency without an answer"),
        pytest.param("loss < 1%", seen(*[ok()] * 3), True, "3 samples", id="no loss"),
        pytest.param("loss<0.1%", seen(*[ok()] * 99, failed("reset")), False, "loss 1.00%", id="some loss"),
        pytest.param("loss > 50%", seen(failed("reset")), True, "loss 100.00%", id="all lost, as wanted"),
        pytest.param("resolves to 10.0.0.1", seen(ok(answers=("10.0.0.2", "10.0.0.1"))), True, "10.0.0.2", id="one of"),
        pytest.param(
            "resolves to 10.0.0.1 10.0.0.2", seen(ok(answers=("10.0.0.1",))), False, "10.0.0.1", id="not both"
        ),
        pytest.param(
            "resolves to 10.0.0.1", seen(failed("name_not_found")), False, "name_not_found", id="no such name"
        ),
        pytest.param("resolves to 2001:DB8:0:0:0:0:0:A", seen(ok(answers=("2001:db8::a",))), True, "", id="IPv6"),
        pytest.param("resolves to Shop.example", seen(ok(answers=("shop.example.",))), True, "", id="a name"),
        pytest.param('resolves to "A"', seen(ok(answers=('"a"',))), False, "", id="text in another case"),
        pytest.param(
            "resolves to 10.0.0.1",
            seen(failed("name_not_found"), ok(answers=("10.0.0.1",))),
            False,
            "name_not_found 1 of 2",
            id="not always found",
        ),
        pytest.param(
            "resolves to 10.0.0.1",
            seen(ok(answers=("10.0.0.9",)), ok(answers=("10.0.0.1",))),
            False,
            "an earlier answer lacks 10.0.0.1",
            id="only the last answer is right",
        ),
        pytest.param("resolves to 10.0.0.1", seen(ok()), False, "no answers", id="not a question of names"),
        pytest.param(
            "certificate > 33%",
            seen(ok(certificate=(NOW - 100 * DAY, NOW + 100 * DAY))),
            True,
            "50%",
            id="half its life left",
        ),
        pytest.param(
            "certificate > 33%",
            seen(ok(certificate=(NOW - 9 * DAY, NOW + DAY))),
            False,
            "10%",
            id="near its end",
        ),
        pytest.param(
            "certificate > 0%", seen(ok(certificate=(NOW - 9 * DAY, NOW - DAY))), False, "0%", id="past its end"
        ),
        pytest.param("certificate > 33%", seen(ok()), False, "no certificate", id="no certificate received"),
        pytest.param("reachable", seen(), False, "no samples", id="reachable without samples"),
        pytest.param("refused", seen(), False, "no samples", id="refused without samples"),
    ],
)
def test_verdict_has_result_and_observed_value(
    text: str,
    summary: Summary,
    holds: bool,  # noqa: FBT001, a table's column
    said: str,
) -> None:
    (verdict,) = evaluate(summary, parse(text))
    assert (verdict.is_met, verdict.condition) == (holds, text)
    assert said in verdict.observed


@given(st.lists(st.sampled_from([("a",), ("a", "b"), ("b",)]), min_size=1, max_size=5))
def test_every_stored_window_must_resolve(answers: list[tuple[str, ...]]) -> None:
    windows = [Summary.from_json(seen(ok(answers=each)).as_json()) for each in answers]
    (merged,) = merge_summaries(windows).values()
    (verdict,) = evaluate(merged, parse("resolves to a"))
    assert verdict.is_met == all("a" in each for each in answers)


def test_certificate_ends_with_success_without_one() -> None:
    secure = seen(ok(certificate=(NOW - DAY, NOW + DAY)))
    for later, is_met in ((ok(), False), (failed("refused"), True)):
        (merged,) = merge_summaries([secure, seen(later)]).values()
        assert evaluate(merged, parse("certificate > 33%"))[0].is_met == is_met


def test_commas_join_expectations() -> None:
    verdicts = evaluate(seen(ok(0.2)), parse("reachable, p99 < 120ms ,loss<1%"))
    assert [(v.condition, v.is_met) for v in verdicts] == [
        ("reachable", True),
        ("p99 < 120ms", False),
        ("loss<1%", True),
    ]


def test_failure_without_latency_does_not_meet_limit() -> None:
    for name in LATENCIES:
        (verdict,) = evaluate(seen(failed("timeout_connect")), parse(f"{name}<1s"))
        assert not verdict.is_met


@pytest.mark.parametrize(
    "text",
    [
        "",
        ",",
        "reachable,",
        "Reachable",
        "reach",
        "p99",
        "p99<",
        "<120ms",
        "p99<120",
        "p99<120m",
        "p99<-1ms",
        "p99<1e3ms",
        "p99<120 ms 3",
        "p99=120ms",
        "p99<<120ms",
        "p42<120ms",
        "p99<5%",
        "loss<5ms",
        "loss<1",
        "certificate>1s",
        "resolves to",
        "resolves to ",
        "latency<1ms",
        "p99<1ms loss<1%",
        "p99<\u0661ms",
    ],
)
def test_parse_error_is_one_line(text: str) -> None:
    with pytest.raises(ValueError, match=r".") as refused:
        parse(text)
    assert "\n" not in str(refused.value)


@given(st.text(max_size=30))
def test_parse_raises_only_value_error(text: str) -> None:
    try:
        conditions = parse(text)
    except ValueError:
        return
    assert all(condition.text for condition in conditions)
