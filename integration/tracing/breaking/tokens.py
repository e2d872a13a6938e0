"""Take ACL rights from the tokens of sidecars, mesh gateways, DNS and replication."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from tracing import coredns, workload
from tracing.breaking import sidecars
from tracing.breaking.breakage import breakage
from tracing.workload import Workload
from tracing.world import World

from meshkit.mesh.consul import acl

POLICY = "trace-policy"
READ_NODES = 'node_prefix "" { policy = "read" }'
READ_SERVICES = 'service_prefix "" { policy = "read" }'


@contextmanager
def _token(world: World, placed: Workload, **body: Any) -> Iterator[None]:
    """Change the token of a sidecar until the context exits."""
    workload.write_token(world.context, placed, **body)
    world.refresh()
    yield
    workload.write_token(world.context, placed)
    world.refresh()


@contextmanager
def _policy(world: World, rules: str) -> Iterator[list[dict[str, str]]]:
    """Create a policy, and yield the list that links a token to it."""
    world.primary.write_policy(POLICY, rules, "")
    yield [{"Name": POLICY}]
    world.primary._request("delete", f"/v1/acl/policy/{world.primary.policies()[POLICY]['ID']}")


@contextmanager
def _own_policy(world: World, name: str, more: str) -> Iterator[None]:
    """Add rules to one of meshkit's policies until the context exits."""

    def write(rules: str) -> None:
        world.primary.write_policy(name, rules, "")
        for dc in world.lab.names:
            world.wait_for(lambda dc=dc: world.consul(dc).policy_rules({name}) == {name: rules}, "a replicated policy")
        world.refresh()

    write(acl.POLICIES[name] + more)
    try:
        yield
    finally:  # all later tests need this policy
        write(acl.POLICIES[name])


@breakage("token_lacks_right", "source sidecar", words=("service:read on backend", "service identity frontend"))
def identity_for_one_datacenter(world: World) -> Iterator[None]:
    identity = {"ServiceName": world.source.name, "Datacenters": [world.source.datacenter]}
    with _token(world, world.source, ServiceIdentities=[identity]):
        world.fails()
        yield


@breakage("token_lacks_right", "source sidecar", words=("node:read on backend-node",))
def source_token_reads_no_nodes(world: World) -> Iterator[None]:
    rules = f'service "{world.source.name}" {{ policy = "write" }}\n{READ_SERVICES}'
    with _policy(world, rules) as policies, _token(world, world.source, Policies=policies):
        world.fails()
        yield


@breakage("token_lacks_right", "source sidecar", words=("local token", "anonymous"))
def source_token_is_local(world: World) -> Iterator[None]:
    world.source = world.restart(world.source, Local=True, ServiceIdentities=[{"ServiceName": world.source.name}])
    yield
    world.source = world.restart(world.source)


@breakage("token_lacks_right", "destination sidecar", "any", words=("service:write on backend",))
def destination_token_only_reads(world: World) -> Iterator[None]:
    with _policy(world, f"{READ_SERVICES}\n{READ_NODES}") as policies:
        workload.write_token(world.context, world.destination, Policies=policies)
        world.refresh()
        yield
        world.destination = world.restart(world.destination)


@breakage("proxy_token_unknown", "destination sidecar", "degraded", words=("backend-sidecar-proxy",))
def destination_token_deleted(world: World) -> Iterator[None]:
    with sidecars.disconnect_destination(world):  # Consul 1.14 can keep an open stream for 5 minutes
        workload.delete_token(world.context, world.destination)
    world.wait_for(lambda: not world.streams(world.destination), "the end of its stream")
    yield
    world.destination = world.restart(world.destination)


@breakage("token_lacks_right", "destination gateway", words=("meshkit: mesh-gateway", "node:read on backend-node"))
def gateway_token_cannot_read_the_node(world: World) -> Iterator[None]:
    """Register the destination under the new policy, because with Consul 1.14 a gateway keeps its endpoints."""
    world.deregister()
    world.fails()
    with _own_policy(world, "meshkit-mesh-gateway", f'node "{world.destination.node}" {{ policy = "deny" }}'):
        world.register_all()
        world.wait_for(lambda: world.streams(world.destination), "its stream")
        world.fails()
        yield


@breakage("token_lacks_right", "lookup", by_name=True, words=("meshkit: dns", "node:read on backend-node"))
def dns_token_reads_no_nodes(world: World) -> Iterator[None]:
    dc = world.source.datacenter
    before = coredns.read_corefile(world, dc)
    server = world.pods(dc, "component=server")[0]["status"]["podIP"]
    coredns.write_corefile(
        world, dc, f"{before}\nconsul:53 {{\n    forward . {server}:8600 {{\n        force_tcp\n    }}\n}}\n"
    )
    with _own_policy(world, "meshkit-dns", 'node_prefix "" { policy = "deny" }'):
        yield
    coredns.write_corefile(world, dc, before)


@breakage("token_lacks_right", "lookup", words=("replication", "service:read on backend"))
def replication_token_cannot_read_the_service(world: World) -> Iterator[None]:
    """Hide the destination's entries from replication, so that the secondary datacenter deletes its copies."""
    there = world.destination.name
    with _own_policy(world, "meshkit-replication", f'service "{there}" {{ policy = "deny" }}'):
        _replicate_again(world)
        world.config("service-defaults", there, Protocol="grpc")
        world.fails()
        yield
        world.no_config("service-defaults", there)
    _replicate_again(world)


def _replicate_again(world: World) -> None:
    """End the secondary's blocking query for config entries, which keeps the rights that the token had at its start."""
    secondary = world.consul(world.context.federation.secondaries[0].name)

    def has_marker() -> bool:
        return any(entry["Name"] == "marker" for entry in secondary.config_entries("service-defaults"))

    world.config("service-defaults", "marker")
    world.wait_for(has_marker, "a replicated entry")
    world.no_config("service-defaults", "marker")
    world.wait_for(lambda: not has_marker(), "a replicated deletion")
