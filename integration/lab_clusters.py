"""Access the lab's clusters in integration tests, and create small workloads in them."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import preloaded
import pytest

from meshkit.base.errors import UsageError
from meshkit.lab import cluster_registry, containerd, lab_cluster, lab_images, toolchain
from meshkit.lab.lab_processes import wait_until
from meshkit.lab.traffic import traffic_settings
from meshkit.mesh.consul.capabilities import Capability

WORKER = os.environ.get("PYTEST_XDIST_WORKER", "").removeprefix("gw")
PREFIX = os.environ.get("MESHKIT_TEST_PREFIX", "test")
FIRST, SECOND, THIRD = (f"{PREFIX}{WORKER}-{cloud}" for cloud in ("aks", "eks", "gcp"))
"""Names of the test clusters. Each pytest worker has its own clusters.

To run the tests twice at the same time, set MESHKIT_TEST_PREFIX to another word.
"""

PAIR = (FIRST, SECOND)
DELAY_S = 0.035
WAN = ("--delay", "35ms", "--jitter", "0ms", "--loss", "0%", "--mtu", "1500")
STRICT = (*WAN, "--firewall")
"""Options of ``lab up`` for the clusters that tests share."""

LONGEST_S = 900.0
"""Timeout of each command that tests run, in seconds."""

GO_RUNTIME = {"GOGC": "400", "GOMAXPROCS": "1"}
"""Settings with which Kubernetes, Helm and kubectl need more memory, but a quarter less CPU time."""

WEB_PORT = 8080
RELEASED_ENVOY = "docker.io/envoyproxy/envoy:v1.36.4"
RELEASED_IMAGES = {
    RELEASED_ENVOY: lab_images.OLDER_ENVOY,
    "docker.io/coredns/coredns:1.14.1": lab_images.EXPORTS_DNS,
    "docker.io/library/python:3.13.15-slim-trixie": lab_images.PYTHON,
}
"""The images that only earlier releases pull, each with the lab's image that stands in for it."""

CONSUL_IMAGE = lab_images.get_consul_image()
"""Consul image for pods that tests create. All nodes of the lab have the image, and it contains a shell."""

CONSUL_VERSION = toolchain.get_consul_version()

ENVOY_VERSION_CHECK = Capability(
    "the flag `-ignore-envoy-compatibility`",
    since="1.15",
    without="The tests' sidecars and the charts of earlier releases must leave it out",
)

CUTS_LINKS = pytest.mark.usefixtures("unfederated")
"""The mark of a module that cuts a link or drops packets. Its fixture ``federated`` is a federation of its own.

Consul can need minutes to recover, so later tests would fail at random in a shared federation.
"""


def needs(capability: Capability) -> pytest.MarkDecorator:
    """Return a mark that skips a test if the lab's Consul is too old."""
    reason = f"needs Consul {capability.since} or later for {capability.name}, but the lab has {CONSUL_VERSION}"
    return pytest.mark.skipif(capability.is_missing_in(CONSUL_VERSION), reason=reason)


