"""Test the decisions of gates, and the proxies' shares during a rollout."""

import math
from collections import Counter
from functools import partial

import pytest

from meshkit.base.model.exposure import ExposedPort
from meshkit.deploy.app_yaml import Gate
from meshkit.services.expose.pod import peer_routing
from meshkit.services.expose.pod.proxy_names import NO_PODS, READY, WHOLE
from meshkit.services.expose.traffic_flows import Counts
from meshkit.services.rollouts import gates

END_S = 140


def counted(requests, errors=0, time_ms=10):
    return Counts(requests, errors, times_ms=Counter({time_ms: requests} if time_ms else {}))


@pytest.mark.parametrize(
    ("new", "old", "seconds", "state"),
    [
        pytest.param(counted(50), counted(900), 20, "passed", id="equal"),
        pytest.param(counted(500), counted(900), 19, "open", id="too early"),
        pytest.param(counted(49), counted(900), 99, "open", id="too few"),
        pytest.param(counted(5, 5), counted(900), 1, "failed", id="only errors"),
        pytest.param(counted(60, 1), counted(900), 20, "open", id="one error"),
        pytest.param(counted(1000, 50), counted(9000, 450), 20, "passed", id="as bad as before"),
        pytest.param(counted(1000, 50), counted(40, 2), 20, "open", id="as bad as a small baseline"),
        pytest.param(counted(100, 20), counted(900, 180), 20, "failed", id="above the ceiling"),
        pytest.param(counted(500, 500), counted(1, 1), 1, "failed", id="the only old request failed"),
        pytest.param(counted(500, 150), counted(3, 1), 1, "failed", id="one of three old requests failed"),
        pytest.param(counted(500, 30), counted(3, 1), 20, "open", id="below the ceiling"),
        pytest.param(counted(500), counted(0, 1), 20, "passed", id="old stream failed late"),
        pytest.param(
            counted(60, time_ms=900), counted(4) + counted(1, time_ms=9000), 20, "failed", id="one slow old request"
        ),
        pytest.param(counted(1000, 50), counted(40, 2), END_S, "passed", id="chance explains the errors"),
        pytest.param(counted(1000, 15), counted(900), END_S, "open", id="chance doesn't explain the errors"),
        pytest.param(counted(1000, 110), counted(3), END_S, "open", id="chance excuses no ceiling"),
        pytest.param(counted(1000, 15), counted(0), END_S, "open", id="chance needs a baseline"),
        pytest.param(counted(800) + counted(200, time_ms=99), counted(3), END_S, "passed", id="chance explains p90"),
        pytest.param(counted(70) + Counts(abandoned=30), counted(900), 1, "failed", id="30% hang"),
        pytest.param(Counts(abandoned=5), counted(900), 1, "failed", id="all hang"),
        pytest.param(
            counted(970) + Counts(abandoned=30), counted(9700) + Counts(abandoned=300), 20, "passed", id="impatient"
        ),
        pytest.param(counted(1000, 30), counted(0), 20, "failed", id="no baseline"),
        pytest.param(counted(60, time_ms=99), counted(900), 5, "open", id="warming up"),
        pytest.param(counted(60, time_ms=99), counted(900), 20, "failed", id="slow"),
        pytest.param(counted(60, time_ms=0), counted(900), 20, "open", id="no durations yet"),
        pytest.param(counted(60, time_ms=0), counted(900, time_ms=0), 20, "passed", id="TCP"),
    ],
)
def test_gate_decides(new, old, seconds, state):
    assert gates.evaluate(Gate(), new, old, seconds).state == state


@pytest.mark.parametrize(
    ("keys", "new", "old", "state", "hint"),
    [
        ({}, counted(100, 30), counted(900), "failed", "raise rollout.gate.maxErrorIncrease"),
        ({}, counted(100, 30), counted(900, 450), "failed", "raise rollout.gate.maxErrorShare"),
        ({}, counted(100, 5), counted(20, 1), "open", "raise rollout.gate.maxErrorIncrease"),
        ({}, counted(9), counted(900), "open", "send more requests"),
        ({}, counted(60, time_ms=99), counted(900), "failed", "raise rollout.gate.maxLatencyFactor"),
        ({}, counted(60, time_ms=99), counted(3), "failed", "raise rollout.gate.maxLatencyFactor"),
        ({"maxErrorShare": "60%"}, counted(100, 30), counted(900, 450), "passed", ""),
        ({"maxErrorShare": "0%"}, counted(900, 5), counted(900), "failed", "raise rollout.gate.maxErrorShare"),
        ({"maxErrorIncrease": "100%"}, counted(100, 100), counted(900, 9), "passed", ""),
        ({"maxLatency": "1s"}, counted(60, time_ms=99), counted(3), "passed", ""),
        ({"maxLatency": "1s"}, counted(60, time_ms=99), counted(900), "failed", "maxLatencyFactor"),
        ({"maxLatency": "1s"}, counted(60, time_ms=2000), counted(0), "failed", "raise rollout.gate.maxLatency "),
        ({"maxLatency": "1s"}, counted(60, time_ms=2000), counted(900, time_ms=9000), "failed", "gate.maxLatency "),
    ],
)
def test_hint_names_key_that_decided(keys, new, old, state, hint):
    verdict = gates.evaluate(Gate.model_validate(keys), new, old, 20)
    assert (verdict.state, bool(verdict.hint)) == (state, bool(hint))
    assert hint in verdict.hint


