"""Test that a real Consul server merges the WAN members of a server that it has never contacted."""

from __future__ import annotations

import json
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from meshkit.clusters.backends import gossip, pod_channels
from meshkit.lab import toolchain
from meshkit.lab.lab_processes import wait_until
from meshkit.mesh.pki.secret_types import GossipKey

pytestmark = pytest.mark.lab  # for its Consul
TIMEOUT_S = 120


@contextmanager
def run_server(log: Path, key: str) -> Iterator[int]:
    """Run a server in a datacenter with the name of its log file, and yield its WAN port."""
    with ExitStack() as stack:
        ports = {
            name: stack.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[1]
            for name in ("server", "serf_lan", "serf_wan")
        }
    unused = dict.fromkeys(("http", "dns", "grpc", "grpc_tls"), -1)
    config = log.with_suffix(".json")
    config.write_text(json.dumps({"encrypt": key, "disable_update_check": True, "ports": ports | unused}))
    options = ["-dev", "-node=server", f"-datacenter={log.name}", f"-config-file={config}"]
    command = ["setpriv", "--pdeathsig=KILL", str(toolchain.tool("consul")), "agent", *options]
    with log.open("w") as file, subprocess.Popen(command, stdout=file) as server:
        try:
            wait_until(lambda: "Consul agent running" in log.read_text(), TIMEOUT_S, "the server")
            yield ports["serf_wan"]
        finally:
            server.kill()


def test_server_learns_members_from_list(tmp_path: Path) -> None:
    key, log = GossipKey.create().reveal(), tmp_path / "eks"
    members = gossip.create_empty_list(key)
    with run_server(tmp_path / "aks", key) as first, run_server(log, key) as second:
        for port in (first, second):
            assert "server.aks" not in log.read_text()
            with socket.create_connection(("127.0.0.1", port)) as connection:
                members = pod_channels.send_to(connection, members, TIMEOUT_S, until_closed=True).data
        wait_until(lambda: "EventMemberJoin: server.aks" in log.read_text(), TIMEOUT_S, "the new member")
