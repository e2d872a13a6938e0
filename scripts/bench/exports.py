"""Measure how quickly three clusters follow a ServiceExport, and what their controllers and proxies need."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress
from statistics import median

from bench import plain_app, pod_processes
from bench.command import Figures, say
from bench.exposure import TIMEOUT_S
from bench.ground import cpu_s
from bench.plain_app import CLIENT, PORT, SERVER
from bench.traffic import meshkit, open_federation
from meshkit.backends.base.kube import Kube
from meshkit.cli import terminal
from meshkit.cli.options import ExistingFederation
from meshkit.errors import MeshkitError
from meshkit.exports.manifests import COMPONENT
from meshkit.expose.proxy_objects import SELECTOR
from meshkit.lab import toolchain
from meshkit.lab.command import run
from meshkit.lab.waiting import wait_until
from meshkit.model.shared_exposure import CONTROLLER, SHARED_NAMESPACE

NAMES = ("exports-a", "exports-b", "exports-c")
NAMESPACE = "bench-exports"
PROGRAMS = {
    "controller": (f"{COMPONENT}={CONTROLLER}", "python3"),
    "agent": (SELECTOR, "python3"),
    "envoy": (SELECTOR, "envoy"),
}
WAIT = """\
import sys, time, urllib.request
deadline = time.time() + float(sys.argv[1])
for url in sys.argv[2:]:
    while True:
        try:
            urllib.request.urlopen(url, timeout=1).close()
            break
        except OSError:
            if time.time() > deadline:
                raise
            time.sleep(0.1)
print(time.time())
"""
"""A client that calls each URL until it answers. It starts before the name exists, so cached refusals count."""


def measure(delay: str, *, is_quick: bool) -> Figures:
    """Start three clusters, and export 200 Services from them in turn. Half of them pass as TCP."""
    count, rounds, idle_s = (3, 1, 2) if is_quick else (200, 5, 60)
    with open_federation("", None, NAMES, delay):
        meshkit("federate", "--service-exports")
        with (
            terminal.attend(yes=True, timeout=TIMEOUT_S) as caller,
            caller.connect(*ExistingFederation().choice.find(caller)) as context,
        ):
            clusters = [context.kube[name] for name in NAMES]
            _install(clusters)
            began = time.time()
            names = [f"{SERVER}-{number}" for number in range(count)]
            for number, name in enumerate(names):
                _export(clusters[number % len(clusters)], name, protocol=("http", "tcp")[number % 2])
            all_s = _wait_for_answers(clusters[0], names) - began
            say(f"{count} exports answer after {all_s:.0f} s")
            wait_until(_is_healthy, TIMEOUT_S, "a healthy federation")
            times = [_time_export(clusters, f"new-{number}") for number in range(rounds)]
            plain_s = median(_time_plain(clusters[0], f"plain-{number}") for number in range(rounds))
            return {
                "count": count,
                "all_s": round(all_s, 1),
                "median_s": round(median(times), 1),
                "slowest_s": round(max(times), 1),
                "ratio": round(median(times) / plain_s, 1),
                "idle": _measure_idle(clusters, idle_s),
            }


def _install(clusters: Sequence[Kube]) -> None:
    for kube in clusters:
        kube.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}})
        kube.apply(plain_app.create_deployment(NAMESPACE, plain_app.create_server(kube.context)))
    clusters[0].apply(plain_app.create_deployment(NAMESPACE, plain_app.create_client()))
    for kube in clusters:
        _kubectl(kube, "wait", "--for=condition=Available", "deployments", "--all", f"--timeout={TIMEOUT_S}s")


def _export(kube: Kube, name: str, protocol: str = "http") -> None:
    service = plain_app.create_service(NAMESPACE, name)
    service["spec"]["ports"][0]["appProtocol"] = protocol
    kube.apply(service)
    kube.apply(
        {"apiVersion": "multicluster.x-k8s.io/v1alpha1", "kind": "ServiceExport", "metadata": service["metadata"]}
    )


def _time_export(clusters: Sequence[Kube], name: str) -> float:
    began = time.time()
    _export(clusters[-1], name)
    return _wait_for_answers(clusters[0], [name]) - began


def _time_plain(kube: Kube, name: str) -> float:
    """Return the time until a new Service answers in its own cluster."""
    began = time.time()
    kube.apply(plain_app.create_service(NAMESPACE, name))
    return _wait_for_answers(kube, [name], zone="cluster.local") - began


def _wait_for_answers(kube: Kube, names: Sequence[str], zone: str = "clusterset.local") -> float:
    """Return the Unix time at which the last Service has answered."""
    urls = [f"http://{name}.{NAMESPACE}.svc.{zone}:{PORT}" for name in names]
    return float(_kubectl(kube, "exec", f"deploy/{CLIENT}", "--", "python3", "-c", WAIT, str(TIMEOUT_S), *urls))


def _is_healthy() -> bool:
    with suppress(MeshkitError):
        return bool(meshkit("status"))
    return False


def _measure_idle(clusters: Sequence[Kube], seconds: float) -> Figures:
    """Return the most memory and CPU time that one process of each program takes."""
    processes = {
        name: [pid for kube in clusters for pid in pod_processes.find(kube, SHARED_NAMESPACE, selector, program)]
        for name, (selector, program) in PROGRAMS.items()
    }
    before = {pid: cpu_s(pid) for listed in processes.values() for pid in listed}
    time.sleep(seconds)
    return {
        name: {
            "cores": round(max(cpu_s(pid) - before[pid] for pid in listed) / seconds, 3),
            "memory_mb": round(max(pod_processes.read_memory(pid)["resident"] for pid in listed) / 1e6),
        }
        for name, listed in processes.items()
    }


def _kubectl(kube: Kube, *arguments: str) -> str:
    return run(toolchain.tool("kubectl"), "--context", kube.context, "-n", NAMESPACE, *arguments)
