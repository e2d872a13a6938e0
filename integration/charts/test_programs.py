"""Test that Consul and Envoy accept the configuration that the charts create."""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import local_envoy
import pytest
from ports import reserve_port

from charts.rendering import find, meshkit_values, render, with_value
from meshkit.lab import toolchain
from meshkit.lab.lab_processes import wait_until
from meshkit.mesh.federation.charts.official.official_values import create_shutdown_delay


@pytest.mark.lab  # for its Consul
@pytest.mark.parametrize("servers", [1, 3, 5])
@pytest.mark.parametrize("place", [0, 1], ids=["primary", "secondary"])
def test_consul_accepts_server_configuration(servers: int, place: int, tmp_path: Path) -> None:
    # In a cluster, Consul uses the pod's address. Here, the test sets an address.
    values = with_value(
        meshkit_values("consul", place, servers=servers), "server.extraConfig", '{"advertise_addr": "127.0.0.1"}'
    )
    config = tmp_path / "server.json"
    config.write_text(find(render("consul", values), "ConfigMap", "consul-server-config")["data"]["server.json"])

    done = subprocess.run(
        [str(toolchain.tool("consul")), "validate", str(config)], capture_output=True, text=True, check=False
    )

    assert done.returncode == 0, done.stderr


def test_gateway_pod_stays_until_old_connections_are_reset() -> None:
    pod = find(render("consul", meshkit_values("consul")), "Deployment", "consul-mesh-gateway")["spec"]["template"]
    *shell, script = next(each for each in pod["spec"]["containers"] if each["name"] == "shutdown-delay")["command"]
    with socket.create_server(("127.0.0.1", 0)) as envoy:
        script = script.replace(f"{8443:X}", f"{envoy.getsockname()[1]:04X}")
        peer = socket.create_connection(envoy.getsockname())
        envoy.accept()[0].close()
    with peer, subprocess.Popen([*shell, script], start_new_session=True) as delay:
        try:
            children = Path(f"/proc/{delay.pid}/task/{delay.pid}/children")
            wait_until(lambda: bool(children.read_text()), 60, "the handler for SIGTERM")
            delay.terminate()
            with pytest.raises(subprocess.TimeoutExpired):
                delay.wait(2)
            peer.sendall(b"gossip")
            assert delay.wait(30) == 0
        finally:
            os.killpg(delay.pid, signal.SIGKILL)


def test_servers_of_both_charts_have_same_shutdown_delay() -> None:
    pod = find(render("consul", meshkit_values("consul")), "StatefulSet", "consul-server")["spec"]["template"]
    assert create_shutdown_delay("", user=None)["command"] in [each["command"] for each in pod["spec"]["containers"]]


def test_echo_returns_service_name_over_http(echo: int) -> None:
    with urllib.request.urlopen(f"http://127.0.0.1:{echo}/any/path") as answer:
        assert json.load(answer) == {"service": "mesh-probe-aks", "datacenter": "aks"}


@pytest.mark.parametrize(
    "sent", [b"hello\n", b"\x00\x01\x02", b"G", b"\x16\x03\x01\x00"], ids=["text", "bytes", "one letter", "TLS"]
)
def test_echo_returns_other_data_unchanged(echo: int, sent: bytes) -> None:
    with socket.create_connection(("127.0.0.1", echo), timeout=10) as connection:
        connection.sendall(sent)
        assert connection.recv(100) == sent


@pytest.fixture(scope="module")
def echo(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    """Run Envoy with the configuration of the mesh probe's echo server and return its port."""
    config = json.loads(
        find(render("mesh-probe", meshkit_values("mesh-probe")), "ConfigMap", "mesh-probe")["data"]["echo.json"]
    )
    port = reserve_port()
    config["static_resources"]["listeners"][0]["address"]["socket_address"]["port_value"] = port
    with local_envoy.run(tmp_path_factory.mktemp("echo"), config):
        yield port
