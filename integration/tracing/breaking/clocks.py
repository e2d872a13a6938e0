"""Change the clock of an API server or of an Envoy."""

from __future__ import annotations

from collections.abc import Iterator

from tracing.breaking.breakage import breakage
from tracing.clock import shifted
from tracing.processes import envoy_of
from tracing.world import World

from meshkit.base.model.federation_state import is_skewed

MINUTE_S, DAY_S = 60, 86400


@breakage("clock_skew", "control plane", "degraded")
def clock_of_a_cluster(world: World) -> Iterator[None]:
    kube = world.context.kube[world.destination.datacenter]

    def is_wrong() -> bool:
        return is_skewed((kube.clock() - world.context.clock.now()).total_seconds())

    # All tests share a client, which reuses the time of a recent response.
    with shifted(world.process("kube-apiserver", world.destination.datacenter), 5 * MINUTE_S):
        world.wait_for(is_wrong, "the shifted clock")
        yield
    world.wait_for(lambda: not is_wrong(), "the correct clock")


@breakage("clock_skew", "destination gateway", "degraded", words=("runs on node",))
def clock_of_a_gateway(world: World) -> Iterator[None]:
    address = world.gateways(world.destination.datacenter)[0]["status"]["podIP"]
    with shifted(envoy_of(address), -5 * MINUTE_S):
        yield


@breakage("clock_skew", "source sidecar")
def clock_of_the_source(world: World) -> Iterator[None]:
    """Set the source's clock back, so that the destination's certificate seems not valid yet."""
    with shifted(envoy_of(world.source.address), -10 * DAY_S):
        world.fails()
        yield


@breakage("clock_skew", "destination sidecar")
def clock_of_a_sidecar(world: World) -> Iterator[None]:
    """Set the destination's clock ahead, so that the source's certificate seems expired."""
    with shifted(envoy_of(world.destination.address), 10 * DAY_S):
        world.fails()
        yield
