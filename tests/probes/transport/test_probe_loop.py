"""Test the loop that runs probes, and its poller for systems without epoll."""

from __future__ import annotations

import os
import select
import selectors
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from time import monotonic

import pytest

from linux_only import needs_linux
from meshkit.probes.reasons import ProbeFailed
from meshkit.probes.sample import Sample
from meshkit.probes.transport import probe_loop
from meshkit.probes.transport.probe_loop import (
    BATCH,
    ENDED_DEADLINES_LIMIT,
    READ,
    WAIT_FOR_KEY,
    Expired,
    Loop,
    PortablePoller,
    Steps,
    wait_for_next_turn,
)

LONG_S = 30.0


@pytest.fixture
def loop() -> Iterator[Loop]:
    made = Loop()
    yield made
    made.close()


@pytest.fixture
def pair() -> Iterator[tuple[socket.socket, socket.socket]]:
    here, there = socket.socketpair()
    with here, there:
        here.settimeout(0)
        yield here, there


def count_descriptors() -> int:
    return len(list(Path("/dev/fd").iterdir()))


def start(loop: Loop, steps: Callable[[Sample], Steps], *, timeout_s: float = LONG_S) -> list[Sample]:
    """Start a probe. Return a list that gets the probe's sample when the probe ends."""
    ended: list[Sample] = []
    record = Sample()
    record.enter("reply")
    loop.spawn(steps(record), record, monotonic() + timeout_s, ended.append)
    return ended


def drive(loop: Loop, limit_s: float = 10.0) -> None:
    """Run the loop until no probe is in flight."""
    until = monotonic() + limit_s
    while loop.in_flight:
        assert monotonic() < until, "the loop hangs"
        loop.turn(monotonic() + 0.05)


def wait_for(sock: socket.socket, until: float = 0.0) -> Callable[[Sample], Steps]:
    def steps(record: Sample) -> Steps:
        record.detail = str((yield sock.fileno(), READ, until))

    return steps


def test_spawn_finishes_mechanism_without_waits(loop: Loop) -> None:
    def steps(record: Sample) -> Steps:
        record.leave()
        yield from ()

    assert start(loop, steps)[0].reason == "ok"
    assert loop.in_flight == 0
    assert not loop._timers


def test_event_resumes_mechanism(loop: Loop, pair: tuple[socket.socket, socket.socket]) -> None:
    ended = start(loop, wait_for(pair[0]))
    pair[1].send(b"x")
    drive(loop)
    assert ended[0].detail == str(select.POLLIN)


def test_received_answer_precedes_deadline(loop: Loop, pair: tuple[socket.socket, socket.socket]) -> None:
    ended = start(loop, wait_for(pair[0]), timeout_s=-1.0)
    pair[1].send(b"x")
    drive(loop)
    assert ended[0].reason == "ok"


def test_many_received_answers_precede_deadlines(loop: Loop) -> None:
    with ExitStack() as stack:
        ended = []
        for _ in range(BATCH + 20):
            here, there = map(stack.enter_context, socket.socketpair())
            there.send(b"x")
            ended.append(start(loop, wait_for(here), timeout_s=-1.0))
        drive(loop)
    assert {record.reason for (record,) in ended} == {"ok"}


def test_endless_events_do_not_delay_deadline(
    loop: Loop, monkeypatch: pytest.MonkeyPatch, pair: tuple[socket.socket, socket.socket]
) -> None:
    monkeypatch.setattr(probe_loop, "BATCH", 2)
    with ExitStack() as stack:

        def chatter(here: socket.socket) -> Callable[[Sample], Steps]:
            def steps(_: Sample) -> Steps:
                while True:
                    yield here.fileno(), READ, 0.0

            return steps

        for _ in range(4):
            here, there = map(stack.enter_context, socket.socketpair())
            there.send(b"x")  # never read, so it is ready in each turn
            start(loop, chatter(here))
        silent = start(loop, wait_for(pair[0]), timeout_s=0.01)
        until = monotonic() + 10
        while not silent and monotonic() < until:
            loop.turn(monotonic())
        assert silent[0].reason == "timeout_reply"
        loop.close()
        loop.__init__()  # type: ignore[misc]  # the fixture closes it again


def test_wait_returns_none_after_until(loop: Loop, pair: tuple[socket.socket, socket.socket]) -> None:
    ended = start(loop, wait_for(pair[0], until=monotonic() + 0.01))
    drive(loop)
    assert ended[0].reason == "ok"
    assert ended[0].detail == "None"


