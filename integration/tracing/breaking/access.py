"""Break a path with wrong intentions, deleted tokens or failed ACL replication."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from functools import partial

from tracing.breaking.breakage import breakage
from tracing.world import World


@breakage("intention_deny", "destination sidecar")
def intention_deny(world: World) -> Iterator[None]:
    world.lab.meshkit("deny", world.source.name, world.destination.name)
    world.fails()
    yield
    world.lab.meshkit("allow", world.source.name, world.destination.name)


@breakage("intention_deny_wildcard", "destination sidecar")
def intention_deny_wildcard(world: World) -> Iterator[None]:
    world.lab.meshkit("deny", "*", world.destination.name)
    world.lab.meshkit("intentions", "delete", world.source.name, world.destination.name)
    world.fails()
    yield
    world.lab.meshkit("allow", world.source.name, world.destination.name)
    world.lab.meshkit("intentions", "delete", "*", world.destination.name)


@breakage("intention_missing", "destination sidecar")
def intention_missing(world: World) -> Iterator[None]:
    world.lab.meshkit("intentions", "delete", world.source.name, world.destination.name)
    world.fails()
    yield
    world.lab.meshkit("allow", world.source.name, world.destination.name)


@breakage("intention_permissions", "destination sidecar", words=("its rules are: allow",))
def permissions_for_another_path(world: World) -> Iterator[None]:
    there, leave = world.destination.name, {"Action": "allow", "HTTP": {"PathExact": "/admin"}}
    world.config("service-defaults", there, Protocol="http")
    world.config("service-intentions", there, Sources=[{"Name": world.source.name, "Permissions": [leave]}])
    world.fails()
    yield
    world.no_config("service-intentions", there)
    world.no_config("service-defaults", there)
    world.lab.meshkit("allow", world.source.name, there)


@breakage("rbac_denied", "destination sidecar", words=("no intention allows requests from frontend to backend",))
def intention_missing_behind_router(world: World) -> Iterator[None]:
    """Add a route to a second healthy service, so that no single intention applies to the path."""
    name = world.destination.name
    spare = replace(world.destination, name="spare")
    routes = [{"Match": {"HTTP": {"PathPrefix": "/spare"}}, "Destination": {"Service": spare.name}}]
    with world.http():
        world.config("service-defaults", spare.name, Protocol="http")
        world.register(spare.sidecar())
        world.config("service-router", name, Routes=routes)
        world.configured(world.source, "/spare")
        world.mends()
        with intention_missing(world):
            yield
        world.no_config("service-router", name)
        world.deregister_node(spare.node)
        world.no_config("service-defaults", spare.name)


@breakage("replication_stopped", "control plane", "any", words=("doesn't have the replication token",))
def replication_stopped(world: World) -> Iterator[None]:
    delete_token(world, "replication")
    secondary = next(dc.name for dc in world.context.federation.secondaries)
    world.wait_for(
        lambda: (
            world.consul(secondary).acl_replication()["LastError"]
            > world.consul(secondary).acl_replication()["LastSuccess"]
        ),
        "a failed replication",
    )
    yield
    world.lab.meshkit("federate", *world.lab.names)


@breakage("config_differs", "lookup", words=("service-defaults backend exists in",))
def protocol_not_replicated(world: World) -> Iterator[None]:
    """Change the protocol while replication is stopped, so that only the primary's sidecar uses the new protocol."""
    secondary = world.context.federation.secondaries[0].name

    def count_errors() -> int:
        return world.lab.kubectl(secondary, "-n", "consul", "logs", "consul-server-0").count("remote config entries")

    before = count_errors()
    with replication_stopped(world):
        # A blocking query that began with a valid token still replicates the next change.
        world.config("service-defaults", "unused", Protocol="tcp")
        world.wait_for(lambda: count_errors() > before, "a failed replication of config entries")
        world.no_config("service-defaults", "unused")
        world.config("service-defaults", world.destination.name, Protocol="grpc")
        world.fails()
        yield
        world.no_config("service-defaults", world.destination.name)


def delete_token(world: World, name: str) -> None:
    """Delete a token in the primary."""
    held = world.context.state.secrets()
    assert held
    secret = held.tokens[name].reveal()
    consul = world.consul(world.context.federation.primary.name)
    accessor = consul.token(secret)["AccessorID"]
    consul._request("delete", f"/v1/acl/token/{accessor}")

    def is_deleted(datacenter: str) -> bool:
        return world.consul(datacenter).token(secret) is None

    for dc in world.context.federation.datacenters:
        world.wait_for(partial(is_deleted, dc.name), "a token that is gone")
