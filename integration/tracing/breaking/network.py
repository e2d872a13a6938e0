"""Break the network between the clouds or inside a cluster."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from lab_clusters import DELAY_S
from tracing.breaking.breakage import breakage
from tracing.workload import SIDECAR_PORT
from tracing.world import World

from meshkit.lab import wan
from meshkit.lab.lab_network import NAMESPACES
from meshkit.lab.lab_processes import run
from meshkit.lab.topology import Cluster


@breakage("link_cut", "network")
def link_cut(world: World) -> Iterator[None]:
    wan.cut(*world.nodes)
    yield
    wan.heal(*world.nodes)


def _cut_one_way(world: World, sender: Cluster, receiver: Cluster) -> Iterator[None]:
    wan.cut(sender, receiver, one_way=True)
    yield
    wan.heal(sender, receiver)
    # Otherwise, the next trace could take these connection attempts for its own.
    world.wait_for(lambda: not world.has_half_open(sender.name), "the end of the half-open connections")


@breakage("link_cut_one_way", "network")
def link_cut_there(world: World) -> Iterator[None]:
    yield from _cut_one_way(world, *world.nodes)


@breakage("link_cut_one_way", "network")
def link_cut_back(world: World) -> Iterator[None]:
    yield from _cut_one_way(world, *reversed(world.nodes))


@breakage("packet_loss", "network", "any")
def loss(world: World) -> Iterator[None]:
    world.link(loss=0.15)
    yield
    world.link(loss=0.0)


@breakage("network_slow", "network", "any")
def long_way(world: World) -> Iterator[None]:
    world.link(delay_s=0.4)
    yield
    world.link(delay_s=DELAY_S)


@breakage("mtu_black_hole", "network", "any")
def black_hole(world: World) -> Iterator[None]:
    world.link(mtu=1000, mtu_blackhole=True)
    yield
    world.link(mtu=1500, mtu_blackhole=False)


@breakage("handshake_blocked", "network")
def names_are_filtered(world: World) -> Iterator[None]:
    """Drop packets that contain the destination's name, as a firewall does that reads the SNI."""
    with _filtered(world, "DROP"):
        yield


@breakage("handshake_blocked", "network")
def names_are_refused(world: World) -> Iterator[None]:
    """Reject packets that contain the destination's name, as a firewall does that reads the SNI."""
    with _filtered(world, "REJECT", "--reject-with", "tcp-reset"):
        yield


@contextmanager
def _filtered(world: World, *verdict: str) -> Iterator[None]:
    """Add a rule for packets that leave the source's node and contain the destination's name."""
    node, name = world.nodes[0], f"{world.destination.name}.default"
    rule = ("FORWARD", "-p", "tcp", "--dport", "443", "-m", "string", "--algo", "bm", "--string", name, "-j", *verdict)
    enter = ("nsenter", f"--net={NAMESPACES / node.namespace}", "iptables", "-w")
    run(*enter, "-I", *rule)
    try:
        yield
    finally:
        run(*enter, "-D", *rule)


@breakage("packets_dropped", "network")
def packets_from_the_source_gateway_dropped(world: World) -> Iterator[None]:
    """Drop packets that the source's gateway sends. Other pods in the cluster are not affected."""
    gateway = world.gateways(world.source.datacenter)[0]["status"]["podIP"]
    with world.dropped(gateway, "OUTPUT", "-p", "tcp", "--dport", "443"):
        yield


@breakage("packets_dropped", "destination sidecar", words=("NetworkPolicies allow",))
def packets_to_the_sidecar_dropped(world: World) -> Iterator[None]:
    address = world.destination.address
    with world.dropped(address, "INPUT", "-p", "tcp", "--dport", str(SIDECAR_PORT)):
        yield


@breakage("packets_dropped", "destination sidecar")
def packets_to_the_sidecar_rejected(world: World) -> Iterator[None]:
    address = world.destination.address
    with world.dropped(address, "INPUT", "-p", "tcp", "--dport", str(SIDECAR_PORT), verdict="REJECT"):
        yield


@breakage("packets_dropped", "destination sidecar")
def packets_from_the_gateway_to_the_sidecar_dropped(world: World) -> Iterator[None]:
    gateway = world.gateways(world.destination.datacenter)[0]["status"]["podIP"]
    with world.dropped(world.destination.address, "INPUT", "-s", gateway, "-p", "tcp", "--dport", str(SIDECAR_PORT)):
        yield


@breakage("packets_dropped", "source gateway")
def packets_from_the_source_dropped(world: World) -> Iterator[None]:
    with world.dropped(world.source.address, "OUTPUT", "-p", "tcp", "--dport", "443"):
        yield


@breakage("packets_dropped", "source gateway")
def packets_to_the_source_gateway_dropped(world: World) -> Iterator[None]:
    pod = world.gateways(world.source.datacenter)[0]["status"]["podIP"]
    with world.dropped(pod, "INPUT", "-p", "tcp", "--dport", "8443"):
        yield