def test_timeout_reason_contains_phase(loop: Loop, pair: tuple[socket.socket, socket.socket]) -> None:
    ended = start(loop, wait_for(pair[0]), timeout_s=0.01)
    drive(loop)
    assert ended[0].reason == "timeout_reply"
    assert not loop._waiting


def goes_on(_: Sample) -> Steps:
    while True:
        try:
            yield WAIT_FOR_KEY, object(), 0.0
        except Expired:
            continue


def never_closes(_: Sample) -> Steps:
    while True:
        try:
            yield WAIT_FOR_KEY, object(), 0.0
        except Expired:
            continue
        except GeneratorExit:
            yield WAIT_FOR_KEY, object(), 0.0
            return


@pytest.mark.parametrize("steps", [goes_on, never_closes], ids=["goes on", "refuses to be closed"])
def test_mechanism_that_ignores_deadline_is_stopped(loop: Loop, steps: Callable[[Sample], Steps]) -> None:
    ended = start(loop, steps, timeout_s=0.01)
    drive(loop)
    assert ended[0].reason == "timeout_reply"


@pytest.mark.parametrize(
    ("error", "reason"),
    [
        pytest.param(ProbeFailed("closed", "gone"), "closed", id="a reason"),
        pytest.param(ConnectionRefusedError(111, "no"), "refused", id="an errno"),
        pytest.param(OSError("no number"), "internal", id="an OSError without errno"),
        pytest.param(ZeroDivisionError("bug"), "internal", id="a bug"),
        pytest.param(RecursionError("deep"), "internal", id="a target that nests too deep"),
    ],
)
def test_exceptions_end_only_their_probe(
    loop: Loop, logged_bugs: list[BaseException], error: Exception, reason: str
) -> None:
    def steps(_: Sample) -> Steps:
        yield from ()
        raise error

    assert start(loop, steps)[0].reason == reason
    assert loop.in_flight == 0
    if not isinstance(error, ProbeFailed | OSError):
        assert logged_bugs.pop() is error


@pytest.mark.parametrize(
    "descriptor", [-1, pytest.param(999_999, marks=needs_linux("epoll"))], ids=["closed", "never open"]
)
def test_invalid_descriptor_ends_probe(loop: Loop, logged_bugs: list[BaseException], descriptor: int) -> None:
    closed = []

    def steps(_: Sample) -> Steps:
        try:
            yield descriptor, READ, 0.0
        finally:
            closed.append(True)

    ended = start(loop, steps)
    assert ended[0].reason == "internal"
    if descriptor < 0:
        assert isinstance(logged_bugs.pop(), ValueError)
    assert closed
    assert not loop._waiting


def test_closed_descriptor_does_not_affect_next_probe(loop: Loop) -> None:
    here, there = socket.socketpair()
    first = start(loop, wait_for(here), timeout_s=0.01)
    number = here.fileno()
    here.close()
    there.close()
    here, there = socket.socketpair()
    with here, there:
        assert here.fileno() == number
        second = start(loop, wait_for(here))
        while not first:
            loop.turn(monotonic() + 0.05)
        there.send(b"x")
        drive(loop)
    assert (first[0].reason, second[0].reason) == ("timeout_reply", "ok")


def test_reused_descriptor_number_is_registered_again(loop: Loop) -> None:
    def steps(_: Sample) -> Steps:
        for _ in range(3):
            here, there = socket.socketpair()
            with here, there:
                there.send(b"x")
                yield here.fileno(), READ, 0.0

    ended = start(loop, steps)
    drive(loop)
    assert ended[0].reason == "ok"


def test_probe_can_wait_for_key_between_events(loop: Loop, pair: tuple[socket.socket, socket.socket]) -> None:
    def steps(record: Sample) -> Steps:
        yield pair[0].fileno(), READ, 0.0
        record.detail = str((yield WAIT_FOR_KEY, "key", 0.0))
        yield pair[0].fileno(), READ, 0.0

    ended = start(loop, steps)
    pair[1].send(b"x")
    loop.turn(monotonic() + LONG_S)
    assert loop.notify("key", 7)
    assert not loop.notify("key", 8)
    drive(loop)
    assert ended[0].detail == "7"


def test_notify_returns_false_after_probe_ended(loop: Loop) -> None:
    def steps(_: Sample) -> Steps:
        yield WAIT_FOR_KEY, "key", 0.0

    ended = start(loop, steps, timeout_s=0.01)
    drive(loop)
    assert ended[0].reason == "timeout_reply"
    assert not loop.notify("key", 1)


