"""Build Flux's source and Helm controllers, and run them for a lab cluster, together with a git server.

All three listen on loopback in the node's network namespace, which has routes only to the lab.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from federation.mesh import wait_for
from lab_clusters import GO_RUNTIME, Lab

from meshkit.lab import cluster_registry, lab_network, lab_processes, toolchain
from meshkit.mesh.federation.gitops_files import FLUX_NAMESPACE

MODULE = toolchain.Module(
    "flux",
    {name: f"github.com/fluxcd/{name}" for name in ("source-controller", "helm-controller")},
    600,
    flags=(*toolchain.FLAGS, "-gcflags=all=-dwarf=false -N -l"),  # optimizing takes longer than the tests
    go_toolchain="go1.27.3",
)
GIT_PORT = 18080
STORAGE_PORT = 18081
SOURCE_HEALTH_PORT = 18082
HELM_HEALTH_PORT = 18083


@contextmanager
def run(lab: Lab, name: str, repositories: Path, folder: Path) -> Iterator[None]:
    """Run Flux for a cluster, and remove it afterwards. The new ``folder`` gets the programs' files and logs."""
    toolchain.build(MODULE, MODULE.packages)
    sources = (toolchain.download_sources(MODULE, each) for each in MODULE.packages.values())
    crds = [f"--filename={each}/config/crd/bases" for each in sources]
    (folder / "storage").mkdir(parents=True)
    (folder / "kubeconfig").touch(mode=0o600)
    (folder / "kubeconfig").write_text(lab.kubectl(name, "config", "view", "--minify", "--flatten"))
    storage = f"127.0.0.1:{STORAGE_PORT}"
    programs: dict[int, list[str | Path]] = {
        GIT_PORT: [sys.executable, Path(__file__).with_name("git_server.py"), repositories, str(GIT_PORT)],
        STORAGE_PORT: [
            *_create_command("source-controller", SOURCE_HEALTH_PORT),
            f"--storage-path={folder}/storage",
            f"--storage-addr={storage}",
            f"--storage-adv-addr={storage}",
        ],
        HELM_HEALTH_PORT: [*_create_command("helm-controller", HELM_HEALTH_PORT), "--requeue-dependency=2s"],
    }
    with ExitStack() as stack:
        lab.kubectl(name, "create", "namespace", FLUX_NAMESPACE)
        stack.callback(lab.kubectl, name, "delete", "namespace", FLUX_NAMESPACE)
        lab.kubectl(name, "create", *crds)
        stack.callback(lab.kubectl, name, "delete", *crds)
        lab.kubectl(name, "wait", "--for=condition=Established", *crds)
        for port, argv in programs.items():
            stack.enter_context(_serve(name, port, argv, folder))
        stack.callback(delete_objects, lab, name)
        yield


def delete_objects(lab: Lab, name: str) -> None:
    """Delete all releases and sources. Only running controllers remove their finalizers."""
    lab.kubectl(name, "-n", FLUX_NAMESPACE, "delete", "helmreleases,gitrepositories,helmcharts", "--all")


def _create_command(controller: str, health_port: int) -> list[str | Path]:
    health = f"--health-addr=127.0.0.1:{health_port}"
    return [MODULE.folder / controller, health, "--metrics-addr=0", "--log-encoding=console"]


@contextmanager
def _serve(name: str, port: int, argv: Sequence[str | Path], folder: Path) -> Iterator[None]:
    """Run a program, and wait until it listens. It ends with the context, or when the test is killed."""
    inside = lab_network.enter(cluster_registry.find(name))
    log = folder / f"{Path(argv[0]).name}.log"
    variables = {"PATH": os.defpath, "HOME": str(folder), "TMPDIR": str(folder), "KUBECONFIG": f"{folder}/kubeconfig"}
    with (
        log.open("wb") as output,
        subprocess.Popen(
            [*inside, "setpriv", "--pdeathsig=KILL", *argv],
            env=GO_RUNTIME | variables,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
        ) as process,
    ):

        def is_listening() -> bool:
            assert process.poll() is None, log.read_text()
            return bool(lab_processes.run(*inside, "ss", "-Hltn", f"src 127.0.0.1:{port}"))

        try:
            wait_for(is_listening, f"the start of {argv[0]}")
            yield
        finally:
            process.kill()
