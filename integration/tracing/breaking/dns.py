"""Break DNS in the source's cluster."""

from __future__ import annotations

from collections.abc import Iterator

from tracing import coredns
from tracing.breaking.breakage import breakage
from tracing.world import World

NOBODY = "10.99.77.78"


@breakage("dns_not_forwarded", "lookup", by_name=True)
def dns_not_forwarded(world: World) -> Iterator[None]:
    """Leave the cluster unchanged, because clusters don't forward names in the ``consul`` domain by default."""
    del world
    yield


@breakage("dns_not_forwarded", "lookup", "degraded", words=("is not from meshkit",))
def dns_forwarded_to_nobody(world: World) -> Iterator[None]:
    before = coredns.read_corefile(world, world.source.datacenter)
    coredns.write_corefile(
        world, world.source.datacenter, f"{before}\nconsul:53 {{\n    errors\n    forward . {NOBODY}\n}}\n"
    )
    yield
    coredns.write_corefile(world, world.source.datacenter, before)


@breakage("cluster_dns_down", "lookup", "degraded", words=("has 0 replicas",))
def dns_down(world: World) -> Iterator[None]:
    dc = world.source.datacenter
    coredns.scale(world, dc, 0)
    yield
    coredns.scale(world, dc, 1)
