"""Measure the CPU time of meshkit's pods without traffic, with ServiceExports, one export and one exposure."""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from bench import exports, plain_app, pod_processes
from bench.command import Figures, say
from bench.ground import cpu_s
from bench.plain_app import SERVER
from bench.traffic import MESHKIT, clusters
from meshkit.base.model.exposure import SHARED_NAMESPACE
from meshkit.base.model.federation import DEFAULT_NAMESPACE
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.lab.lab_processes import run
from meshkit.services.expose.pod.proxy_names import SELECTOR

NAMES = ("idle-a", "idle-b")
PODS = {DEFAULT_NAMESPACE: "", SHARED_NAMESPACE: "", exports.NAMESPACE: SELECTOR}
"""The selector of meshkit's pods in each namespace."""

SETTLE_S = 30
MEASURE_S = 60
QUICK_S = 2


def measure(delay: str, peer: Path | None, *, is_quick: bool) -> Figures:
    """Return the cores by workload and in total, as the mean of two clusters. ``peer`` is another meshkit."""
    programs = {"meshkit": MESHKIT, **({"peer": str(peer)} if peer else {})}
    return {name: _measure_one(program, delay, is_quick=is_quick) for name, program in programs.items()}


def describe(found: Figures) -> Iterator[tuple[str, str, str, str, str]]:
    """Yield a row for each workload."""
    peer = found.get("peer", {})
    for name, cores in found["meshkit"].items():
        other = f", peer {peer[name]}" if peer.get(name) else ""
        yield f"idle, {name}", f"{cores} cores{other}", "", f"{cores / peer[name]:.2f}" if other else "", ""


def _measure_one(program: str, delay: str, *, is_quick: bool) -> Figures:
    with clusters(None, NAMES, delay):
        say(f"installing with {program}")
        run(program, "federate", *NAMES, "--chart", "light", "--service-exports", "--yes")
        calling, serving = (KubeClient(name) for name in NAMES)
        exports.install([calling, serving])
        exports.time_export([calling, serving], "exported")
        serving.apply(plain_app.create_service(exports.NAMESPACE, SERVER))
        run(program, "expose", f"{NAMES[1]}/{exports.NAMESPACE}/{SERVER}", "--to", NAMES[0], "--yes")
        time.sleep(QUICK_S if is_quick else SETTLE_S)
        workloads = _find_processes(calling) | _find_processes(serving)
        before = {pid: cpu_s(pid, with_children=True) for pid in workloads}
        time.sleep(seconds := QUICK_S if is_quick else MEASURE_S)
        used_s = defaultdict[str, float](float)
        for pid, name in workloads.items():
            used_s[name] += cpu_s(pid, with_children=True) - before[pid]
    used_s["total"] = sum(used_s.values())
    return {name: round(each / seconds / len(NAMES), 4) for name, each in used_s.items()}


def _find_processes(kube: Kube) -> dict[int, str]:
    """Return the workload of each lasting process. A shell's time includes that of its commands."""
    found: dict[int, str] = {}
    for namespace, selector in PODS.items():
        for pod in kube.list("Pod", namespace, selector=selector):
            owner = pod["metadata"]["ownerReferences"][0]["name"]
            name = owner.removesuffix(f"-{pod['metadata']['labels'].get('pod-template-hash')}")
            found |= dict.fromkeys(pod_processes.find_lasting(pod), name)
    return found
