"""Test a new secondary that reaches the primary late, as behind a slow load balancer."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import yaml
from federation.mesh import Mesh, wait_for
from lab_clusters import needs

from meshkit.mesh.consul.capabilities import LEADERSHIP_TRANSFER

pytestmark = [pytest.mark.lab, pytest.mark.slow]

FAILURE = "Failed to initialize Connect CA"
FAILURES = 7
"""After this number of failures, the leader pauses for 64 s."""


@needs(LEADERSHIP_TRANSFER)
def test_new_leader_requests_ca_at_once(unfederated: Mesh, tmp_path: Path) -> None:
    mesh, (primary, secondary) = unfederated, unfederated.names
    datacenters = {primary: {"context": primary}, secondary: {"context": secondary, "servers": 3}}
    path = tmp_path / "mesh.yaml"
    path.write_text(yaml.safe_dump({"federation": "mesh", "primary": primary, "datacenters": datacenters}))

    def read_log() -> str:
        return mesh.kubectl(secondary, "logs", "-l", "component=server", "-c", "consul", "--tail=-1", check=False)

    with ThreadPoolExecutor() as pool:
        try:
            mesh.meshkit("lab", "cut", primary, secondary)
            running = pool.submit(mesh.meshkit, "federate", "-f", str(path))
            wait_for(lambda: running.done() or read_log().count(FAILURE) >= FAILURES, "failed requests for the CA")
        finally:
            mesh.meshkit("lab", "heal", primary, secondary)
        running.result()

    assert "cluster leadership lost" in read_log()
