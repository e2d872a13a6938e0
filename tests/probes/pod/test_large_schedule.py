"""Test that the largest schedule fits into the limits of the mesh probe's pod."""

from __future__ import annotations

import hashlib
import json
import re
from pathlib import Path

import pytest

from charts import rendering
from linux_only import needs_linux
from meshkit.probes.pod import agent_schedule
from meshkit.probes.probe import Probe, create_target
from meshkit.probes.sample import Series
from probes.pod.agents import Agent, until
from probes.pod.servers import FakeKubernetes

PROBES = 2250


def create_probe(number: int, port: int) -> dict[str, object]:
    target = create_target("http", {"url": f"http://127.0.0.1:{port}/", "body": "b" * 4000, "contains": "c" * 2400})
    return Probe(f"p{number}", Series("aks", f"p{number}", "web", "http"), target, 60.0, 1.0).as_json()


def store_largest(kubernetes: FakeKubernetes, port: int, window_s: float) -> str:
    """Store a schedule of nearly the largest size, and return its digest."""
    text = json.dumps({"probes": [create_probe(number, port) for number in range(PROBES)], "window_s": window_s})
    assert 0.95 < len(text) / agent_schedule.MAX_UNPACKED_BYTES < 1
    kubernetes.set("mesh-probe-schedule", {"binaryData": {"probes.json.gz": agent_schedule.pack_text(text)}})
    return hashlib.sha256(text.encode()).hexdigest()[:12]


def read_peak_mib(pid: int) -> float:
    found = re.search(r"VmHWM:\s+(\d+) kB", Path(f"/proc/{pid}/status").read_text(encoding="ascii"))
    assert found
    return int(found[1]) / 1024


@pytest.mark.long
@needs_linux("the peak memory of a process")
def test_largest_schedule_fits_into_volume_and_memory(agent: Agent, kubernetes: FakeKubernetes, target: int) -> None:
    manifests = rendering.render("mesh-probe", rendering.meshkit_values("mesh-probe"))
    pod = rendering.find(manifests, "Deployment", "mesh-probe")["spec"]["template"]["spec"]
    (volume,) = (each["emptyDir"] for each in pod["volumes"] if each["name"] == "data")
    (limits,) = (each["resources"]["limits"] for each in pod["containers"] if each["name"] == "agent")
    agent.settings["kubernetes"]["schedule_s"] = 1.0
    with agent.running():
        for window_s in (60, 61):  # the agent has both schedules for a moment
            digest = store_largest(kubernetes, target, window_s)
            until(lambda digest=digest: agent.ask("/health")["schedule"]["digest"] == digest, "the schedule")
        before = agent.metric("meshkit_probes_total") or 0
        until(lambda: (agent.metric("meshkit_probes_total") or 0) > before + 100, "results of the new prober")
        assert agent.process
        # The old prober can still run when the new one starts.
        peak_mib = read_peak_mib(agent.process.pid) + 2 * read_peak_mib(agent.ask("/health")["prober"]["pid"])

    stored_mib = sum(each.stat().st_size for each in (agent.folder / "data").iterdir()) / (1 << 20)
    assert 0 < 2 * stored_mib < int(volume["sizeLimit"].removesuffix("Mi"))
    assert peak_mib < int(limits["memory"].removesuffix("Mi"))
