"""Read from a pod's status what recently happened to its containers. Kubernetes keeps only the last exit of each."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime, timedelta

from meshkit.base.kubernetes import Manifest, get_containers, get_name, get_value, kubectl
from meshkit.clusters.pod_problems import get_container_statuses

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
    is_previous: bool = True
    """Whether the exited container is no longer the current one, so that its log needs --previous."""

    @property
    def is_out_of_memory(self) -> bool:
        """Whether Linux killed the container because of its memory use."""
        return self.reason == OUT_OF_MEMORY

    def create_log_command(self, context: str) -> str:
        """Return the command that prints the end of the exited container's log."""
        previous = " --previous" if self.is_previous else ""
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
            is_previous=not current,
        )
        found.append(restart)
    return sorted((each for each in found if each.age <= RECENT), key=lambda each: each.age)


def format_age(age: timedelta) -> str:
    """Return an age in whole seconds, minutes or hours."""
    seconds = max(int(age.total_seconds()), 0)
    return next(f"{seconds // length} {unit}" for least, length, unit in UNITS if seconds >= least)
