"""Send requests through the mesh while a benchmark changes or breaks the federation."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from bench.outages import Request
from meshkit.base.errors import MeshkitError
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.cli.shared_options import ExistingFederation
from meshkit.lab import lab, toolchain

MESHKIT = str(Path(sys.executable).with_name("meshkit"))
CLIENT = Path(__file__).with_name("client.py")
STOP_S = 30.0


@dataclass(frozen=True)
class Pod:
    """The pod of a Deployment, whose container has Python."""

    dc: Datacenter
    namespace: str
    deployment: str
    container: str = "backend"

    def create_command(self, program: Path, *arguments: object, stdin: bool = False) -> list[str]:
        """Return the command that runs a Python program in the pod."""
        kubectl = (str(toolchain.tool("kubectl")), "--context", self.dc.context, "-n", self.namespace)
        python = ("python3", "-c", program.read_text(encoding="utf-8"), *map(str, arguments))
        return [*kubectl, "exec", f"--stdin={stdin}", f"deploy/{self.deployment}", "-c", self.container, "--", *python]


@contextmanager
def send(pod: Pod, rate: int, ports: Sequence[int], results: list[Request]) -> Iterator[None]:
    """Send requests from a pod to its local ports until the context exits, and collect the results."""
    argv = pod.create_command(CLIENT, rate, *ports, stdin=True)
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:

        def read() -> None:
            for line in process.stdout or ():
                port, began, datacenter = line.rstrip("\n").split(" ")
                results.append(Request(float(began), datacenter, int(port)))

        reader = threading.Thread(target=read)
        reader.start()
        try:
            yield
        finally:
            if process.stdin:
                process.stdin.close()
            reader.join(STOP_S)
            process.terminate()
            reader.join()


@contextmanager
def clusters(
    given: Sequence[str] | None, names: Sequence[str], delay: str, node_count: int = 1
) -> Iterator[Sequence[str]]:
    """Yield the given clusters, or start lab clusters and remove them when the context exits.

    The new clusters have their own kubeconfig and state directory.
    """
    if given:
        yield given
        return
    with tempfile.TemporaryDirectory(prefix="meshkit-bench-") as folder:
        os.environ |= {"MESHKIT_STATE_DIR": f"{folder}/state", "KUBECONFIG": f"{folder}/kubeconfig"}
        try:
            meshkit("lab", "up", *names, "--delay", delay, "--nodes", str(node_count))
            yield names
        finally:
            for cluster in lab.status():
                if cluster.name in names:
                    lab.down([cluster.name])  # without names, it would remove all clusters


@contextmanager
def open_federation(
    name: str, given: Sequence[str] | None, names: Sequence[str], delay: str, node_count: int = 1
) -> Iterator[Federation]:
    """Yield the federation with a name, or else federate the result of ``clusters``."""
    if name:
        yield ExistingFederation(name).find()[0]
        return
    with clusters(given, names, delay, node_count) as contexts:
        meshkit("federate", *contexts)
        yield ExistingFederation().find()[0]


def meshkit(*arguments: str) -> str:
    """Run meshkit and return its output."""
    done = subprocess.run([MESHKIT, *arguments], stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode:
        raise MeshkitError(f"meshkit {' '.join(arguments)} failed", detail=done.stdout)
    return done.stdout
