"""Measure how this machine's CPU time is used, and take CPU time away from the proxies in lab clusters."""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

from bench.ground import cpu_s
from meshkit.base.errors import MeshkitError
from meshkit.lab import isolation

SAMPLE_S = 2.0
PERIOD_US = 100_000
MIN_QUOTA_US = 1000
PROGRAMS = {
    "Envoy": ("envoy",),
    "Consul": ("consul",),
    "Kubernetes": ("kube", "etcd", "containerd", "coredns", "runc"),
    "Python": ("python",),
}
"""The starts of process names in each group. Python runs the clients, services, probes and the lab's network."""


@dataclass
class Usage:
    """The busy share of all processors, and the seconds of CPU time of each group of programs."""

    busy: float = 0.0
    cpu_s: dict[str, float] = field(default_factory=dict)


@contextmanager
def measure() -> Iterator[Usage]:
    """Yield the usage, which is filled in when the context exits. Child processes that have ended count as meshkit."""
    usage = Usage()
    stop = threading.Event()
    first = _read_processes()
    ticks = _read_ticks()
    children = _read_children_s()
    last = dict(first)

    def sample() -> None:  # a process that ends takes its counters with it
        while not stop.wait(SAMPLE_S):
            last.update(_read_processes())

    sampler = threading.Thread(target=sample)
    sampler.start()
    try:
        yield usage
    finally:
        stop.set()
        sampler.join()
    idle, total = (after - before for after, before in zip(_read_ticks(), ticks, strict=True))
    usage.busy = 1 - idle / total
    usage.cpu_s = dict.fromkeys(PROGRAMS, 0.0) | {"meshkit": _read_children_s() - children}
    for (group, pid), seconds in (last | _read_processes()).items():
        usage.cpu_s[group] += seconds - first.get((group, pid), 0.0)


def _read_ticks() -> tuple[int, int]:
    """Return the idle and the total time of all processors (proc_stat(5))."""
    ticks = [int(each) for each in Path("/proc/stat").read_text(encoding="ascii").split()[1:9]]
    return ticks[3] + ticks[4], sum(ticks)


def _read_children_s() -> float:
    times = os.times()
    return times.children_user + times.children_system


def _read_processes() -> dict[tuple[str, int], float]:
    found = {}
    for folder in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # the process has ended
            name = (folder / "comm").read_text(encoding="latin-1")
            for group in (group for group, starts in PROGRAMS.items() if name.startswith(starts)):
                found[group, int(folder.name)] = cpu_s(int(folder.name))
    return found


@contextmanager
def starve_proxies(clusters: Sequence[str], share: float) -> Iterator[None]:
    """Measure the CPU time of each Envoy container, and limit it to this share until the context exits."""
    is_version_1 = (isolation.CGROUP_ROOT / "cpu").is_dir()
    root, name, unlimited = ("cpu", "cpu.cfs_quota_us", "-1") if is_version_1 else ("", "cpu.max", "max")
    envoys = {pid for group, pid in _read_processes() if group == "Envoy"}
    before = {
        (file.with_name(name), pid): cpu_s(pid)
        for cluster in clusters
        for file in (isolation.CGROUP_ROOT / root / f"meshkit-{cluster}").rglob("cgroup.procs")
        for pid in envoys.intersection(map(int, file.read_text().split()))
    }
    if not before:
        raise MeshkitError("no proxy runs on this machine", hint="use lab clusters: meshkit lab up")
    time.sleep(SAMPLE_S)
    with ExitStack() as stack:
        for (file, pid), seconds in before.items():
            cores = share * (cpu_s(pid) - seconds) / SAMPLE_S
            stack.callback(file.write_text, unlimited)
            file.write_text(str(max(MIN_QUOTA_US, round(cores * PERIOD_US))))
        yield