def test_listen_calls_handler(loop: Loop, pair: tuple[socket.socket, socket.socket]) -> None:
    got: list[bytes] = []
    loop.listen(pair[0].fileno(), lambda: got.append(pair[0].recv(10)))
    pair[1].send(b"x")
    loop.turn(monotonic() + LONG_S)
    loop.stop_listening(pair[0].fileno())
    pair[1].send(b"y")
    loop.turn(monotonic())
    assert got == [b"x"]


def test_deadlines_of_ended_probes_are_removed(loop: Loop, pair: tuple[socket.socket, socket.socket]) -> None:
    pair[1].send(b"x")
    for _ in range(3 * ENDED_DEADLINES_LIMIT):
        start(loop, wait_for(pair[0]))
        loop.turn(monotonic() + LONG_S)
    assert loop.in_flight == 0
    assert len(loop._timers) <= ENDED_DEADLINES_LIMIT + 1


def test_close_ends_probes_and_closes_descriptors() -> None:
    before = count_descriptors()
    loop = Loop()

    def steps(_: Sample) -> Steps:
        here, there = socket.socketpair()
        with here, there:
            yield here.fileno(), READ, 0.0

    ended = start(loop, steps)
    loop.close()
    assert not ended
    assert count_descriptors() == before


def test_event_age_is_time_since_previous_poll(loop: Loop, pair: tuple[socket.socket, socket.socket]) -> None:
    blurs: list[float] = []

    def steps(_: Sample) -> Steps:
        yield pair[0].fileno(), READ, 0.0
        busy_until = monotonic() + 0.02
        while monotonic() < busy_until:
            pass
        blurs.append(loop.get_event_age_s())

    start(loop, steps)
    pair[1].send(b"x")
    drive(loop)
    assert blurs[0] >= 0.02


def test_wait_for_next_turn_lets_others_run_first(loop: Loop) -> None:
    order: list[str] = []

    def steps(name: str) -> Callable[[Sample], Steps]:
        def go(_: Sample) -> Steps:
            for _piece in range(3):
                order.append(name)
                yield wait_for_next_turn()

        return go

    ended = [start(loop, steps(name)) for name in ("a", "b")]
    drive(loop)
    assert order == ["a", "b"] * 3
    assert [record.reason for (record,) in ended] == ["ok", "ok"]


def test_result_of_bug_has_no_value(loop: Loop, logged_bugs: list[BaseException]) -> None:
    def steps(_: Sample) -> Steps:
        yield from ()
        raise KeyError("a token")

    assert start(loop, steps)[0].detail == "KeyError"
    assert isinstance(logged_bugs.pop(), KeyError)


WRITE = selectors.EVENT_WRITE
WRITE_ONCE = WRITE | PortablePoller.ONE_SHOT


@pytest.fixture(params=["DefaultSelector", "PollSelector"])
def poller(request, monkeypatch):
    monkeypatch.setattr(selectors, "DefaultSelector", getattr(selectors, request.param))
    with closing(PortablePoller()) as created:
        yield created


@pytest.fixture
def descriptors():
    """Yield two writable descriptors."""
    first, second = socket.socketpair()
    with first, second:
        yield first.fileno(), second.fileno()


def test_one_shot_reports_one_event_until_modified(poller, descriptors):
    poller.register(descriptors[0], WRITE_ONCE)
    assert poller.poll(0, 8) == [(descriptors[0], WRITE)]
    assert poller.poll(0, 8) == []
    poller.modify(descriptors[0], WRITE_ONCE)
    assert poller.poll(0, 8) == [(descriptors[0], WRITE)]


def test_registration_stays_until_removed(poller, descriptors):
    poller.register(descriptors[0], WRITE)
    assert poller.poll(0, 8) == poller.poll(0, 8) == [(descriptors[0], WRITE)]
    poller.unregister(descriptors[0])
    assert poller.poll(0, 8) == []


def test_events_above_limit_follow_in_next_poll(poller, descriptors):
    for descriptor in descriptors:
        poller.register(descriptor, WRITE_ONCE)
    (first,) = poller.poll(0, 1)
    (second,) = poller.poll(0, 1)
    assert {first[0], second[0]} == set(descriptors)


def test_new_socket_can_reuse_number_of_closed_socket(poller, descriptors):
    poller.register(descriptors[0], WRITE_ONCE)
    with socket.socket(type=socket.SOCK_DGRAM) as new:
        os.dup2(new.fileno(), descriptors[0])
    poller.modify(descriptors[0], WRITE_ONCE)
    assert poller.poll(0, 8) == [(descriptors[0], WRITE)]
