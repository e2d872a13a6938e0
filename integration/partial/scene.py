"""Run an exposed application with three pods and three callers, and find the pods of each part of their path."""

import json
import os
import time
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from expose.apps import RESTRICTED
from federation.mesh import wait_for
from lab_clusters import Lab
from partial.grid import PATHS, SIDES
from partial.programs import shop

from meshkit.clusters.concurrent_calls import call_each
from meshkit.lab import lab_images, lab_processes

NAMESPACE = "shop"
PARTS = {
    "caller": (NAMESPACE, "app=client", "python3"),
    "application": (NAMESPACE, "app=web", "python3"),
    "proxy": (NAMESPACE, "meshkit.dev/proxy", "envoy"),
    "gateway": ("consul", "component=mesh-gateway", "envoy"),
}
"""The namespace, the label and the program of each part that has pods."""

TAIL_BYTES = 400_000
"""The size of more than ten minutes of a client's results."""


@dataclass(frozen=True)
class Pod:
    """A pod, and the folder of its main process in /proc. Access through that folder costs less than an exec."""

    name: str
    process: Path

    def get_file(self, name):
        return self.process / "root/tmp" / name


@dataclass(frozen=True)
class Scene:
    """The callers in the first cluster of a federated lab, and the application in the second."""

    lab: Lab

    @property
    def route(self):
        source, destination = self.lab.names
        return f"{source}/{NAMESPACE}", f"{destination}/{NAMESPACE}/web"

    def get_cluster(self, side):
        return self.lab.names[SIDES.index(side)]

    def kubectl(self, side, *arguments):
        return self.lab.kubectl(self.get_cluster(side), "-n", NAMESPACE, *arguments)

    def install(self):
        source, destination = self.lab.names
        namespace = _create_object("v1", "Namespace", NAMESPACE)
        spec = {"selector": {"app": "web"}, "ports": [{"port": shop.PORT}]}
        service = _create_object("v1", "Service", "web", spec=spec)
        probe = {"tcpSocket": {"port": shop.READY_PORT}, "periodSeconds": 2, "timeoutSeconds": 10}
        lifecycle = {"preStop": {"sleep": {"seconds": 8}}}
        web = _create_deployment("web", ["serve"], grace_s=9, readinessProbe=probe, lifecycle=lifecycle)
        self.lab.apply(source, NAMESPACE, namespace)
        self.lab.apply(destination, NAMESPACE, namespace, service, web)
        self.wait_for_rollout()
        self.lab.meshkit("expose", self.route[1], "--to", self.route[0], "--protocol", "http")
        self.lab.apply(source, NAMESPACE, _create_deployment("client", ["call", *PATHS], grace_s=1))
        self.kubectl("source", "rollout", "status", "deployment/client")
        self.wait_for_calls()

    def remove(self):
        self.lab.meshkit("expose", "delete", "web", "--yes", check=False)  # the installation may have failed
        call_each(lambda side: self.kubectl(side, "delete", "namespace", NAMESPACE, "--ignore-not-found"), SIDES)

    def start_rollout(self):
        self.kubectl("destination", "rollout", "restart", "deployment/web")

    def wait_for_rollout(self):
        self.kubectl("destination", "rollout", "status", "deployment/web")

    def list_pods(self, side, where):
        """Return the pods of a part by name. Links and load balancers have none."""
        if where not in PARTS:
            return []
        namespace, label, program = PARTS[where]
        cluster = self.get_cluster(side)
        pods = self.lab.get(cluster, "-n", namespace, "pods", "-l", label)["items"]
        processes = [Path(f"/proc/{pid}") for pid in lab_processes.list_processes(cluster)]
        return [
            Pod(each["metadata"]["name"], _find_process(processes, program, each["status"]["podIP"]))
            for each in pods
            if "deletionTimestamp" not in each["metadata"] and each["status"]["phase"] == "Running"
        ]

    def pause(self):
        for pod in self.list_pods("source", "caller"):
            pod.get_file("paused").touch()

    def resume(self):
        for pod in self.list_pods("source", "caller"):
            pod.get_file("paused").unlink(missing_ok=True)

    def measure(self, start, end):
        """Return the loss and latency of the requests that began between two Unix times, once they have ended."""
        callers = self.list_pods("source", "caller")
        time.sleep(max(0, end + shop.TIMEOUT_S + 0.2 - time.time()))
        calls = [each for each in _read_calls(callers) if start <= each["at"] < end]
        assert calls, "the clients sent no requests"
        failures = Counter(each["outcome"] for each in calls if each["outcome"] != "ok")
        seconds = sorted(each["seconds"] for each in calls)
        return {
            "requests": len(calls),
            "loss": failures.total() / len(calls),
            "slow": sum(each["outcome"] == "ok" and each["seconds"] > 0.5 for each in calls) / len(calls),
            "p50_s": seconds[len(seconds) // 2],
            "p90_s": seconds[len(seconds) * 9 // 10],
            "failures": dict(failures),
        }

    def wait_for_calls(self):
        """Wait until requests have only succeeded for longer than their timeout."""
        callers = self.list_pods("source", "caller")

        def is_clean():
            since = time.time() - shop.TIMEOUT_S - 1
            return {each["outcome"] for each in _read_calls(callers) if each["at"] + each["seconds"] > since} == {"ok"}

        wait_for(is_clean, "calls without failures")


def _read_calls(callers):
    for pod in callers:
        with suppress(FileNotFoundError), pod.get_file("calls").open("rb") as file:
            file.seek(max(0, file.seek(0, os.SEEK_END) - TAIL_BYTES))
            whole_lines = file.read().split(b"\n")[1:-1]
            yield from json.loads(b"[%s]" % b",".join(whole_lines))


def _find_process(processes, program, address):
    for process in processes:
        with suppress(OSError):  # the process has just ended
            is_program = (process / "comm").read_text().startswith(program)
            if is_program and f"|-- {address}\n" in (process / "net/fib_trie").read_text():
                return process
    raise AssertionError(f"no {program} has the address {address}")


def _create_object(version, kind, name, **body):
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **body}


def _create_deployment(name, arguments, *, grace_s, **more):
    container = {
        "name": "main",
        "image": lab_images.PYTHON,
        "command": ["python3", "-c", Path(shop.__file__).read_text(), *arguments],
        "workingDir": "/tmp",  # noqa: S108 - in the pod
        "securityContext": RESTRICTED | {"runAsUser": 100},
        **more,
    }
    pod = {"containers": [container], "terminationGracePeriodSeconds": grace_s}
    template = {"metadata": {"labels": {"app": name}}, "spec": pod}
    spec = {"replicas": 3, "selector": {"matchLabels": {"app": name}}, "template": template}
    spec["minReadySeconds"] = 4 if name == "web" else 0  # a rollout must last until the commands of its case run
    return _create_object("apps/v1", "Deployment", name, spec=spec)
