"""Test meshkit's Consul client with the official Consul image in a container.

The tests need a running Docker daemon but no cluster. The container runs one server with TLS, ACLs and a mesh gateway
in its catalog.
"""

from __future__ import annotations

import gc
import json
import os
import uuid
import warnings
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest

from contracts.consul import ConsulContract
from meshkit.base.errors import MeshkitError
from meshkit.clusters.backends.base.consul import Consul
from meshkit.clusters.backends.consul import ConsulClient
from meshkit.lab.waiting import wait_until
from meshkit.mesh.pki import profiles
from meshkit.mesh.pki.authority import Authority

IMAGE = "hashicorp/consul:1.22.7"
DATACENTER = "aks"
HTTPS_PORT = 8501
READY_S = 60.0
REQUIRE_DOCKER = "MESHKIT_TEST_REQUIRE_DOCKER"
"""If this variable is set, a missing Docker daemon fails the tests."""


def find_obstacle() -> str:
    """Return why no container can be started, or an empty string."""
    import docker  # noqa: PLC0415 - only this test needs it
    from docker.errors import DockerException  # noqa: PLC0415 - as above

    reason = ""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", ResourceWarning)  # the client leaves its socket open without a daemon
        try:
            docker.from_env().close()
        except DockerException as error:
            reason = f"can't reach a Docker daemon: {error}"
        gc.collect()
    return reason


def configuration(token: str) -> dict[str, object]:
    """Return the configuration of a single server, which is similar to the configuration in the chart."""
    certificates = {name: f"/consul/config/{file}" for name, file in FILES.items()}
    return {
        "datacenter": DATACENTER,
        "node_name": "consul-server-0",
        "server": True,
        "bootstrap_expect": 1,
        "client_addr": "0.0.0.0",  # noqa: S104 - inside the container
        "ports": {"http": -1, "https": HTTPS_PORT, "grpc_tls": 8503},
        "tls": {"defaults": certificates | {"verify_outgoing": True}, "internal_rpc": {"verify_server_hostname": True}},
        "connect": {"enabled": True, "enable_mesh_gateway_wan_federation": True},
        "acl": {
            "enabled": True,
            "default_policy": "deny",
            "tokens": {"initial_management": token, "agent": token, "replication": token},
        },
        "services": [GATEWAY | {"token": token}],
    }


FILES = {"ca_file": "ca.pem", "cert_file": "server.pem", "key_file": "key.pem"}
WAN = {"lan": {"address": "10.0.0.1", "port": 443}, "wan": {"address": "198.51.100.1", "port": 443}}
GATEWAY = {
    "kind": "mesh-gateway",
    "name": "mesh-gateway",
    "port": 443,
    "tagged_addresses": WAN,
    "meta": {"consul-wan-federation": "1"},
}


def write(folder: Path, token: str) -> None:
    """Write the server's configuration and certificates to a folder.

    The certificates are created as in a federation.
    """
    now = datetime.now(UTC)
    authority = Authority.create(profiles.load("ca"), "containers", now)
    profile = profiles.load("server")
    sans = profile.sans(datacenter=DATACENTER, namespace="consul")
    certificate, key = authority.issue(profile, sans, f"server.{DATACENTER}.consul", now)
    folder.chmod(0o755)  # the image has another user
    for name, text in (
        ("ca.pem", authority.certificate_pem),
        ("server.pem", certificate),
        ("key.pem", key.reveal()),
        ("server.json", json.dumps(configuration(token))),
    ):
        (folder / name).write_text(text)


@pytest.fixture(scope="module")
def consul(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Consul]:
    """Start a server in a container and return a client for it. Without Docker, skip or fail the tests."""
    reason = find_obstacle()
    if reason:
        (pytest.fail if os.environ.get(REQUIRE_DOCKER) else pytest.skip)(reason)
    from testcontainers.core.container import DockerContainer  # noqa: PLC0415 - needs a daemon when imported

    folder, token = tmp_path_factory.mktemp("consul"), str(uuid.uuid4())
    write(folder, token)
    container = DockerContainer(IMAGE).with_exposed_ports(HTTPS_PORT).with_command("agent")
    with container.with_volume_mapping(str(folder), "/consul/config", "ro") as running:
        port = int(running.get_exposed_port(HTTPS_PORT))
        client = ConsulClient(DATACENTER, port, token, str(folder / "ca.pem"))
        wait_until(lambda: _is_ready(client), READY_S, "Consul in its container")
        yield client
        client.close()


class TestConsulInAContainer(ConsulContract):
    """Contract tests of the Consul client with the official image."""

    @pytest.fixture
    def primary(self) -> str:
        return DATACENTER


def _is_ready(consul: Consul) -> bool:
    """Return whether the server has a leader, a healthy node and a gateway."""
    try:
        return bool(consul.leader() and consul.health("consul", DATACENTER) and consul.gateways().get(DATACENTER))
    except MeshkitError:
        return False
