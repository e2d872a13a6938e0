"""Report the recent restarts of the pods on a path through a federation."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from meshkit.base.model.problems import Hop, Problem, Problems
from meshkit.diagnosis.trace.common.pod_history import Restart
from meshkit.diagnosis.trace.engine.cause import Cause, Rank

MAX_LINES = 6


@dataclass(frozen=True)
class PathRestart:
    """A restart with its place on the path."""

    restart: Restart
    hop: Hop
    datacenter: str
    context: str
    memory_fix: str = ""
    """How to give the container more memory, if meshkit manages it."""

    def __str__(self) -> str:
        return f"{self.datacenter}: {self.restart}"


def describe_restarts(restarts: Iterable[PathRestart]) -> tuple[str, ...]:
    """Return a line for each of the latest restarts."""
    latest_first = sorted(restarts, key=lambda each: each.restart.age)
    return tuple(dict.fromkeys(map(str, latest_first)))[:MAX_LINES]


def _detect_memory_kills(restarts: Iterable[PathRestart]) -> Problems:
    """Yield the latest kill at each hop. Other restarts also happen during maintenance, so they are no findings."""
    latest_last = sorted(restarts, key=lambda each: each.restart.time)
    for hop, kill in {each.hop: each for each in latest_last if each.restart.is_out_of_memory}.items():
        yield Problem(
            str(kill), kill.datacenter, hop, fix=kill.memory_fix or create_memory_fix(kill.restart, kill.context)
        )


def create_memory_fix(restart: Restart, context: str) -> str:
    """Return the fix for a container that ran out of memory."""
    return f"give container {restart.container} more memory. Read its last log: {restart.create_log_command(context)}"


MEMORY_KILL = Cause(
    "recent_oom_kill",
    hop="service",
    fact="a container on the path recently ran out of memory",
    symptom="the path works now, but requests failed during the restart, and will probably fail again",
    evidence="a pod of the application, a proxy or a gateway shows an exit with the reason OOMKilled in the last hour",
    fix="give the container that the evidence names more memory",
    detect=_detect_memory_kills,
    severity="warning",
    rank=Rank.PAST,
)
