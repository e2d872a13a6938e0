"""Run the functions of ``searches`` in other processes, so that no check delays other probes.

There is one worker each for quick searches, slow ones, slow ones that backtrack, and those that have exceeded their
limit. A check's last search chooses the worker, which starts on first use.
"""

from __future__ import annotations

import marshal
import signal
import subprocess
import sys
from collections.abc import Callable, Generator, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from time import monotonic
from typing import Any, Protocol, TypeVar

from meshkit.probes.reasons import UNCHECKED, ProbeFailed
from meshkit.probes.transport import patterns
from meshkit.probes.transport.backoff import Backoff
from meshkit.probes.transport.probe_loop import Expired, Wait, wait_until

QUICK_S = 0.01
MAX_CPU_S = 0.5
MORE_PER_BYTE_S = 1e-6
"""The limits are CPU time, so that a busy machine doesn't fail probes. Ordinary searches need a tenth of them."""

FIRST_PAUSE_S = 10.0
"""The time without searches after a check has exceeded its limit."""

ROOT = Path(__file__).parents[3]
"""Directory or archive that contains the program."""

_START = """\
import sys
sys.path.append(sys.argv[1])
from meshkit.probes.transport import searches
searches.serve()
"""

T = TypeVar("T")
Answer = tuple[float, Any] | None


def wait_for_result(future: Future[T]) -> Generator[Wait, Any, T]:
    """Return the result of a thread's work. Cancel the work if the probe ends before its start."""
    try:
        yield from wait_until(future.done)
        return future.result()
    finally:
        future.cancel()


class _Worker:
    """A process, and the thread that talks to it. The process ends with its stdin, even if the parent is killed."""

    def __init__(self) -> None:
        self._argv = [sys.executable, "-I", "-S", "-c", _START, str(ROOT)]
        self._thread = ThreadPoolExecutor(1, "search")
        self._process: Any = None

    def call(self, request: bytes) -> Generator[Wait, Any, Answer]:
        return wait_for_result(self._thread.submit(self._exchange, request))

    def close(self) -> None:
        self._thread.shutdown(wait=False, cancel_futures=True)
        if self._process:
            self._process.kill()
        self._thread.shutdown()
        self._end_process()

    def _exchange(self, request: bytes) -> Answer:
        if self._process is None or self._process.poll() is not None:
            self._end_process()
            pipe = subprocess.PIPE
            self._process = subprocess.Popen(
                self._argv, stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL, start_new_session=True
            )
        try:
            self._process.stdin.write(request)
            self._process.stdin.flush()
            answer: Answer = marshal.load(self._process.stdout)  # noqa: S302 - only the child writes it
        except (EOFError, BrokenPipeError):
            if (status := self._process.wait()) != -signal.SIGVTALRM:
                raise ChildProcessError(f"the process that searches ended with status {status}") from None
            return None
        return answer

    def _end_process(self) -> None:
        if self._process:
            with suppress(BrokenPipeError), self._process:
                self._process.kill()


class Check(Protocol):
    """A check or a step."""

    @property
    def patterns(self) -> Iterable[str]:
        """The regular expressions."""


@dataclass
class _History:
    """What earlier searches have shown about a check. Keeping the check keeps its ID unique."""

    check: Check
    worker: _Worker
    pause: Backoff = field(default_factory=lambda: Backoff(FIRST_PAUSE_S))


class SearchWorkers:
    """The workers of one loop."""

    def __init__(self) -> None:
        self._quick = _Worker()
        self._slow = _Worker()
        self._backtracking = _Worker()
        self._endless = _Worker()
        self._histories: dict[int, _History] = {}

    def close(self) -> None:
        """End the threads and the processes."""
        for worker in (self._quick, self._slow, self._backtracking, self._endless):
            worker.close()

    def run(self, check: Check, function: Callable[..., T], *arguments: Any) -> Generator[Wait, Any, T]:
        """Return the result of a function of ``searches``. Fail with the reason ``unchecked`` if it takes too long."""
        history = self._histories.get(id(check)) or self._histories.setdefault(id(check), _History(check, self._quick))
        try:
            answer = yield from self._search(history, function.__name__, arguments)
        except Expired:
            raise ProbeFailed(UNCHECKED, "the probe's timeout ended the search in the answer; raise timeout") from None
        except ChildProcessError as error:
            raise ProbeFailed(UNCHECKED, str(error)) from None
        if answer is None:
            advice = "lookarounds and references to groups" if _needs_backtracking(check) else "large counts"
            raise ProbeFailed(UNCHECKED, f"the search in the answer took too long; avoid {advice} in expressions")
        result: T = answer[1]
        return result

    def _search(self, history: _History, name: str, arguments: tuple[Any, ...]) -> Generator[Wait, Any, Answer]:
        if monotonic() < history.pause.until:
            return None
        slow = self._backtracking if _needs_backtracking(history.check) else self._slow
        request = marshal.dumps((QUICK_S, name, arguments))
        answer = None
        if history.worker is self._quick:
            answer = yield from self._quick.call(request)
        if answer is None:
            if history.worker is self._quick:
                history.worker = slow
            limit_s = MAX_CPU_S + MORE_PER_BYTE_S * len(request)
            answer = yield from history.worker.call(marshal.dumps((limit_s, name, arguments)))
        if answer is None:
            history.worker = self._endless
            if monotonic() >= history.pause.until:
                history.pause.extend(monotonic())
        else:
            history.worker = self._quick if answer[0] < QUICK_S / 2 else slow
            history.pause.reset()
        return answer


def _needs_backtracking(check: Check) -> bool:
    return any(map(patterns.needs_backtracking, check.patterns))
