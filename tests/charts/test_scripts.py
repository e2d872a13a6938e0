"""Test the charts' start scripts, with temporary folders instead of mounted ones."""

from __future__ import annotations

import json
import os
import stat
import subprocess
from pathlib import Path

from charts.rendering import CHARTS

FAKE_CONSUL = """#!/bin/sh
[ "$1" != validate ] || exit "$VALIDATE_CODE"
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


def test_server_does_not_limit_xds_streams(tmp_path: Path) -> None:
    assert _generate_xds_config(tmp_path, has_key=True) == {"performance": {"enable_xds_load_balancing": False}}


def test_server_limits_xds_streams_in_old_consul_versions(tmp_path: Path) -> None:
    # These versions fail to start if their configuration contains enable_xds_load_balancing.
    assert _generate_xds_config(tmp_path, has_key=False) == {}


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


def _generate_xds_config(folder: Path, *, has_key: bool) -> object:
    """Run the start script with a fake consul that accepts or rejects the key for xDS. Return the parsed xds.json."""
    secrets, arguments = _start_server(folder, {"gossip": "a2V5"}, validate_code=0 if has_key else 1)
    written = secrets.with_name("xds.json")
    assert f"-config-file={written}" in arguments
    return json.loads(written.read_text())


def _start_server(folder: Path, secrets: dict[str, str], validate_code: int = 0) -> tuple[Path, str]:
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
    environment = {"PATH": f"{consul.parent}:{os.environ['PATH']}", "ARGUMENTS": str(arguments)}
    environment["VALIDATE_CODE"] = str(validate_code)
    subprocess.run(["sh", str(script), "-node=consul-server-0"], env=environment, check=True)
    return folder / "config" / "secrets.json", arguments.read_text()
