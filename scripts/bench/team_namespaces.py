"""Give a federation namespaces of teams, each with two exposures and two scheduled probes, as users' files would."""

from __future__ import annotations

import json
from dataclasses import dataclass
from pathlib import Path

from bench import plain_app
from bench.plain_app import PORT, SERVER
from bench.traffic import MESHKIT, meshkit
from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import Manifest, create_namespace
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.lab.lab_processes import run, wait_until

MESH_FILE = Path("mesh.yaml")
PROBES_FILE = Path("probes.yaml")
TIMEOUT_S = 300


@dataclass(frozen=True)
class Teams:
    """Callers ``here``. The exposure ``api-N`` has servers ``there``, and ``db-N`` in both datacenters."""

    here: str
    there: str

    def install(self, count: int) -> None:
        """Write both files into the working directory, apply them, and wait until the federation is healthy."""
        for name in (self.here, self.there):
            kube = KubeClient(name)
            for namespace in (f"team-{number}" for number in range(count)):
                kube.apply(create_namespace(namespace))
                kube.apply(plain_app.create_service(namespace, SERVER))
                kube.apply(plain_app.create_deployment(namespace, plain_app.create_server(name)))
        datacenters = {name: {"context": name} for name in (self.here, self.there)}
        exposures = [each for number in range(count) for each in self._list_exposures(number)]
        proxies = {f"{name}/team-{number}": plain_app.SMALL_PROXIES for name in datacenters for number in range(count)}
        MESH_FILE.write_text(json.dumps({"datacenters": datacenters, "expose": exposures, "proxies": proxies}))
        probes = [each for number in range(count) for each in self._list_probes(number)]
        PROBES_FILE.write_text(json.dumps({"probes": probes}))
        meshkit("federate", "-f", str(MESH_FILE), "--yes")
        meshkit("probe", "schedule", "-f", str(PROBES_FILE), "--yes")
        wait_until(_is_healthy, TIMEOUT_S, "a healthy federation", poll_s=2)

    def _list_exposures(self, number: int) -> list[Manifest]:
        local, remote = (f"{name}/team-{number}/{SERVER}" for name in (self.here, self.there))
        return [
            {"services": [remote], "to": [self.here], "as": f"api-{number}"},
            {"services": [local, remote], "to": [self.here], "as": f"db-{number}", "protocols": ["tcp"]},
        ]

    def _list_probes(self, number: int) -> list[Manifest]:
        host = f"{SERVER}.team-{number}.svc"
        return [
            {"name": f"http-{number}", "http": {"url": f"http://{host}:{PORT}/"}},
            {"name": f"tcp-{number}", "tcp": {"host": host, "port": PORT}},
        ]


def _is_healthy() -> bool:
    try:
        run(MESHKIT, "status")
        run(MESHKIT, "probe", "results")
    except MeshkitError:
        return False
    return True
