"""Read from a pod's status what recently happened to its containers, and report the restarts on a path.

Kubernetes keeps only the last exit of each container. A trace lists those of the last hour, because they explain
failures that are over. On a path through a federation, only a lack of memory becomes a finding.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime, timedelta

from meshkit.base.kubernetes import Manifest, get_containers, get_name, get_value, kubectl
from meshkit.base.model.problems import Hop, Problem, Problems
from meshkit.clusters.pod_problems import get_container_statuses
from meshkit.diagnosis.trace.engine.cause import Cause, Rank

RECENT = timedelta(hours=1)
"""The age up to which a restart is reported. By default, Kubernetes keeps the events that explain it as long."""
OUT_OF_MEMORY = "OOMKilled"
UNITS = ((7200, 3600, "h"), (120, 60, "min"), (0, 1, "s"))
"""The smallest age in seconds for each unit, and the unit's length."""


@dataclass(frozen=True)
class Restart:
    """The last exit of a container that Kubernetes restarts. ``count`` covers the pod's whole life."""

    namespace: str
    pod: str
    container: str
    reason: str
    exit_code: int
    time: datetime
    age: timedelta
    count: int
    memory_limit: str = ""
    runs_again: bool = True
    """Whether the container runs again. Only then does the log of the exit need --previous.

    While a container crashes in a loop, that option can select a run whose log the node has removed.
    """

    @property
    def is_out_of_memory(self) -> bool:
        """Whether Linux killed the container because of its memory use."""
        return self.reason == OUT_OF_MEMORY

    def create_log_command(self, context: str) -> str:
        """Return the command that prints the end of the exited container's log."""
        previous = " --previous" if self.runs_again else ""
        return f"{kubectl(context, self.namespace)} logs {self.pod} -c {self.container}{previous} --tail 50"

    def __str__(self) -> str:
        text = (
            f"container {self.container} of pod {self.namespace}/{self.pod} exited with code {self.exit_code} "
            f"({self.reason}) at {self.time:%H:%M:%S} UTC, {format_age(self.age)} ago"
        )
        if self.is_out_of_memory:
            text += f", with a memory limit of {self.memory_limit}" if self.memory_limit else ", without a memory limit"
        return f"{text}; it has restarted {self.count} times" if self.count > 1 else text


def list_restarts(pod: Manifest, now: datetime) -> list[Restart]:
    """Return the recent exits of a pod's containers and sidecars, the latest first. Init containers don't count."""
    containers = {each["name"]: each for each in get_containers(pod)}
    found = []
    for status in get_container_statuses(pod):
        current = get_value(status, "state.terminated")
        ended = current or get_value(status, "lastState.terminated")
        if status["name"] not in containers or not ended or not ended.get("finishedAt"):
            continue
        if current and not ended["exitCode"] and pod["spec"].get("restartPolicy", "Always") != "Always":
            continue  # a container of a Job has finished its work
        time = datetime.fromisoformat(ended["finishedAt"])
        restart = Restart(
            namespace=pod["metadata"]["namespace"],
            pod=get_name(pod),
            container=status["name"],
            reason=ended.get("reason") or "Error",
            exit_code=ended["exitCode"],
            time=time,
            age=now - time,
            count=status.get("restartCount", 0),
            memory_limit=get_value(containers[status["name"]], "resources.limits.memory") or "",
            runs_again="running" in status.get("state", ()),
        )
        found.append(restart)
    return sorted((each for each in found if each.age <= RECENT), key=lambda each: each.age)


def format_age(age: timedelta) -> str:
    """Return an age in whole seconds, minutes or hours."""
    seconds = max(int(age.total_seconds()), 0)
    return next(f"{seconds // length} {unit}" for least, length, unit in UNITS if seconds >= least)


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
    failed_probe: str = ""
    """The message of the liveness probe that caused the restart, if the trace has read the pod's events."""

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
