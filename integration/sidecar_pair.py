"""Run a client with a sidecar in one datacenter, whose server fails over from another datacenter to the client's."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from lab_clusters import LONGEST_S, Lab

CLIENT, SERVER, NAMESPACE, PORT = "pair-client", "pair-server", "sidecar-pair", 9001
SCRIPTS = Path(__file__).parent.parent / "scripts"


@contextmanager
def install(lab: Lab, here: str, there: str) -> Iterator[None]:
    """Install the services until the context exits. A separate process does that, with the lab's kubeconfig."""

    def run(*datacenters: str) -> None:
        environment = lab.environment | {"PYTHONPATH": str(SCRIPTS)}
        subprocess.run([sys.executable, __file__, *datacenters], env=environment, check=True, timeout=LONGEST_S)

    try:
        run(here, there)
        lab.meshkit("failover", SERVER, "--to", f"{there},{here}")
        yield
    finally:
        run()


def call(lab: Lab, context: str) -> str:
    """Return the datacenter that answers the client, or an empty string. Failover needs a few failed requests."""
    program = f"import urllib.request as r; print(r.urlopen('http://127.0.0.1:{PORT}', timeout=3).read().decode())"
    pod = ("-n", NAMESPACE, "exec", f"deploy/{CLIENT}", "-c", "backend")
    return lab.kubectl(context, *pod, "--", "python3", "-c", program, check=False).strip()


if __name__ == "__main__":
    from bench import sidecars

    from meshkit.cli.shared_options import ExistingFederation

    with ExistingFederation().open(timeout_s=300) as opened:
        if both := [opened.get_cluster(name) for name in sys.argv[1:]]:
            client = sidecars.Part(CLIENT, both[0], ((SERVER, both[1].name, PORT),))
            sidecars.install(opened, [client, *(sidecars.Part(SERVER, dc) for dc in both)], NAMESPACE)
        else:
            sidecars.remove(opened, NAMESPACE)
