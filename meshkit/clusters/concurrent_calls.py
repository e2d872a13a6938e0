"""Make several calls at the same time, so that an unreachable cluster doesn't delay requests to other clusters.

``call_all`` returns each call's result or MeshkitError, and raises any other exception as a bug. The other functions
are short forms of it. The calls run in daemon threads. So a server that hangs doesn't delay the end of a command that
has already printed its result. A command makes hundreds of short calls, so threads wait for further ones. That saves a
third of the CPU time of ``federate`` with simulated clusters.

With ``Once``, concurrent calls share something that is slow to create, such as a client. With ``Turns``, they share
a few connections.
"""

from __future__ import annotations

import math
import os
import threading
from collections import deque
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import contextmanager
from contextvars import copy_context
from functools import partial
from queue import SimpleQueue
from time import monotonic
from typing import Any, Generic, ParamSpec, TypeVar

from meshkit.base.errors import DeadlineError, MeshkitError, UnreachableError
from meshkit.base.process.threads import report_unraised

K = TypeVar("K", bound=Hashable)
A = TypeVar("A")
T = TypeVar("T")
Call = Callable[[], Any]
POLL_S = 0.5
MAX_CALLS = 56
"""Default limit of simultaneous calls. With more, requests wait so long for the CPU that they time out."""

PER_SERVER = 8
"""The limit of simultaneous calls to one server, each of which needs a connection."""

_idle_threads: list[SimpleQueue[Call]] = []
"""The inbox of each thread that waits for a call."""

os.register_at_fork(after_in_child=_idle_threads.clear)


class NoResponseError(UnreachableError, DeadlineError):
    """A call did not end before the deadline."""


def call_all(
    calls: Mapping[K, Call | Sequence[Call]],
    timeout_s: float | None = None,
    *,
    cancel: Call | None = None,
    limit: int = MAX_CALLS,
) -> tuple[dict[K, Any], dict[K, MeshkitError]]:
    """Start the calls in order, ``limit`` at a time, and return the results and errors.

    After ``timeout_s``, a call no longer counts toward the limit. If it outlasts the others, it gets a NoResponseError.
    A call can be a sequence of alternatives, such as the same request to several servers. Then the first alternative in
    the sequence that succeeds provides the result. Exceptions other than MeshkitError are raised. If ``cancel`` is
    given, it is called after Ctrl-C to end the calls early, and exceptions are raised only after all calls have ended.
    """
    running = {key: _RunningCall((call,) if callable(call) else call) for key, call in calls.items()}
    changed = threading.Condition()
    try:
        with changed:
            _run_calls(deque(running.values()), changed, math.inf if timeout_s is None else timeout_s, limit)
            results = {key: call.get_result() for key, call in running.items() if call.results}
            errors = {key: call.get_error(timeout_s) for key, call in running.items() if not call.results}
    except BaseException as error:
        if cancel:
            if isinstance(error, KeyboardInterrupt):
                cancel()
            with changed:
                while any(call.running for call in running.values()):
                    changed.wait(POLL_S)
        raise
    finally:
        with changed:
            for call in running.values():
                call.abandon()
    return results, errors


def call_each(work: Callable[[A], T], items: Iterable[A], *, limit: int = MAX_CALLS) -> list[T]:
    """Call ``work`` for all items like ``call_all``. Return the results in order, or raise the first error."""
    results, errors = call_all({number: partial(work, item) for number, item in enumerate(items)}, limit=limit)
    for error in errors.values():
        raise error
    return list(results.values())


def write_each(work: Callable[[A], object], items: Iterable[A]) -> None:
    """Make independent writes to one server like ``call_each``. Also after Ctrl-C, no write outlasts this call."""
    calls = {number: partial(work, item) for number, item in enumerate(items)}
    for error in call_all(calls, cancel=lambda: None, limit=PER_SERVER)[1].values():
        raise error


def call_together(*calls: Call) -> list[Any]:
    """Make different calls like ``call_each``."""
    return call_each(lambda call: call(), calls)


def collect_together(*finders: Callable[[], Iterable[T]]) -> list[T]:
    """Run generators like ``call_each``, and return all their items in order."""
    return [item for items in call_each(lambda find: list(find()), finders) for item in items]


def _run_calls(waiting: deque[_RunningCall], changed: threading.Condition, timeout_s: float, limit: int) -> None:
    """Start the calls and wait for them. The caller holds the lock of ``changed``."""
    deadlines: dict[_RunningCall, float] = {}
    while waiting or deadlines:
        while waiting and len(deadlines) < limit:
            call = waiting.popleft()
            call.start(changed)
            deadlines[call] = monotonic() + timeout_s
        # Wait in short steps, because Ctrl-C does not interrupt a wait if another thread receives the signal.
        changed.wait(min(min(deadlines.values()) - monotonic(), POLL_S))
        for call, deadline in list(deadlines.items()):
            call.raise_bug()
            if call.has_ended or monotonic() >= deadline:
                del deadlines[call]


