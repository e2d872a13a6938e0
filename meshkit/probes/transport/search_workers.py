r"""Run the functions of ``searches`` in other processes, so that no pattern delays other probes.

Python's expressions backtrack and hold the interpreter's lock, so even ``\s+$`` could block all threads for minutes.
Quick, slow and endless searches have one worker each, which starts on first use. A check's last search chooses it.
"""

from __future__ import annotations

import marshal
import signal
import subprocess
import sys
from collections.abc import Callable, Generator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any, TypeVar

from meshkit.probes.reasons import ProbeFailed
from meshkit.probes.transport.loop import Expired, Wait, wait_until

QUICK_S = 0.01
MAX_CPU_S = 0.1
"""The limits are CPU time, so that a busy machine doesn't fail probes."""

ROOT = Path(__file__).parents[3]
"""Directory or archive that contains the program."""

_START = """\
import sys
sys.path.append(sys.argv[1])
from meshkit.probes.transport import searches
searches.serve(float(sys.argv[2]))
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

    def __init__(self, limit_s: float) -> None:
        self._argv = [sys.executable, "-I", "-S", "-c", _START, str(ROOT), str(limit_s)]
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


class SearchWorkers:
    """The workers of one loop."""

    def __init__(self) -> None:
        self._quick = _Worker(QUICK_S)
        self._slow = _Worker(MAX_CPU_S)
        self._endless = _Worker(MAX_CPU_S)
        self._chosen: dict[int, _Worker] = {}

    def close(self) -> None:
        """End the threads and the processes."""
        for worker in (self._quick, self._slow, self._endless):
            worker.close()

    def run(self, check: object, reason: str, function: Callable[..., T], *arguments: Any) -> Generator[Wait, Any, T]:
        """Return the result of a function of ``searches``. Fail with ``reason`` if it takes too long."""
        request = marshal.dumps((function.__name__, arguments))
        worker = self._chosen.get(id(check), self._quick)
        try:
            answer = yield from worker.call(request)
            if answer is None and worker is self._quick:
                self._chosen[id(check)] = self._slow
                answer = yield from self._slow.call(request)
        except Expired:
            raise ProbeFailed(reason, "the probe's timeout ended the search in the answer") from None
        except ChildProcessError as error:
            raise ProbeFailed(reason, str(error)) from None
        if answer is None:
            self._chosen[id(check)] = self._endless
            raise ProbeFailed(reason, f"the search for matches took more than {MAX_CPU_S:g} s; simplify the expression")
        self._chosen[id(check)] = self._quick if answer[0] < QUICK_S / 2 else self._slow
        result: T = answer[1]
        return result
