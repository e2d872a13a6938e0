"""Test the record's bounds, samples and baselines. integration/datapath/test_record.py has real requests."""

import random
import re
import tracemalloc
from pathlib import Path

import pytest

from meshkit.services.expose.pod import connection_log, envoy_telemetry, failure_reasons
from meshkit.services.expose.pod.record_format import CALM_READINGS, SAMPLED_IDS, Entry, Sampler, Sampling, get_weight
from meshkit.services.expose.pod.relay.frames import Reason
from meshkit.services.expose.pod.request_recorder import LEARNING_S, MAX_AGE_S, MAX_ENTRIES, Baselines, Store

ENTRY = Entry("web.80", "calling", at=0, duration_s=0.1, path="/" * 200, reason="x" * 60, trace_id="a" * 32)
RTT_S = 0.07


def test_floods_stay_bounded_keep_their_totals_and_spare_a_quiet_port():
    ranks = random.Random(1)
    noisy = [f"noisy.{number}" for number in range(5)]
    store = Store()
    store.add(ENTRY, 0.99, 0, is_notable=True)
    tracemalloc.start()
    for number in range(2 * MAX_ENTRIES):
        store.add(ENTRY._replace(key=noisy[number % 5]), ranks.random(), number / 100, is_notable=True)
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()

    found, complete_since = store.select(noisy, "", since=0)
    assert peak < 5e6
    assert complete_since > 0
    assert sum(each.weight for each in found) == pytest.approx(2 * MAX_ENTRIES, rel=0.1)
    assert [each.weight for each in store.select([ENTRY.key], "", since=0)[0]] == [1]
    store.expire([ENTRY.key], MAX_AGE_S + 1)
    assert store.select([ENTRY.key, *noisy], "", since=0) == ([], 0)


@pytest.mark.parametrize("level", range(len(SAMPLED_IDS)))
def test_envoy_logs_the_lowest_ranks_of_each_level(level):
    for pattern, start in ((envoy_telemetry.USUAL_IDS, f"{level}0"), (envoy_telemetry.NOTABLE_IDS, f"6{level}")):
        logged = [rank for rank in range(4096) if re.fullmatch(pattern, f"{start}{rank:03x}")]
        assert logged == list(range(4096 // get_weight(level)))


def test_sampling_starts_with_the_busy_port_and_ends_after_the_load():
    sampler = Sampler()
    decisions = []
    for _ in range(CALM_READINGS):
        sampler.count_lines(1000)
        sampler.count_requests("busy", 970, is_notable=False)
        sampler.count_requests("quiet", 30, is_notable=True)
        decisions.append(sampler.decide(1))
    assert decisions[0] == ({"busy": (3, 0)}, 0)
    assert decisions[-1].overall == 1
    assert [sampler.decide(1) == Sampling() for _ in range(CALM_READINGS)] == [False, False, True]


def test_each_failure_of_the_relay_has_a_stage_and_a_flag():
    assert failure_reasons.RELAY_FAILURES.keys() == connection_log.FLAGS.keys() == set(Reason) - {Reason.RESET}


def test_reference_lists_each_reason_with_its_flag():
    reference = (Path(__file__).parents[4] / "docs/reference/request-record.md").read_text()
    listed = dict(re.findall(r"^\| `(\w+)` \| `([-A-Z]+)` \|", reference, re.MULTILINE))
    assert listed == connection_log.FLAGS | {Reason.RESET: "-"}


@pytest.mark.parametrize(
    ("side", "when", "stage", "reason"),
    [
        ("calling", "after", "", "the response was cut"),
        ("calling", "before", "", "the response was cut"),
        ("serving", "after", "application", "the application's response broke off"),
        ("serving", "before", "application", "the application sent an invalid response"),
    ],
)
def test_protocol_error_is_an_invalid_response_only_in_the_headers_of_the_application(side, when, stage, reason):
    details = f"upstream_reset_{when}_response_started{{protocol_error}}"
    assert failure_reasons.find_verdict(side, details) == ("failed", stage, reason)


def learn(baselines, path, wait_s, now=0):
    found = baselines.find(ENTRY._replace(path=path), now)
    for _ in range(100):
        found.add_answer(wait_s, now)
    return found


def test_delay_stays_slow_for_its_path_and_for_new_paths():
    baselines = Baselines()
    learn(baselines, "/orders/1", 0.09)
    for now in range(120):
        delayed = learn(baselines, f"/orders/{now}", 0.9, now)
    for each in (delayed, baselines.find(ENTRY, 120)):
        assert each.get_expectation(RTT_S, 120).limit_s == pytest.approx(0.19)


def test_path_that_always_takes_long_is_slow_only_at_first():
    report = learn(Baselines(), "/report", 4)
    assert report.get_expectation(RTT_S, 60).limit_s < 4 < report.get_expectation(RTT_S, LEARNING_S).limit_s


def test_long_poll_differs_from_a_hanging_path_and_a_hanging_port():
    baselines = Baselines()
    poll = baselines.find(ENTRY, 0)
    poll.add_long_wait(30, 0)
    assert not poll.get_expectation(RTT_S, 0).is_long_poll
    hanging = learn(baselines, "/orders", 0.09)
    for now in range(3600):
        hanging.add_long_wait(30, now)
    learn(baselines, "/", 0.09, 3600)
    assert [each.get_expectation(RTT_S, 3600).is_long_poll for each in (poll, hanging)] == [True, False]


@pytest.mark.parametrize(
    ("statuses", "failures"),
    [
        pytest.param([200] * 10 + [429] * 12 + [200, 429], 3, id="a path stops accepting"),
        pytest.param([200] * 10 + [400, 400, 200] * 50, 0, id="some requests are invalid"),
        pytest.param([200] + [403] * 50, 0, id="a path has hardly worked"),
        pytest.param([200] * 10 + [404] * 50, 0, id="a caller waits for an object"),
    ],
)
def test_only_a_new_series_of_rejections_fails(statuses, failures):
    assert sum(map(Baselines().find(ENTRY, 0).path.add_status, statuses)) == failures
