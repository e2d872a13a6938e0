"""Upgrade a release in many simulated clusters, with meshkit and with a loop of helm."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path

from bench.command import Figures, say
from bench.simulation import write_kubeconfig
from bench.traffic import MESHKIT
from meshkit.base.errors import MeshkitError
from meshkit.lab import toolchain

PARALLEL = 20
SAMPLE_S = 0.5


def compare(chart: Path, number: int) -> Figures:
    """Return the time and the memory of both programs."""
    names = [f"cluster-{each:03}" for each in range(number)]
    kubeconfig = chart.with_name("simulated")
    command = [sys.executable, "-m", "bench.writable_clusters"]
    with subprocess.Popen(command, cwd=Path(__file__).parents[1], stdout=subprocess.PIPE) as server:
        try:
            write_kubeconfig(kubeconfig, names, int(next(server.stdout or iter(()))))
            run = partial(_measure, {"KUBECONFIG": str(kubeconfig), "KUBECACHEDIR": str(chart.with_name("cache"))})
            deploy: list[str | Path] = [
                MESHKIT,
                "deploy",
                chart,
                "--name=backend",
                f"--parallel={PARALLEL}",
                "--yes",
                "--quiet",
                *(f"--context={each}" for each in names),
            ]
            say(f"installing in {number} simulated clusters")
            run(*deploy)
            loop = 'h=$1 c=$2; shift 2; for n; do "$h" --kube-context "$n" upgrade backend "$c" %s; done'
            return {
                "meshkit": run(*deploy, "--set=replicaCount=2") | {"clusters": number},
                "helm": run(
                    "sh",
                    "-ec",
                    loop % "--set replicaCount=3 --wait --disable-openapi-validation",
                    "sh",
                    toolchain.tool("helm"),
                    chart,
                    *names,
                )
                | {"clusters": number},
            }
        finally:
            server.kill()


def _measure(environment: Mapping[str, str], *command: str | Path) -> Figures:
    began = time.monotonic()
    peak = 0
    with subprocess.Popen(command, env={**os.environ, **environment}, stdout=subprocess.DEVNULL) as process:
        while process.returncode is None:
            peak = max(peak, _read_memory_kb(str(process.pid)))
            with suppress(subprocess.TimeoutExpired):
                process.wait(SAMPLE_S)
    if process.returncode:
        raise MeshkitError(f"{command[0]} failed: see its output above")
    return {"seconds": round(time.monotonic() - began, 1), "memory_mb": round(peak * 1024 / 1e6)}


def _read_memory_kb(root: str) -> int:
    """Return the proportional set size of a process and its children, which counts shared pages once."""
    total = 0
    for folder in Path("/proc").glob("[0-9]*"):
        with suppress(OSError, IndexError):
            if root in (folder.name, (folder / "stat").read_bytes().rpartition(b")")[2].split()[1].decode()):
                total += int((folder / "smaps_rollup").read_bytes().partition(b"Pss:")[2].split()[0])
    return total
