"""Test meshkit's Consul client with a server that testcontainers starts.

The tests use Podman and the lab's image. With MESHKIT_TEST_REQUIRE_DOCKER, they use Docker and the published image.
The container runs one server with TLS, ACLs and a mesh gateway in its catalog.
"""

from __future__ import annotations

import json
import os
import socket
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, closing
from datetime import UTC, datetime
from pathlib import Path

import pytest
from containers.podman import start_podman
from testcontainers.core.config import testcontainers_config
from testcontainers.core.container import DockerContainer

from contracts.consul import ConsulContract
from meshkit.base.errors import MeshkitError
from meshkit.base.events import ignore
from meshkit.clusters.backends.client_protocols import Consul
from meshkit.clusters.backends.consul_client import ConsulClient
from meshkit.lab import lab_images, toolchain
from meshkit.lab.lab_processes import wait_until
from meshkit.mesh.consul import versions
from meshkit.mesh.consul.capabilities import LEADERSHIP_TRANSFER
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.authority import Authority
from meshkit.mesh.pki.secret_types import GossipKey

pytestmark = pytest.mark.lab

USES_DOCKER = bool(os.environ.get("MESHKIT_TEST_REQUIRE_DOCKER"))
CONSUL_VERSION = versions.DEFAULTS.consul if USES_DOCKER else toolchain.get_consul_version()
IMAGE = f"docker.io/hashicorp/consul:{CONSUL_VERSION}"
DATACENTER = "aks"
LOOPBACK = "127.0.0.1"
LISTENERS = ("https", "grpc_tls", "server", "serf_lan", "serf_wan")
READY_S = 120.0


def choose_ports() -> dict[str, int]:
    """Return a different free port for each listener, because Podman's container shares the machine's network."""
    with ExitStack() as stack:
        return {name: stack.enter_context(socket.create_server((LOOPBACK, 0))).getsockname()[1] for name in LISTENERS}


def configuration(token: str, ports: dict[str, int]) -> dict[str, object]:
    """Return the configuration of a single server, which is similar to the configuration in the chart."""
    certificates = {name: f"/consul/config/{file}" for name, file in FILES.items()}
    return {
        "datacenter": DATACENTER,
        "node_name": "consul-server-0",
        "server": True,
        "bootstrap_expect": 1,
        "data_dir": "/consul/data",
        "disable_update_check": True,
        "encrypt": GossipKey.create().reveal(),
        "bind_addr": LOOPBACK,
        "client_addr": "0.0.0.0" if USES_DOCKER else LOOPBACK,  # noqa: S104 - in the container's own network
        "ports": {"http": -1, "dns": -1} | ports,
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
WAN = {"lan": {"address": "127.0.0.2", "port": 443}, "wan": {"address": "127.0.0.3", "port": 443}}
GATEWAY = {
    "kind": "mesh-gateway",
    "name": "mesh-gateway",
    "port": 443,
    "tagged_addresses": WAN,
    "meta": {"consul-wan-federation": "1"},
}


def write(folder: Path, token: str, ports: dict[str, int]) -> None:
    """Write the server's configuration and certificates to a folder.

    The certificates are created as in a federation.
    """
    now = datetime.now(UTC)
    authority = Authority.create(certs.load_profile("ca"), "containers", now)
    profile = certs.load_profile("server")
    sans = profile.sans(datacenter=DATACENTER, namespace="consul")
    certificate, key = authority.issue(profile, sans, f"server.{DATACENTER}.consul", now)
    folder.chmod(0o755)  # the image has another user
    for name, text in (
        ("ca.pem", authority.certificate_pem),
        ("server.pem", certificate),
        ("key.pem", key.reveal()),
        ("server.json", json.dumps(configuration(token, ports))),
    ):
        (folder / name).write_text(text)
        (folder / name).chmod(0o644)


@pytest.fixture(scope="module", autouse=True)
def engine(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Point testcontainers to a Podman that has the lab's image, unless the tests use Docker."""
    if USES_DOCKER:
        yield
        return
    with start_podman(tmp_path_factory.mktemp("podman")) as podman, pytest.MonkeyPatch.context() as patch:
        (image,) = (each for each in lab_images.catalog() if each.name == IMAGE)
        podman.run("load", "--input", lab_images._build(image, ignore))
        patch.setenv("DOCKER_HOST", podman.url)
        patch.setattr(testcontainers_config, "tc_properties", {})  # the user's file could name another daemon
        # Ryuk removes the containers of killed tests, but its image needs a registry. This Podman does that itself.
        patch.setattr(testcontainers_config, "ryuk_disabled", True)
        yield


@pytest.fixture(scope="module")
def consul(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Consul]:
    """Start a server in a container and return a client for it."""
    folder = tmp_path_factory.mktemp("consul")
    token = str(uuid.uuid4())
    ports = choose_ports()
    write(folder, token, ports)
    # Both images have this program, but their entrypoints differ.
    container = DockerContainer(IMAGE, entrypoint="/bin/consul", network_mode="bridge" if USES_DOCKER else "host")
    container.with_command("agent -config-dir /consul/config").with_volume_mapping(folder, "/consul/config", "ro")
    if USES_DOCKER:
        container.ports[str(ports["https"])] = (LOOPBACK, ports["https"])  # with_bind_ports() takes no address
    with container, closing(ConsulClient(DATACENTER, ports["https"], token, str(folder / "ca.pem"))) as client:
        try:
            wait_until(lambda: _is_ready(client), READY_S, "Consul in its container")
        except MeshkitError as error:
            error.add_note(b"".join(container.get_logs()).decode())
            raise
        yield client


class TestConsulInAContainer(ConsulContract):
    """Contract tests of the Consul client with a server in a container."""

    VERSION = CONSUL_VERSION

    @pytest.fixture
    def primary(self) -> str:
        return DATACENTER

    def test_only_server_keeps_leadership(self, consul: Consul) -> None:
        if LEADERSHIP_TRANSFER.is_missing_in(CONSUL_VERSION):
            with pytest.raises(MeshkitError, match="not a recognized HTTP API endpoint"):
                consul.transfer_leadership()
        else:
            super().test_only_server_keeps_leadership(consul)


def _is_ready(consul: Consul) -> bool:
    """Return whether the server has a leader, a healthy node and a gateway."""
    try:
        return bool(consul.leader() and consul.health("consul", DATACENTER) and consul.gateways().get(DATACENTER))
    except MeshkitError:
        return False
