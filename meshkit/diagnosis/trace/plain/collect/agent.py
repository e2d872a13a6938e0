"""Run the trace program in a container, and give it tasks."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from dataclasses import replace
from functools import partial
from itertools import chain, repeat
from typing import Any

from meshkit.base.errors import LostConnectionError, MeshkitError
from meshkit.base.kubernetes import get_name
from meshkit.base.process.repeats import repeated
from meshkit.base.redaction import redact
from meshkit.clusters.backends.client_protocols import Execution, Kube
from meshkit.clusters.programs.pod_program import HTTP2_LIBRARIES, Program
from meshkit.diagnosis.trace.plain.collect.containers import Container
from meshkit.diagnosis.trace.plain.pod import messages
from meshkit.diagnosis.trace.plain.pod.messages import Attempt, Burst, Lookup, Question, Request, Task
from meshkit.diagnosis.trace.plain.request_headers import hide_values

PROGRAM = Program(
    name="trace",
    module="meshkit.diagnosis.trace.plain.pod.program",
    files=(
        "meshkit/diagnosis/trace/plain/pod/*.py",
        "meshkit/base/protocols/*.py",
    ),
    libraries=HTTP2_LIBRARIES,
)
RESULTS = {Request: Attempt, Question: Lookup, messages.Traceroute: messages.Routers, Burst: messages.Plateau}
MARGIN_S = 60.0


class Agent:
    """The program in the source's network. After a lost connection, it starts again and repeats the open tasks."""

    def __init__(self, start: Callable[[], AbstractContextManager[Execution]]) -> None:
        self._start = start
        self._stack = ExitStack()
        self._execution: Execution | None = None

    def close(self) -> None:
        """End the program."""
        self._execution = None
        self._stack.close()

    def run(self, tasks: Sequence[Task], pauses_s: Sequence[float] = ()) -> list[Any]:
        """Start tasks with these pauses after them, and return their results in order."""
        paced = zip(tasks, chain(pauses_s, repeat(0)), strict=False)
        listed = [(type(task).__name__, vars(task), pause_s) for task, pause_s in paced]
        timeout_s = MARGIN_S + sum(pauses_s) + max(map(_get_longest_s, tasks), default=0)
        line = self._exchange(json.dumps(listed).encode() + b"\n", timeout_s)
        try:
            results = [RESULTS[type(task)](**fields) for task, fields in zip(tasks, json.loads(line), strict=True)]
        except (ValueError, TypeError) as error:
            hint = "check that the pod still runs, and that --image has Python 3.11 or later"
            raise MeshkitError("the trace program in the pod returned no valid result", hint) from error
        return [
            hide_secrets(each, task) if isinstance(task, Request) else each
            for task, each in zip(tasks, results, strict=True)
        ]

    def send(self, request: Request) -> Attempt:
        """Send one request."""
        attempt: Attempt = self.run([request])[0]
        return attempt

    def resolve(self, question: Question) -> Lookup:
        """Resolve one name."""
        lookup: Lookup = self.run([question])[0]
        return lookup

    @repeated
    def _exchange(self, line: bytes, timeout_s: float) -> bytes:
        try:
            self._execution = self._execution or self._stack.enter_context(self._start())
            self._execution.send(line)
            return next(self._execution.lines(time.monotonic() + timeout_s, lambda: False), b"")
        except LostConnectionError:
            self.close()
            raise


def hide_secrets(attempt: Attempt, request: Request) -> Attempt:
    """Return a result without the secrets that the server's reply may quote."""
    return replace(attempt, reply=redact(hide_values(attempt.reply, request.headers)))


def require_program() -> None:
    """Raise MeshkitError if meshkit's installation lacks a part of the program. Call this before changing a pod."""
    _ = PROGRAM.digest


@contextmanager
def start_agent(kube: Kube, container: Container) -> Iterator[Agent]:
    """Start the program. It ends when its connection closes."""
    pod = get_name(container.pod)
    namespace = container.pod["metadata"]["namespace"]
    start = partial(PROGRAM.execute, kube, container.name, pod=pod, namespace=namespace, container=container.name)
    with closing(Agent(start)) as agent:
        agent.run([])
        yield agent


def _get_longest_s(task: Task) -> float:
    if isinstance(task, Request):
        return task.idle_s + 5 * task.timeout_s
    return task.count if isinstance(task, Burst) else 0