@dataclass(frozen=True)
class Lab:
    """The lab clusters that all tests of a session share. ``names`` are contexts in ``kubeconfig``."""

    names: tuple[str, ...]
    kubeconfig: Path
    state: Path

    @property
    def environment(self) -> dict[str, str]:
        """Return the environment variables for programs that tests start."""
        return os.environ | GO_RUNTIME | {"KUBECONFIG": str(self.kubeconfig), "MESHKIT_STATE_DIR": str(self.state)}

    def meshkit(self, *arguments: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        """Run meshkit. If it fails, the test fails with meshkit's output."""
        return _check(preloaded.run(arguments, self.environment, LONGEST_S), check=check)

    def add_released_images(self) -> None:
        """Let the nodes start the pods of earlier releases."""
        for cluster in cluster_registry.choose(self.names):
            for node in cluster.nodes:
                for name, image in RELEASED_IMAGES.items():
                    containerd.add_name(node, image, name)

    def kubectl(self, context: str, *arguments: str, text: str | None = None, check: bool = True) -> str:
        """Run kubectl and return its output."""
        command = [str(toolchain.tool("kubectl")), "--context", context, *arguments]
        return self._run(command, text=text, check=check).stdout

    def get(self, context: str, *arguments: str) -> dict[str, Any]:
        """Return the parsed JSON output of ``kubectl get``."""
        return dict(json.loads(self.kubectl(context, "get", *arguments, "-o", "json")))

    def apply(self, context: str, namespace: str, *manifests: dict[str, Any]) -> None:
        """Apply manifests, and wait until their pods are ready."""
        document = {"apiVersion": "v1", "kind": "List", "items": list(manifests)}
        self.kubectl(context, "-n", namespace, "apply", "-f", "-", text=json.dumps(document))
        for manifest in manifests:
            if manifest["kind"] == "Pod":
                name = manifest["metadata"]["name"]
                self.kubectl(context, "-n", namespace, "wait", f"pod/{name}", "--for=condition=Ready", "--timeout=60s")

    def delete_pods(self, context: str, namespace: str, *names: str) -> None:
        """Delete pods of a StatefulSet, and wait until the old pods are gone.

        ``kubectl delete`` can wait forever, because it can mistake the new pod for the old pod with the same name.
        """

        def read_uids() -> set[str]:
            options = ("--ignore-not-found", "-o", "jsonpath={..metadata.uid}")
            return set(self.kubectl(context, "-n", namespace, "get", "pod", *names, *options).split())

        old = read_uids()
        self.kubectl(context, "-n", namespace, "delete", "pod", *names, "--wait=false")
        wait_until(lambda: old.isdisjoint(read_uids()), LONGEST_S, f"the deletion of {', '.join(names)}", poll_s=1)

    @contextmanager
    def switched(self, *options: str, names: Sequence[str] = ()) -> Iterator[None]:
        """Change clusters (default: both) with options of ``lab up``, and restore their settings afterwards.

        Example: ``with lab.switched("--no-firewall", "--load-balancer-delay", "10s"):``
        """
        nodes = cluster_registry.choose(names or self.names)
        before = {n: traffic_settings.read(traffic_settings.desired_file(n)) for n in nodes}
        try:
            self.meshkit("lab", "up", *(n.name for n in nodes), *options)
            yield
        finally:
            for n, old in before.items():
                lab_cluster.configure(n, traffic_settings.SettingsChange.create_reset(old))

    def _run(self, command: list[str], *, check: bool, text: str | None = None) -> subprocess.CompletedProcess[str]:
        done = subprocess.run(
            command,
            env=self.environment,
            input=text,
            capture_output=True,
            text=True,
            check=False,
            encoding="utf-8",
            timeout=LONGEST_S,
        )
        return _check(done, check=check)


@contextmanager
def open_lab(given: Sequence[str] | None, names: tuple[str, ...], *options: str) -> Iterator[Lab]:
    """Yield the clusters that a benchmark's user has given, or else new ones with these options of ``lab up``."""
    if given:
        if not {"KUBECONFIG", "MESHKIT_STATE_DIR"} <= os.environ.keys():
            raise UsageError("--clusters needs the variables KUBECONFIG and MESHKIT_STATE_DIR")
        yield Lab(tuple(given), Path(os.environ["KUBECONFIG"]), Path(os.environ["MESHKIT_STATE_DIR"]))
        return
    with tempfile.TemporaryDirectory(prefix="meshkit-bench-") as folder:
        lab = Lab(names, Path(folder, "kubeconfig"), Path(folder, "state"))
        sys.stderr.write(f"starting {' and '.join(names)} with KUBECONFIG={lab.kubeconfig}\n")
        for name in names:  # of a killed run
            lab.meshkit("lab", "down", name, check=False)
        try:
            lab.meshkit("lab", "up", *names, *STRICT, *options)
            yield lab
        finally:
            lab.meshkit("lab", "down", *names, check=False)


def _check(done: subprocess.CompletedProcess[str], *, check: bool) -> subprocess.CompletedProcess[str]:
    shown = f"$ {' '.join(done.args)}\nexit code {done.returncode}\n{done.stdout[-4000:]}{done.stderr[-4000:]}"
    assert not check or done.returncode == 0, shown
    return done


def pod(name: str, script: str, **more: Any) -> dict[str, Any]:
    """Return a pod that runs a shell script.

    ``container`` contains more fields for the container. All other keyword arguments are fields of the pod's spec.
    """
    container = {"name": "main", "image": CONSUL_IMAGE, "command": ["/bin/sh", "-c", script]}
    container |= more.pop("container", {})
    spec = {"containers": [container], "terminationGracePeriodSeconds": 0, "enableServiceLinks": False} | more
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": name}}, "spec": spec}


def web() -> dict[str, Any]:
    """Return the pod ``web``, which serves the word hello over HTTP."""
    script = f"mkdir -p /tmp/www && echo hello > /tmp/www/index.html && exec httpd -f -vv -p {WEB_PORT} -h /tmp/www"
    probe = {"readinessProbe": {"httpGet": {"path": "/", "port": WEB_PORT}, "periodSeconds": 1}}
    return pod("web", script, container=probe)


def service(name: str, kind: str, port: int) -> dict[str, Any]:
    """Return a Service for the pod ``web``."""
    ports = [{"port": port, "targetPort": WEB_PORT}]
    spec = {"type": kind, "selector": {"app": "web"}, "ports": ports}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}
