"""Test the charts' start scripts, with temporary folders instead of mounted ones."""

from __future__ import annotations

import json
import os
import stat
import subprocess
from pathlib import Path

import pytest

from charts.rendering import CHARTS

FAKE_CONSUL = """#!/bin/sh
[ "$1" != version ] || exec printf 'Consul v%s\\nRevision 1.20.0\\n' "$VERSION"
printf '%s\\n' "$@" > "$ARGUMENTS"
env >> "$ARGUMENTS"
"""


def test_server_reads_secrets_from_private_file(tmp_path: Path) -> None:
    """The script writes all mounted secrets to one JSON file. It omits tokens that are not mounted."""
    secrets = {"gossip": "a2V5", "agent": "agent-token", "initial_management": "management-token"}

    written, arguments = _start_server(tmp_path, secrets)

    assert json.loads(written.read_text()) == {
        "encrypt": "a2V5",
        "acl": {"tokens": {"initial_management": "management-token", "agent": "agent-token"}},
    }
    assert stat.S_IMODE(written.stat().st_mode) == 0o600
    assert f"-config-file={written}" in arguments


def test_server_has_no_secrets_in_arguments_and_environment(tmp_path: Path) -> None:
    # Other processes on the node can read the server's command line.
    _, arguments = _start_server(tmp_path, {"gossip": "a2V5", "agent": "agent-token", "dns": "dns-token"})

    assert "-node=consul-server-0" in arguments
    assert [secret for secret in ("a2V5", "agent-token", "dns-token") if secret in arguments] == []


@pytest.mark.parametrize("version", ["1.21.1", "1.21.10", "1.22.0-rc1", "1.22.7+ent", "2.0.0"])
def test_server_does_not_limit_xds_streams(tmp_path: Path, version: str) -> None:
    assert _read_xds_config(tmp_path, version) == {"performance": {"enable_xds_load_balancing": False}}


@pytest.mark.parametrize("version", ["1.17.3", "1.20.6", "1.21.0"])
def test_old_server_keeps_limit_of_xds_streams(tmp_path: Path, version: str) -> None:
    # These versions don't know the key, and wouldn't start with it.
    assert _read_xds_config(tmp_path, version) == {}


def test_gateway_without_service_stops_with_message(tmp_path: Path) -> None:
    # If a Service is missing when a pod starts, the kubelet doesn't replace its variable. The script then fails, so
    # that the kubelet starts it again with the value.
    environment = os.environ | {"LAN_ADDRESS": "$(CONSUL_MESH_GATEWAY_SERVICE_HOST)"}

    done = subprocess.run(
        ["sh", str(CHARTS / "consul" / "files" / "gateway.sh")],
        env=environment,
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )

    assert done.returncode == 1
    assert "the mesh gateway's Service did not exist when this pod started" in done.stdout


def _read_xds_config(folder: Path, version: str) -> object:
    """Start a server with this version of Consul, and return the content of its file xds.json."""
    secrets, arguments = _start_server(folder, {"gossip": "a2V5"}, version)
    written = secrets.with_name("xds.json")
    assert f"-config-file={written}" in arguments
    return json.loads(written.read_text())


def _start_server(folder: Path, secrets: dict[str, str], version: str = "1.22.7") -> tuple[Path, str]:
    """Run the start script with a fake consul. Return the path of the file with secrets, and consul's arguments."""
    for name, value in secrets.items():
        mounted = folder / "secrets" / name
        mounted.mkdir(parents=True)
        (mounted / "value").write_text(f"{value}\n")
    (folder / "config").mkdir()
    consul = folder / "bin" / "consul"
    consul.parent.mkdir()
    consul.write_text(FAKE_CONSUL)
    consul.chmod(0o755)
    text = (CHARTS / "consul" / "files" / "server.sh").read_text()
    script = folder / "server.sh"
    # Replace the longer path first, because it contains the shorter one.
    script.write_text(
        text.replace("/consul/secret-config", str(folder / "config"))
        .replace('"/secrets/', f'"{folder}/secrets/')
        .replace("cat /secrets/", f"cat {folder}/secrets/")
    )
    arguments = folder / "arguments"
    environment = {"PATH": f"{consul.parent}:{os.environ['PATH']}", "ARGUMENTS": str(arguments), "VERSION": version}
    subprocess.run(["sh", str(script), "-node=consul-server-0"], env=environment, check=True)
    return folder / "config" / "secrets.json", arguments.read_text()
