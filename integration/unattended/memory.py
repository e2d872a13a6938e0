"""Record the memory of each container, and find containers whose memory keeps growing."""

import time
from collections import defaultdict
from contextlib import suppress
from itertools import pairwise
from statistics import median

from unattended.world import SIDES, UNAVAILABLE

from meshkit.base.kubernetes import get_value
from meshkit.lab import isolation
from meshkit.services.expose.pod.proxy_names import CONTROL_CONTAINER

MIB = 1 << 20
WARM_UP_S = 180
MIN_LIFE_S = 900
MIN_STEP_MIB = 0.5
MIN_STEP_SHARE = 0.02
TABLES_MIB = {CONTROL_CONTAINER: 8}
"""The size of a container's bounded tables. The soak's few requests fill those of a proxy's agent only slowly."""


class Memory:
    """The samples of each run of a container, and the containers that have exceeded their memory limit."""

    def __init__(self, world):
        self._world = world
        self._samples = defaultdict(list)
        self.killed = set()

    def sample(self):
        for side in SIDES:
            with suppress(*UNAVAILABLE):
                for pod in self._world.list_pods(side):
                    for status in pod["status"].get("containerStatuses", ()):
                        self._sample_container(side, f"{side}/{pod['metadata']['name']}/{status['name']}", status)

    def summarize(self):
        """Return the figures of the containers that have run long enough to show a trend."""
        found = []
        for (name, _), samples in sorted(self._samples.items()):
            began = samples[0][0]
            life_s = samples[-1][0] - began
            if life_s >= MIN_LIFE_S:
                quarters = split_quarters([value for at, value in samples if at >= began + WARM_UP_S])
                grows = is_growing(quarters, name.rpartition("/")[2])
                found.append({"container": name, "minutes": round(life_s / 60), "mib": quarters, "grows": grows})
        return found

    def _sample_container(self, side, name, status):
        if get_value(status, "lastState.terminated.reason") == "OOMKilled":
            self.killed.add(name)
        container = status.get("containerID", "").rpartition("/")[2]
        if container and (used := _read_bytes(self._world.clusters[side], container)):
            self._samples[name, container].append((time.time(), used / MIB))


def split_quarters(values):
    """Return the median of each quarter, which hides the peaks between garbage collections."""
    bounds = [len(values) * number // 4 for number in range(5)]
    return [round(median(values[start:end]), 1) for start, end in pairwise(bounds)]


def is_growing(quarters, container):
    """Return whether each quarter needs clearly more memory than the one before, beyond the bounded tables."""
    if quarters[-1] - quarters[0] <= TABLES_MIB.get(container, 0):
        return False
    return all(later - earlier > max(MIN_STEP_MIB, MIN_STEP_SHARE * earlier) for earlier, later in pairwise(quarters))


def _read_bytes(cluster, container):
    """Return a container's memory without cached files, with cgroup v1 or v2. Return 0 if it has ended."""
    root = isolation.CGROUP_ROOT / "memory" if (isolation.CGROUP_ROOT / "memory").is_dir() else isolation.CGROUP_ROOT
    for node in cluster.nodes:
        for pods in ("kubepods/pod*", "kubepods/b*/pod*"):
            for file in (root / isolation.get_cgroup_name(node)).glob(f"{pods}/{container}/memory.stat"):
                values = dict(line.split() for line in file.read_text().splitlines())
                return sum(int(values.get(key, 0)) for key in ("rss", "anon", "shmem"))
    return 0
