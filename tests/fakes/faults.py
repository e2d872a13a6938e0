"""Fake faults, such as unavailable or slow APIs, missing permissions and killed processes."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal

from fakes.clock import FakeClock
from meshkit.base.errors import ForbiddenError, UnreachableError
from meshkit.clusters.backends.client_protocols import Consul, Helm, Kube, is_read

FOLDER_READS = {"read", "locked"}
KUBECTL_VERBS = {"apply": ("patch", "create"), "forward": ("create",), "exec": ("create",)}


@dataclass
class Faults:
    """The faults of an API.

    If ``unreachable`` is set, all calls fail immediately. If ``hang_s`` is set, they fail after this time.
    """

    where: str
    clock: FakeClock | None = None
    unreachable: bool = False
    hang_s: float = 0.0
    denied: set[tuple[str, str]] = field(default_factory=set)
    calls: int = 0

    def forbid(self, verb: str, resource: str) -> None:
        """Deny a verb on a resource, such as ``create`` on ``secrets`` or ``get`` on ``pods/log``."""
        self.denied.add((verb, resource))

    def allows(self, verb: str, resource: str) -> bool:
        return not self.denied if verb == "*" else (verb, resource) not in self.denied

    def check(self, method: str = "get", resource: str = "") -> None:
        """Raise the error for a call of ``method`` on ``resource``, if there is one."""
        self.calls += 1
        if self.hang_s:
            if self.clock:
                self.clock.advance(self.hang_s)
            raise UnreachableError(f"the API server did not respond within {self.hang_s:g} s", scope=self.where)
        if self.unreachable:
            raise UnreachableError(
                "can't connect to the API server", hint="check that the cluster is running", scope=self.where
            )
        for verb in KUBECTL_VERBS.get(method, (method,)):
            if not self.allows(verb, resource):
                raise ForbiddenError(
                    f"user cannot {verb} resource {resource}",
                    hint="ask a cluster administrator to allow this request",
                    scope=self.where,
                )


class Killed(BaseException):
    """An exception that simulates SIGKILL. Code under test must not catch it."""


class Killer:
    """Simulate a process that is killed at its n-th write, counted over all wrapped backends.

    ``moment`` is whether the process is killed before or after this write. All later calls also raise Killed, so that
    other threads end too.
    """

    def __init__(self, at_write: int, moment: Literal["before", "after"] = "before") -> None:
        self._at = at_write
        self._moment = moment
        self._lock = threading.Lock()
        self.writes = 0
        self.dead = False

    def wrap(self, backend: Any) -> Any:
        """Return a backend whose methods count writes."""
        return _Watched(backend, self)

    def write(self, work: Callable[[], Any]) -> Any:
        """Count a write and do it, unless the process is killed before the write."""
        with self._lock:
            self.check()
            self.writes += 1
            hit = self.writes == self._at
            self.dead = hit
        if hit and self._moment == "before":
            raise Killed
        result = work()
        if hit:
            raise Killed
        return result

    def check(self) -> None:
        if self.dead:
            raise Killed


class _Watched:
    """A backend whose writes the killer counts."""

    def __init__(self, backend: Any, killer: Killer) -> None:
        self._backend = backend
        self._killer = killer

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._backend, name)
        if not callable(found):
            return found

        def watched(*args: Any, **kwargs: Any) -> Any:
            if name not in FOLDER_READS and not any(is_read(api, name) for api in (Kube, Helm, Consul)):
                return self._killer.write(lambda: found(*args, **kwargs))
            self._killer.check()
            return found(*args, **kwargs)

        return watched


def signal_other_thread(pid: int, number: int) -> None:
    """Send a signal to a process, so that a thread other than the main thread receives it."""
    for thread in (int(task.name) for task in Path(f"/proc/{pid}/task").iterdir()):
        if thread != pid:
            with suppress(ProcessLookupError):  # the thread has just ended
                os.kill(thread, number)  # Linux prefers the thread with this ID
                return
    raise AssertionError("the process has only one thread")
