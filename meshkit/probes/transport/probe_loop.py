"""Run probes as generators on one poller, which is epoll on Linux and Python's selectors on other systems.

A mechanism yields what it waits for and continues with the result. This loop makes over 14,000 connections a second,
and asyncio makes only 2,800 and delays measurements. The loop handles ready descriptors before deadlines, so that a
busy process never reports a received answer as a timeout.
"""

from __future__ import annotations

import contextlib
import heapq
import select
import selectors
import sys
from collections.abc import Callable, Generator
from time import monotonic
from typing import Any

from meshkit.base.pod.log import log_bug
from meshkit.probes.reasons import SPARED, ProbeFailed, describe_failure, format_one_line, get_errno_reason
from meshkit.probes.sample import Sample


class PortablePoller:
    """The part of ``select.epoll`` that the loop uses. On macOS, the selector uses kqueue."""

    ONE_SHOT = 1 << 30
    """Flag that ends a registration after its first event, like EPOLLONESHOT."""

    def __init__(self) -> None:
        self._selector = selectors.DefaultSelector()

    def close(self) -> None:
        """Close the selector."""
        self._selector.close()

    def register(self, descriptor: int, events: int) -> None:
        """Wait for events. Replace an earlier registration, which can be for a closed socket with the same number."""
        if descriptor in self._selector.get_map():
            self._selector.unregister(descriptor)
        self._selector.register(descriptor, events & ~self.ONE_SHOT, data=events)

    def modify(self, descriptor: int, events: int) -> None:
        """Wait for other events, or for the same events again."""
        self.register(descriptor, events)

    def unregister(self, descriptor: int) -> None:
        """Stop waiting for a descriptor."""
        self._selector.unregister(descriptor)

    def poll(self, timeout_s: float, limit: int) -> list[tuple[int, int]]:
        """Return at most ``limit`` ready descriptors with their events. Later calls return the remaining ones."""
        ready = self._selector.select(timeout_s)[:limit]
        for key, _ in ready:
            if key.data & self.ONE_SHOT:
                self._selector.unregister(key.fd)
        return [(key.fd, events) for key, events in ready]


if sys.platform == "linux":
    Poller = select.epoll
    READ_ONCE = select.EPOLLIN | select.EPOLLONESHOT
    WRITE_ONCE = select.EPOLLOUT | select.EPOLLONESHOT
    READ_ALWAYS = select.EPOLLIN | select.EPOLLERR
    WRITE_ALWAYS = select.EPOLLOUT
else:
    Poller = PortablePoller
    READ_ONCE = selectors.EVENT_READ | PortablePoller.ONE_SHOT
    WRITE_ONCE = selectors.EVENT_WRITE | PortablePoller.ONE_SHOT
    READ_ALWAYS = selectors.EVENT_READ
    WRITE_ALWAYS = selectors.EVENT_WRITE


READ = READ_ONCE
WRITE = WRITE_ONCE
BATCH = 256
"""Maximum number of descriptors to handle per turn. With more descriptors, deadlines and starts would be late."""

SLEPT_S = 20e-6
"""Maximum seconds of a poll that did not wait for an event. After a longer poll, the event has only just arrived."""

WAIT_FOR_KEY = -2
"""Value that a mechanism yields instead of a descriptor to wait for ``Loop.notify``.

The value isn't -1, because fileno() returns -1 for closed sockets.
"""

ENDED_DEADLINES_LIMIT = 1024
"""Number of ended probes whose deadlines the loop may keep, in addition to one per probe in flight."""

Wait = tuple[int, Any, float]
"""What a mechanism waits for: (descriptor, READ or WRITE, until) or (WAIT_FOR_KEY, key, until).

``until`` is monotonic time, or 0.0 for the probe's deadline. The yield returns the events or the value passed to
``Loop.notify``, and None if ``until`` came first.
"""
Steps = Generator[Wait, Any, None]

ITEMS_PER_TURN = 32
"""Number of frames or chunks that a mechanism handles before other probes run. This takes about a millisecond."""

FIRST_POLL_S = 0.001
LAST_POLL_S = 0.05