def test_chance_does_not_excuse_latency_ceiling():
    gate = Gate.model_validate({"maxLatency": "50ms"})
    old = counted(44) + counted(6, time_ms=99)
    assert gates.evaluate(gate, counted(870) + counted(130, time_ms=99), old, END_S).state != "passed"


@pytest.mark.parametrize(
    ("count", "usual", "is_open"), [(600, 20, True), (600, 500, False), (12, 0, False), (40, 20, False)]
)
def test_requests_that_pile_up_keep_gate_open(count, usual, is_open):
    assert bool(gates.evaluate_open_requests(Gate(), counted(1400), count=count, usual=usual)) == is_open


@pytest.mark.parametrize(
    ("old", "seconds", "is_needed"),
    [(counted(3), 30, True), (counted(3), 120, False), (counted(900), 9, False), (counted(900, 45), 9, True)],
)
def test_baseline_grows_until_it_is_precise_or_time_is_over(old, seconds, is_needed):
    assert gates.needs_baseline(Gate(), old, seconds) == is_needed


@pytest.mark.parametrize(("new", "old"), [((5, 5), (0, 3)), ((7, 140), (0, 120)), ((160, 2000), (50, 1000))])
def test_chance_equals_hypergeometric_tail(new, old):
    bad = new[0] + old[0]
    ways = [math.comb(new[1], count) * math.comb(old[1], bad - count) for count in range(new[0], bad + 1)]
    expected = (2 * sum(ways) - ways[0]) / (2 * math.comb(new[1] + old[1], bad))
    assert gates.get_chance(gates.Share(*new), gates.Share(*old)) == pytest.approx(expected)


def test_latency_ceiling_does_not_block_tcp_service():
    gate = Gate.model_validate({"maxLatency": "1s"})
    assert gates.evaluate(gate, counted(60, time_ms=0), counted(0), 20, "connections").state == "passed"


def test_port_fails_only_with_clear_excess_over_its_own_baseline():
    evaluate = partial(gates.evaluate_port, Gate(), port=ExposedPort("admin", 90, "http"))
    assert evaluate(counted(6, 6), counted(20)).text.startswith("on port 90, 6 of 6 requests failed")
    assert evaluate(counted(6, 1), counted(20)) is None
    assert evaluate(counted(6, 6), counted(20, 20)) is None


@pytest.mark.parametrize(
    ("bad", "total", "expected"),
    [(1, 1, 0.0727606), (1, 3, 0.0233266), (2, 2, 0.2478325), (5, 100, 0.0212684), (500, 10_000, 0.0464870)],
)
def test_bound_of_share_equals_scipy(bad, total, expected):
    """SciPy 1.17.1: ``binomtest(bad, total, alternative="greater").proportion_ci(0.95, "wilsoncc").low``."""
    assert gates.get_lowest_share(bad, total) == pytest.approx(expected, abs=1e-7)


@pytest.mark.parametrize(("total", "expected"), [(2, 1), (5, 3), (10, 7), (50, 41), (100, 85), (1000, 884)])
def test_bound_of_quantile_equals_scipy(total, expected):
    """SciPy 1.17.1: ``quantile_test(values, p=0.9, alternative="greater").confidence_interval(0.95).low``."""
    assert gates.get_lowest_quantile(Counter(range(1, total + 1)), 0.9) == expected


def test_bound_of_quantile_has_its_confidence_in_small_baselines():
    for total in range(2, 30):
        rank = gates.get_lowest_quantile(Counter(range(1, total + 1)), 0.9)
        chances = [math.comb(total, below) * 0.9**below * 0.1 ** (total - below) for below in range(total + 1)]
        assert sum(chances[rank:]) > 0.945 > sum(chances[rank + 1 :]) - 0.01


@pytest.mark.parametrize(
    ("share", "other", "weights"),
    [
        (0, READY, {"b": WHOLE}),
        (10, READY, {"a": 10, "b": WHOLE - 10}),
        (WHOLE, READY, {"a": WHOLE}),
        (0, NO_PODS, {"a": 1}),
    ],
)
def test_share_applies_only_while_other_cluster_is_ready(share, other, weights):
    found = {"a": peer_routing.Destination(READY, 0.001, ""), "b": peer_routing.Destination(other, 0.07, "")}
    assert (
        peer_routing.reserve(found, {"a": share}, partial(peer_routing.choose, weights={}, here="a", before=()))
        == weights
    )