def _start_in_thread(work: Call) -> None:
    try:
        inbox = _idle_threads.pop()
    except IndexError:
        inbox = SimpleQueue()
        threading.Thread(target=_serve, args=(inbox,), name="call", daemon=True).start()
    inbox.put(work)


def _serve(inbox: SimpleQueue[Call]) -> None:
    inbox.get()()
    while len(_idle_threads) < MAX_CALLS:
        _idle_threads.append(inbox)
        inbox.get()()


class _RunningCall:
    """The alternatives of a call. ``results`` and ``errors`` contain the alternatives' outcomes by index."""

    def __init__(self, alternatives: Sequence[Call]) -> None:
        self.alternatives = alternatives
        self.results: dict[int, Any] = {}
        self.errors: dict[int, MeshkitError] = {}
        self.running = 0
        self._bugs: list[BaseException] = []
        self._is_abandoned = False

    def start(self, changed: threading.Condition) -> None:
        """Start each alternative with the caller's context variables. The caller holds the lock of ``changed``."""
        for number in range(len(self.alternatives)):
            _start_in_thread(partial(copy_context().run, self._run, number, changed))
            self.running += 1

    def _run(self, number: int, changed: threading.Condition) -> None:
        results = {}
        errors = {}
        bug = None
        try:
            results[number] = self.alternatives[number]()
        except MeshkitError as error:
            errors[number] = error
        except BaseException as error:  # noqa: BLE001 - raise_bug raises it
            bug = error
        with changed:
            self.running -= 1
            self.results |= results
            self.errors |= errors
            self._bugs += [bug] if bug else []
            if self._is_abandoned:
                self.abandon()
            changed.notify()

    @property
    def has_ended(self) -> bool:
        """Return whether the call's result is final, even if some alternatives are still running."""
        remaining = (number for number in range(len(self.alternatives)) if number not in self.errors)
        return next((number in self.results for number in remaining), True)

    def raise_bug(self) -> None:
        """Raise the exception of an alternative that failed with an exception other than MeshkitError."""
        if self._bugs:
            raise self._bugs.pop(0)

    def abandon(self) -> None:
        """Report the bugs that the caller will not receive, now and when they happen. The caller holds the lock."""
        self._is_abandoned = True
        while self._bugs:
            report_unraised(self._bugs.pop(0))

    def get_result(self) -> Any:
        return self.results[min(self.results)]

    def get_error(self, timeout_s: float | None) -> MeshkitError:
        if self.errors:
            return self.errors[min(self.errors)]
        return NoResponseError(f"no response within {round(timeout_s or 0, 1):g} s")


Key = ParamSpec("Key")


class Once(Generic[Key, T]):
    """Call a function only once for the same arguments, and store the result. Thread-safe.

    If the function raises an error, concurrent callers get this error, and the next caller calls the function again.
    """

    def __init__(self, make: Callable[Key, T]) -> None:
        self._make = make
        self._lock = threading.Lock()
        self._made: dict[tuple[object, ...], Future[T]] = {}

    def __call__(self, *key: Key.args, **options: Key.kwargs) -> T:
        """Return the function's result for these arguments."""
        with self._lock:
            found = self._made.get(key)
            made = self._made[key] = found or Future()
        if found is None:
            try:
                made.set_result(self._make(*key, **options))
            except BaseException as error:  # noqa: BLE001 - raised below, for all who wait
                del self._made[key]
                made.set_exception(error)
        return made.result()


class Turns:
    """Lets only some threads work at once. A turn that lasts ``patience_s`` may hang, so it no longer counts."""

    def __init__(self, limit: int, patience_s: float) -> None:
        self._limit = limit
        self._patience_s = patience_s
        self._changed = threading.Condition()
        self._deadlines: dict[object, float] = {}

    @contextmanager
    def take(self) -> Iterator[None]:
        """Wait for a turn, for at most ``patience_s``. It ends with the block."""
        own = object()
        latest = monotonic() + self._patience_s
        with self._changed:
            while (left_s := min(self._find_next_turn(), latest) - monotonic()) > 0:
                self._changed.wait(left_s)
            self._deadlines[own] = monotonic() + self._patience_s
        try:
            yield
        finally:
            with self._changed:
                del self._deadlines[own]
                self._changed.notify()

    def _find_next_turn(self) -> float:
        deadlines = list(self._deadlines.values())
        return deadlines[-self._limit] if len(deadlines) >= self._limit else -math.inf


class LazyMapping(Mapping[str, T]):
    """A mapping that calls a function for each access."""

    def __init__(self, names: Collection[str], get: Callable[[str], T]) -> None:
        self._names = names
        self._get = get

    def __getitem__(self, name: str) -> T:
        return self._get(name)

    def __iter__(self) -> Iterator[str]:
        return iter(self._names)

    def __len__(self) -> int:
        return len(self._names)
