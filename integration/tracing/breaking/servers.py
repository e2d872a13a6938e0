"""Stop Consul servers, or give one datacenter another CA or gossip key."""

from __future__ import annotations

import base64
import json
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime

from tracing.breaking.access import delete_token
from tracing.breaking.breakage import breakage
from tracing.processes import frozen
from tracing.world import World

from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.authority import Authority


@breakage("gossip_key_differs", "control plane", "degraded")
def another_gossip_key(world: World) -> Iterator[None]:
    """Change the gossip key in the Secret. The running server still uses the old key."""
    with _secret(world, "meshkit-gossip", key=base64.b64encode(bytes(range(32)))):
        yield


@breakage("servers_unreachable", "control plane", "any")
def server_down(world: World) -> Iterator[None]:
    world.scale_servers(world.destination.datacenter, 0)
    yield
    world.scale_servers(world.destination.datacenter, 1)
    world.whole()


@breakage("servers_unreachable", "control plane", "any")
def server_hangs(world: World) -> Iterator[None]:
    with frozen(world.server(world.destination.datacenter)):
        yield
    world.whole()


@breakage("servers_unreachable", "control plane", "any")
def server_of_the_source_hangs(world: World) -> Iterator[None]:
    with frozen(world.server(world.source.datacenter)):
        yield
    world.whole()


@breakage("token_lost", "control plane", "any")
def gateway_token_lost(world: World) -> Iterator[None]:
    """Delete the gateways' token. The repair restarts the servers, or the gateways would keep their endpoints."""
    delete_token(world, "mesh-gateway")
    yield
    world.lab.meshkit("federate", *world.lab.names)
    world.whole()
    with world.replaced(world.destination.address, port=1):
        assert not world.answers()


@breakage("server_ca_differs", "control plane", "any")
def another_ca_in_one_datacenter(world: World) -> Iterator[None]:
    """Give a datacenter's servers a certificate from a CA that no other datacenter trusts."""
    dc = world.destination.datacenter
    authority, certificate = _another(dc)
    with (
        _secret(world, "meshkit-ca", **{"tls.crt": authority}),
        _secret(world, "meshkit-server-cert", **certificate),
    ):
        world.scale_servers(dc, 0)
        world.scale_servers(dc, 1)
        yield
        world.scale_servers(dc, 0)
    world.scale_servers(dc, 1)
    world.renew_servers()


def _another(datacenter: str) -> tuple[bytes, dict[str, bytes]]:
    """Create a CA and a server certificate."""
    now, profile = datetime.now(UTC), certs.load_profile("server")
    authority = Authority.create(certs.load_profile("ca"), "another", now)
    sans = profile.sans(datacenter=datacenter, namespace="consul")
    certificate, key = authority.issue(profile, sans, f"server.{datacenter}.consul", now)
    pair = {"tls.crt": certificate.encode(), "tls.key": key.reveal().encode()}
    return authority.certificate_pem.encode(), pair


@contextmanager
def _secret(world: World, name: str, **content: bytes) -> Iterator[None]:
    """Change a Secret in the destination's cluster."""
    dc = world.destination.datacenter
    before = world.lab.get(dc, "-n", "consul", "secret", name)["data"]
    _write(world, dc, name, {key: base64.b64encode(value).decode() for key, value in content.items()})
    try:
        yield
    finally:
        _write(world, dc, name, before)


def _write(world: World, datacenter: str, name: str, data: Manifest) -> None:
    world.kubectl(datacenter, "patch", "secret", name, "--type=merge", "-p", json.dumps({"data": data}))
