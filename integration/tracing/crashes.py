"""Make a container of a workload crash repeatedly."""

from __future__ import annotations

import signal
from os import kill

from tracing.processes import program_at
from tracing.workload import NAMESPACE, Workload
from tracing.world import World


def kill_until_pause(world: World, placed: Workload, container: str, words: str) -> None:
    """Kill a program in a workload's container until the kubelet delays restarts for longer than a trace takes."""
    while not _backs_off(world, placed, container):
        if pid := program_at(words, placed.address):
            kill(pid, signal.SIGKILL)
        world.wait_for(
            lambda: bool(_backs_off(world, placed, container) or program_at(words, placed.address)),
            "the next, or a pause",
        )


def _backs_off(world: World, placed: Workload, container: str) -> bool:
    """Return whether the kubelet delays the restart of one of a workload's containers for more than 10 s."""
    states = world.lab.get(placed.datacenter, "-n", NAMESPACE, "pod", placed.name)["status"]
    found = next(state for state in states["containerStatuses"] if state["name"] == container)
    waiting = found["state"].get("waiting", {})
    first = waiting.get("message", "").startswith("back-off 10s")
    return waiting.get("reason") == "CrashLoopBackOff" and not first
