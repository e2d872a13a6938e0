"""Run a short soak, and test the parts that decide whether a soak passes."""

import pytest
from benchmarks import run_benchmark
from unattended import memory, plan, report
from unattended.calls import Call, find_outages
from unattended.events import CALM, KINDS, LAST, ROUGH
from unattended.renewals import SERVER
from unattended.steps import Result


@pytest.mark.lab
def test_requests_return_after_events_while_certificates_are_renewed(tmp_path):
    figures = run_benchmark("bench-soak", tmp_path)
    assert figures["problems"] == []
    assert figures["requests"]["outside_events"] > 0
    assert max(step["outage_s"] for step in figures["steps"]) > 0
    for each in figures["certificates"]:
        assert each["renewals"] >= (report.RENEWALS if each["kind"] == SERVER else 1), each


def test_seed_repeats_rounds_with_all_kinds_and_some_pairs():
    def draw(seed):
        random = plan.create_random(seed)
        return [step for phase in (CALM, ROUGH, LAST) for step in plan.draw_round(phase, random)]

    for seed in range(20):
        steps = draw(seed)
        assert steps == draw(seed) != draw(seed + 1)
        assert sorted(each.name for step in steps for each in step) == sorted(KINDS)
        assert {len(step) for step in steps} == {1, 2}


def test_failures_and_silence_count_unless_an_event_explains_them():
    outcomes = {1: "", 2: "HTTP 503", 3: "", 4: "HTTP 503", 5: "", 60: ""}
    calls = [Call("route", moment, moment, error) for moment, error in outcomes.items()]
    outages = list(find_outages(calls, "route", since=0, until=100))
    assert [(each.began, each.ended) for each in outages] == [(1, 3), (3, 5), (5, 60), (60, 100)]

    figures = report.summarize_requests(calls, outages, [Result("step", [], 0, began=3, ended=60)], began=0)
    assert (figures["failed_outside_events"], figures["silences_outside_events"]) == (1, 1)


@pytest.mark.parametrize(
    ("values", "grows"),
    [
        pytest.param([30 + number / 10 + number % 5 for number in range(80)], True, id="leak"),
        pytest.param([30 + number % 7 for number in range(80)], False, id="garbage collection"),
        pytest.param([30 + min(number, 30) for number in range(80)], False, id="filled cache"),
    ],
)
def test_only_steady_growth_of_memory_counts(values, grows):
    assert memory.is_growing(memory.split_quarters(values), "keeper") == grows


def test_agent_may_grow_only_by_the_size_of_its_tables():
    filling = [30, 32, 34, 36]
    assert memory.is_growing(filling, "envoy")
    assert not memory.is_growing(filling, "control")
    assert memory.is_growing([30, 33, 36, 39], "control")
