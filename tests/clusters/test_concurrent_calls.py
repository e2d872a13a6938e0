"""Test concurrent calls with deadlines and alternatives."""

from __future__ import annotations

import signal
import threading
import time
from collections.abc import Callable, Iterator

import pytest

from meshkit.base.errors import DeadlineError, MeshkitError, UnreachableError
from meshkit.clusters.concurrent_calls import Turns, call_all, call_each

LIMIT_S = 10.0
"""Maximum duration of the tests in seconds. The tests reach this limit only if a deadline doesn't work."""


def fail() -> str:
    raise MeshkitError("permission denied", scope="aks")


@pytest.fixture
def hang() -> Iterator[Callable[[], str]]:
    """Yield a function that doesn't return until the test ends."""
    released = threading.Event()
    yield lambda: str(released.wait(LIMIT_S))
    released.set()


def test_returns_results_and_errors() -> None:
    results, errors = call_all({"a": lambda: 1, "b": fail, "c": lambda: None})
    assert results == {"a": 1, "c": None}
    assert {key: error.message for key, error in errors.items()} == {"b": "aks: permission denied"}


def test_accepts_no_calls() -> None:
    assert call_all({}) == ({}, {})


def test_calls_run_at_the_same_time() -> None:
    barrier = threading.Barrier(6)
    results, _ = call_all({key: [lambda: barrier.wait(LIMIT_S)] * 2 for key in range(3)})
    assert len(results) == 3


def test_does_not_wait_after_deadline(hang: Callable[[], str]) -> None:
    began = time.monotonic()
    results, errors = call_all({"a": lambda: 1, "b": hang}, 0.20004)
    assert time.monotonic() - began < LIMIT_S / 2
    assert results == {"a": 1}
    assert errors["b"].message == "no response within 0.2 s"
    assert isinstance(errors["b"], DeadlineError)
    assert isinstance(errors["b"], UnreachableError)


def test_prefers_first_alternative() -> None:
    second = threading.Event()

    def first() -> str:
        assert second.wait(LIMIT_S)
        return "first"

    assert call_all({"a": [first, lambda: second.set() or "second"]}) == ({"a": "first"}, {})


def test_uses_next_alternative_after_error(hang: Callable[[], str]) -> None:
    assert call_all({"a": [fail, lambda: "second", hang]}) == ({"a": "second"}, {})


def test_uses_later_alternative_after_deadline(hang: Callable[[], str]) -> None:
    assert call_all({"a": [hang, lambda: "second"]}, 0.2) == ({"a": "second"}, {})


def test_returns_error_of_first_failed_alternative(hang: Callable[[], str]) -> None:
    def fail_too() -> str:
        raise MeshkitError("not found")

    _, errors = call_all({"a": [fail, fail_too], "b": [hang, fail_too]}, 0.2)
    assert [error.message for error in errors.values()] == ["aks: permission denied", "not found"]


def test_raises_bugs() -> None:
    with pytest.raises(ZeroDivisionError):
        call_all({"a": lambda: 1, "b": lambda: 1 // 0})


def test_interrupt_cancels_other_calls() -> None:
    canceled, ended = threading.Event(), []

    def wait() -> None:
        ended.append(canceled.wait(LIMIT_S))

    def interrupt() -> None:
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        call_all({"a": wait, "b": interrupt}, cancel=canceled.set)
    assert ended == [True]


def test_sigint_in_another_thread_cancels_calls() -> None:
    canceled, ended = threading.Event(), []

    def receive_sigint() -> None:
        canceled.wait(0.1)  # the main thread starts to wait meanwhile
        signal.pthread_kill(threading.get_ident(), signal.SIGINT)
        ended.append(canceled.wait(LIMIT_S))

    with pytest.raises(KeyboardInterrupt):
        call_all({"a": receive_sigint}, cancel=canceled.set)
    assert ended == [True]


def test_limit_is_reached_but_not_exceeded():
    slots, together = threading.Semaphore(3), threading.Barrier(3)

    def work(number):
        assert slots.acquire(blocking=False)
        together.wait(60)
        slots.release()
        return number

    assert call_each(work, range(12), limit=3) == list(range(12))


def test_hanging_call_does_not_keep_later_calls_from_starting():
    end, started = threading.Event(), threading.Event()
    _, errors = call_all({"hangs": end.wait, "later": started.set}, 0.01, limit=1)
    assert started.wait(60)
    assert "hangs" in errors
    end.set()


def test_turns_admit_only_their_limit() -> None:
    turns = Turns(2, patience_s=LIMIT_S)
    pairs = threading.Barrier(2, timeout=LIMIT_S)
    working = []

    def work(number: int) -> int:
        with turns.take():
            working.append(number)
            pairs.wait()
            count = len(working)
            pairs.wait()
            working.remove(number)
        return count

    assert call_each(work, range(10)) == [2] * 10


def test_hanging_turns_keep_no_thread_from_working() -> None:
    turns = Turns(1, patience_s=0.01)
    everyone = threading.Barrier(5, timeout=LIMIT_S)

    def hang(_: int) -> int:
        with turns.take():
            return everyone.wait()

    assert sorted(call_each(hang, range(5))) == [0, 1, 2, 3, 4]
