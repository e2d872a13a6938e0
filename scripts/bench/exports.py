"""Measure how quickly three clusters follow a ServiceExport, and what their controllers and proxies need."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from statistics import median
from typing import Any

from bench import plain_app, pod_processes
from bench.command import Figures, say
from bench.exposure import TIMEOUT_S
from bench.ground import cpu_s
from bench.plain_app import CLIENT, PORT, SERVER
from bench.traffic import meshkit, open_federation
from meshkit.base.errors import MeshkitError
from meshkit.base.model.exposure import CONTROLLER, SHARED_NAMESPACE
from meshkit.cli import terminal
from meshkit.cli.shared_options import ExistingFederation
from meshkit.clusters.backends.client_protocols import Kube
from meshkit.lab import toolchain
from meshkit.lab.lab_processes import run, wait_until
from meshkit.services.exports.export_objects import COMPONENT
from meshkit.services.expose.pod.proxy_names import SELECTOR

NAMES = ("exports-a", "exports-b", "exports-c")
NAMESPACE = "bench-exports"
CONTAINERS = {
    "controller": (f"{COMPONENT}={CONTROLLER}", ""),
    "agent": (SELECTOR, "control"),
    "relay": (SELECTOR, "relay"),
    "envoy": (SELECTOR, "proxy"),
}
WAIT = """\
import concurrent.futures, sys, time, urllib.request
deadline = time.time() + float(sys.argv[1])
def wait(url):
    while True:
        try:
            urllib.request.urlopen(url, timeout=1).close()
            break
        except OSError:
            if time.time() > deadline:
                raise
            time.sleep(0.1)
list(concurrent.futures.ThreadPoolExecutor(int(sys.argv[2])).map(wait, sys.argv[3:]))
print(time.time())
"""
"""A client that calls each URL until it answers. It starts before the name exists, so cached refusals count."""


def measure(delay: str, *, is_quick: bool) -> Figures:
    """Start three clusters, and export 200 Services from them in turn. Half of them pass as TCP."""
    count, rounds, idle_s = (3, 1, 2) if is_quick else (200, 5, 60)
    with open_clusters(NAMES, delay) as clusters:
        began = time.time()
        names = [f"{SERVER}-{number}" for number in range(count)]
        for number, name in enumerate(names):
            export(clusters[number % len(clusters)], name, protocol=("http", "tcp")[number % 2])
        all_s = _wait_for_answers(clusters[0], names) - began
        say(f"{count} exports answer after {all_s:.0f} s")
        wait_until_healthy()
        times = [time_export(clusters, f"new-{number}") for number in range(rounds)]
        plain_s = median(_time_plain(clusters[0], f"plain-{number}") for number in range(rounds))
        return {
            "count": count,
            "all_s": round(all_s, 1),
            "median_s": round(median(times), 1),
            "slowest_s": round(max(times), 1),
            "ratio": round(median(times) / plain_s, 1),
            "idle": _measure_idle(clusters, idle_s),
        }


@contextmanager
def open_clusters(names: Sequence[str], delay: str) -> Iterator[Sequence[Kube]]:
    """Yield new clusters that follow ServiceExports. Each one has a server, and the first one has a client."""
    with open_federation("", None, names, delay):
        meshkit("federate", "--service-exports")
        with (
            terminal.attend(yes=True, timeout=TIMEOUT_S) as caller,
            caller.connect(*ExistingFederation().choice.find(caller)) as context,
        ):
            clusters = [context.kube[name] for name in names]
            install(clusters)
            yield clusters


def install(clusters: Sequence[Kube]) -> None:
    """Run a server in each cluster, and a client in the first one."""
    for kube in clusters:
        kube.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}})
        kube.apply(plain_app.create_deployment(NAMESPACE, plain_app.create_server(kube.context)))
    clusters[0].apply(plain_app.create_deployment(NAMESPACE, plain_app.create_client()))
    for kube in clusters:
        wait_for_deployments(kube)


def wait_for_deployments(kube: Kube) -> None:
    """Wait until the benchmark's pods are ready."""
    kubectl(kube, "wait", "--for=condition=Available", "deployments", "--all", f"--timeout={TIMEOUT_S}s")


def export(kube: Kube, name: str, protocol: str = "http", **spec: Any) -> None:
    """Create a Service for the server, and export it. ``spec`` replaces fields of the Service."""
    service = plain_app.create_service(NAMESPACE, name)
    service["spec"]["ports"][0]["appProtocol"] = protocol
    service["spec"] |= spec
    kube.apply(service)
    kube.apply(
        {"apiVersion": "multicluster.x-k8s.io/v1alpha1", "kind": "ServiceExport", "metadata": service["metadata"]}
    )


def time_export(clusters: Sequence[Kube], name: str, protocol: str = "http") -> float:
    """Return the time until a new export of the last cluster answers in the first one."""
    began = time.time()
    export(clusters[-1], name, protocol)
    return _wait_for_answers(clusters[0], [name]) - began


def _time_plain(kube: Kube, name: str) -> float:
    """Return the time until a new Service answers in its own cluster."""
    began = time.time()
    kube.apply(plain_app.create_service(NAMESPACE, name))
    return _wait_for_answers(kube, [name], zone="cluster.local") - began


def _wait_for_answers(kube: Kube, names: Sequence[str], zone: str = "clusterset.local") -> float:
    return wait_for_addresses(kube, [get_address(name, zone) for name in names])


def get_address(name: str, zone: str = "clusterset.local", port: int = PORT) -> str:
    """Return a Service's ``HOST:PORT``."""
    return f"{name}.{NAMESPACE}.svc.{zone}:{port}"


def wait_for_addresses(kube: Kube, addresses: Sequence[str], threads: int = 1) -> float:
    """Return the Unix time at which the last address has answered."""
    urls = [f"http://{address}" for address in addresses]
    program = ("python3", "-c", WAIT, str(TIMEOUT_S), str(threads))
    return float(kubectl(kube, "exec", f"deploy/{CLIENT}", "--", *program, *urls))


def wait_until_healthy() -> None:
    """Wait until ``meshkit status`` succeeds."""
    wait_until(_is_healthy, TIMEOUT_S, "a healthy federation")


def _is_healthy() -> bool:
    with suppress(MeshkitError):
        return bool(meshkit("status"))
    return False


def _measure_idle(clusters: Sequence[Kube], seconds: float) -> Figures:
    """Return the most memory and CPU time that one process of each program takes."""
    processes = {
        name: [pid for kube in clusters for pid in pod_processes.find_container(kube, SHARED_NAMESPACE, *place)]
        for name, place in CONTAINERS.items()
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


def kubectl(kube: Kube, *arguments: str) -> str:
    """Run kubectl in the benchmark's namespace, and return its output."""
    return run(toolchain.tool("kubectl"), "--context", kube.context, "-n", NAMESPACE, *arguments)
