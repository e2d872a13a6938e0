"""Test the comparison of the pods' statuses with seeded traffic."""

import random
from collections import Counter

import pytest

from meshkit.services.expose.pod.differing_pods import (
    MIN_ANSWERS,
    RECENT_S,
    Answer,
    RecentAnswers,
    Status,
    find_unusual,
    get_kind,
    report,
)

OK = Status(200)
SEEDS = range(5)


def draw(seed, number, answer, pods=3, kinds=1):
    """Return answers of random pods, ten in a second. ``answer`` gets a pod, a kind and a random number below 1."""
    chance = random.Random(seed)
    requests = [(chance.randrange(pods), chance.randrange(kinds), chance.random()) for _ in range(number)]
    return [Answer(at / 10, each[1], str(each[0]), answer(*each)) for at, each in enumerate(requests)]


def chain(first, second):
    return first + [each._replace(at=each.at + len(first) / 10) for each in second]


def name_pods(answers):
    return {each.pod for each in find_unusual(answers)}


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("status", [Status(400), Status(429), Status(307), Status(200, grpc=16), Status(200, grpc=12)])
@pytest.mark.parametrize(
    ("pods", "bad", "kinds"), [(2, 1, 1), (3, 1, 1), (3, 2, 1), (3, 1, 500), (10, 9, 1), (30, 1, 1)]
)
def test_all_unusual_answers_are_found(seed, status, pods, bad, kinds):
    answers = draw(seed, 50 * pods, lambda pod, *_: status if pod < bad else OK, pods, kinds)
    assert find_unusual(answers) == {each for each in answers if each.status == status}


def test_oldest_unusual_answers_are_found_wherever_rounds_end():
    for seed in range(300):
        answers = draw(seed, 90, lambda pod, *_: OK if pod else Status(302))
        assert find_unusual(answers) == {each for each in answers if each.status != OK}, seed


def test_mistake_that_all_pods_reject_is_never_unusual():
    def answer(pod, kind, _):
        return Status(404) if kind == 0 or (pod == 0 and kind > 1) else OK

    found = [find_unusual(draw(seed, number, answer, kinds=4)) for seed in range(20) for number in range(60, 200, 20)]
    assert {(each.pod, each.kind) for marked in found for each in marked} == {("0", 2), ("0", 3)}


@pytest.mark.parametrize("seed", SEEDS)
def test_rare_kind_is_found_among_mistakes(seed):
    def answer(pod, kind, number):
        is_rejected = pod == 0 if kind == 0 else number < 0.4
        return Status(404) if is_rejected else OK

    assert {(each.pod, each.kind) for each in find_unusual(draw(seed, 1500, answer, kinds=15))} == {("0", 0)}


@pytest.mark.parametrize("seed", SEEDS)
def test_new_fault_is_found_after_a_long_past_with_mistakes(seed):
    past = draw(seed, 5000, lambda _pod, _kind, number: Status(404) if number < 0.2 else OK)
    new = draw(seed, 200, lambda pod, _, number: Status(404) if number < 0.2 else OK if pod else Status(401))
    assert {(each.pod, each.status) for each in find_unusual(chain(past, new))} == {("0", Status(401))}


@pytest.mark.parametrize("share", [0.01, 0.3, 0.9, 1])
@pytest.mark.parametrize(("pods", "kinds"), [(2, 1), (3, 20), (20, 1)])
def test_mistakes_of_callers_accuse_no_pod(share, pods, kinds):
    for seed in range(20):
        assert not name_pods(draw(seed, 1000, lambda _p, _k, n: Status(403) if n < share else OK, pods, kinds))


@pytest.mark.parametrize("seed", SEEDS)
def test_burst_of_mistakes_accuses_no_pod_that_comes_or_goes(seed):
    def mistake(share):
        return lambda _pod, _kind, number: Status(401) if number < share else OK

    assert not name_pods(chain(draw(seed, 700, mistake(0.9), pods=2), draw(seed, 700, mistake(0.1), pods=10)))
    assert not name_pods(chain(draw(seed, 700, mistake(0.1), pods=2), draw(seed, 700, mistake(0.9), pods=10)))
    replaced = [each._replace(pod=f"new-{each.pod}") for each in draw(seed, 700, mistake(0))]
    assert not name_pods(chain(draw(seed, 700, mistake(1)), replaced))


@pytest.mark.parametrize(("one", "others"), [(401, 404), (304, 200), (200, 304), (204, 200), (503, 200), (503, 404)])
def test_equal_meanings_and_server_errors_are_not_unusual(one, others):
    assert not name_pods(draw(0, 600, lambda pod, *_: Status(others if pod else one)))


def test_weights_undo_the_complete_record_of_slow_requests():
    answers = draw(0, 900, lambda _pod, _kind, number: Status(404) if number < 0.5 else OK)
    recorded = []
    for each in answers:
        is_slow = each.pod == "0" and each.status == OK
        recorded += [each._replace(at=each.at + n / 100) for n in range(4)] if is_slow else [each._replace(weight=4)]
    assert not name_pods(recorded)


def test_paths_with_other_identifiers_are_one_kind():
    assert get_kind("GET", "/v1/orders/17") == get_kind("GET", "/v1/orders/4")
    assert len({get_kind("GET", "/v1/orders"), get_kind("GET", "/v2/orders"), get_kind("PUT", "/v1/orders")}) == 3


def test_report_ends_after_the_repair_or_with_the_pod():
    answers = draw(0, 150, lambda pod, *_: OK if pod else Status(200, grpc=7))
    (found,) = report(answers, {"0": "web-0"}, now=15)
    assert (found["name"], found["status"]) == ("web-0", "gRPC status PERMISSION_DENIED")
    assert found["unusual"] == found["requests"] == Counter(each.pod for each in answers)["0"]
    assert report(answers, {"1": "web-1"}, now=15) == []
    assert report(answers, {"0": "web-0"}, now=16 + RECENT_S) == []


def test_rare_requests_add_up_until_their_port_is_removed():
    recent = RecentAnswers()
    for minute in range(2 * MIN_ANSWERS):
        recent.add("web.80", Answer(60 * minute, 0, "0", OK))
    now = 60 * minute
    assert len(recent.select({"web.80"}, now)["web.80"]) == MIN_ANSWERS
    assert recent.select((), now) == recent.select({"web.80"}, now) == {}