def wait_for_next_turn() -> Wait:
    """Return a wait that lets other tasks run first, so that one busy target can't block the loop."""
    return WAIT_FOR_KEY, object(), monotonic()


def wait_until(is_done: Callable[[], bool]) -> Steps:
    """Wait for the work of a thread or another task. The pauses grow, so that many waiting probes cost little."""
    pause_s = FIRST_POLL_S
    while not is_done():
        yield WAIT_FOR_KEY, object(), monotonic() + pause_s
        pause_s = min(1.5 * pause_s, LAST_POLL_S)


class Expired(Exception):  # noqa: N818, an observation
    """Raised in a mechanism at the probe's deadline."""


class Task:
    """A probe in flight. ``record`` holds its observations so far."""

    __slots__ = ("deadline", "descriptor", "done", "key", "record", "steps", "turn")

    def __init__(self, steps: Steps, record: Sample, deadline: float, done: Callable[[Sample], None]) -> None:
        self.steps: Steps | None = steps
        self.record = record
        self.deadline = deadline
        self.done = done
        self.descriptor = -1
        self.key: Any = None
        self.turn = 0


class Loop:
    """A poller with its tasks and their deadlines. Not thread-safe."""

    def __init__(self) -> None:
        self._poller = Poller()
        self._waiting: dict[int, Task] = {}
        self._by_key: dict[Any, Task] = {}
        self._handlers: dict[int, Callable[[], object]] = {}
        self._timers: list[tuple[float, int, int, Task]] = []
        self._count = 0
        self._events_after = self._last_poll = self._expire_until = monotonic()
        self._full_turns = 0
        self.in_flight = 0
        self.in_background = 0

    def close(self) -> None:
        """End all tasks, and close the poller."""
        for _, _, _, task in self._timers:
            if task.steps is not None:
                _close(task.steps)
                task.steps = None
        self._poller.close()

    def get_event_age_s(self) -> float:
        """Return the maximum number of seconds since the current event arrived."""
        return monotonic() - self._events_after

    def spawn(self, steps: Steps, record: Sample, deadline: float, done: Callable[[Sample], None]) -> None:
        """Run a mechanism's steps until ``deadline`` (monotonic time), then call ``done`` with the record."""
        self.in_flight += 1
        self._resume(Task(steps, record, deadline, done), None)

    def spawn_background(self, steps: Steps, record: Sample, deadline: float, done: Callable[[Sample], None]) -> None:
        """Like ``spawn``, but the task doesn't count as in flight, so that no run waits for it."""

        def end(ended: Sample) -> None:
            self.in_flight += 1
            self.in_background -= 1
            done(ended)

        self.in_flight -= 1
        self.in_background += 1
        self.spawn(steps, record, deadline, end)

    def listen(self, descriptor: int, handler: Callable[[], object], events: int = READ_ALWAYS) -> None:
        """Call ``handler`` whenever a descriptor is ready. The handler must read all data, or stop listening."""
        self._handlers[descriptor] = handler
        self._poller.register(descriptor, events)

    def stop_listening(self, descriptor: int) -> None:
        """Stop calling the descriptor's handler. Call this method before you close the descriptor."""
        del self._handlers[descriptor]
        self._poller.unregister(descriptor)

    def notify(self, key: Any, value: Any) -> bool:
        """Resume the task that waits for ``key``. Return False if no task waits."""
        task = self._by_key.pop(key, None)
        if task is None:
            return False
        task.key = None
        self._resume(task, value)
        return True

    def turn(self, until: float) -> None:
        """Wait for events until ``until`` (monotonic time), and handle them."""
        timers = self._timers
        if timers and timers[0][0] < until:
            until = timers[0][0]
        before = monotonic()
        ready = self._poller.poll(max(0.0, until - before), BATCH)
        now = monotonic()
        # Without a wait, events arrived after the previous poll. After a wait, they arrived just now.
        self._events_after = now if now - before > SLEPT_S else self._last_poll
        self._last_poll = now
        for descriptor, events in ready:
            task = self._waiting.get(descriptor)
            if task is not None:
                self._resume(task, events)
            elif (handler := self._handlers.get(descriptor)) is not None:
                handler()
        if len(ready) == BATCH and self._full_turns * BATCH < len(self._waiting):
            # More events may be ready. Handle them before deadlines, but not longer than it takes to reach all.
            self._expire_until = self._expire_until if self._full_turns else before
            self._full_turns += 1
            return
        self._expire(self._expire_until if self._full_turns else before)
        self._full_turns = 0

    def _expire(self, now: float) -> None:
        """End all waits and probes whose deadline passed before the last poll."""
        timers = self._timers
        while timers and timers[0][0] <= now:
            _, _, turn, task = heapq.heappop(timers)
            if turn == 0:  # the probe's deadline
                self._resume(task, None, Expired())
            elif turn == task.turn:  # the ``until`` of the current wait
                self._resume(task, None)
        if len(timers) > 2 * (self.in_flight + self.in_background) + ENDED_DEADLINES_LIMIT:
            timers[:] = [entry for entry in timers if entry[3].steps is not None]
            heapq.heapify(timers)

    def _add_timer(self, when: float, task: Task, turn: int) -> None:
        self._count += 1
        heapq.heappush(self._timers, (when, self._count, turn, task))

    def _resume(self, task: Task, value: Any, error: Expired | None = None) -> None:
        """Run a task until its next wait or its end."""
        steps = task.steps
        if steps is None:
            return
        try:
            where, what, until = steps.throw(error) if error else steps.send(value)
            if not error:
                self._wait(task, where, what, until)
                return
        except StopIteration:
            self._end(task, task.record.reason, task.record.detail)
            return
        except Exception as failure:  # noqa: BLE001, a target's answer must never end the agent
            reason, detail = explain_failure(failure, task.record.phase)
            if task.record.address:
                detail = f"{describe_failure(reason, detail)} (address {task.record.address})"
        else:  # the mechanism ignored its deadline, which is a bug
            reason = f"timeout_{task.record.phase}"
            detail = ""
        _close(steps)
        self._end(task, reason, detail)

    def _wait(self, task: Task, where: int, what: Any, until: float) -> None:
        """Register what a task waits for. Its first wait also registers its deadline."""
        if not task.turn:
            self._add_timer(task.deadline, task, 0)
        task.turn += 1
        if until:
            self._add_timer(until, task, task.turn)
        if where == WAIT_FOR_KEY:
            self._stop_waiting(task)
            task.key = what
            self._by_key[what] = task
            return
        # epoll removes closed descriptors, and the kernel reuses their numbers, so the registration may be outdated.
        known = where == task.descriptor
        if not known:
            self._stop_waiting(task)
            task.descriptor = where
        self._waiting[where] = task
        try:
            if known:
                self._poller.modify(where, what)
            else:
                self._poller.register(where, what)
        except FileNotFoundError:
            self._poller.register(where, what)
        except FileExistsError:
            self._poller.modify(where, what)

    def _stop_waiting(self, task: Task) -> None:
        """Remove a task's waits, but not the waits of another task that already uses the same descriptor number."""
        if self._waiting.get(task.descriptor) is task:
            del self._waiting[task.descriptor]
        task.descriptor = -1
        if task.key is not None and self._by_key.get(task.key) is task:
            del self._by_key[task.key]
        task.key = None

    def _end(self, task: Task, reason: str, detail: str) -> None:
        if task.turn:
            self._stop_waiting(task)
        task.steps = None
        self.in_flight -= 1
        record = task.record
        record.reason = reason
        record.detail = detail
        if reason != SPARED:
            task.done(record)


def explain_failure(failure: Exception, phase: str) -> tuple[str, str]:
    """Return the reason and detail for an exception."""
    if isinstance(failure, Expired):
        return f"timeout_{phase}", ""
    if isinstance(failure, ProbeFailed):
        return failure.reason, failure.detail
    if isinstance(failure, OSError):
        return get_errno_reason(failure.errno or 0, phase), format_one_line(f"{phase}: {failure.strerror or failure}")
    log_bug("probe", failure)
    return "internal", type(failure).__name__  # the message can contain a secret


def _close(steps: Steps) -> None:
    """Close a mechanism's generator, and ignore its errors."""
    with contextlib.suppress(Exception):
        steps.close()
