"""Define faults with known times. Each one lasts while its context manager is active, and runs no meshkit command."""

from collections.abc import Callable
from contextlib import contextmanager
from typing import NamedTuple

from federation.mesh import NAMESPACE
from lab_clusters import DELAY_S
from outages.world import SHOP

from meshkit.lab import wan
from meshkit.mesh.consul.consul_names import GATEWAY_SELECTOR
from meshkit.probes.control.agent_names import PROBE_SELECTOR

RESET = ("-j", "REJECT", "--reject-with", "tcp-reset")
DROP = ("-j", "DROP")


class Kind(NamedTuple):
    """A fault in one cluster, the entry that probes it, and the right outage. It can lie ``within`` another one."""

    run: Callable
    entry: str
    layer: str
    kind: str = "down"
    shortest_s: float = 15
    within: str = ""


def cut(**options):
    @contextmanager
    def run(world, name):
        ends = world.clusters[name], world.clusters[world.get_other(name)]
        try:
            wan.cut(*ends, **options)
            yield
        finally:
            wan.heal(*ends)

    return run


def change_link(**values):
    @contextmanager
    def run(world, _name):
        try:
            wan.set_link(*world.clusters.values(), wan.LinkChange(**values))
            yield
        finally:
            usual = wan.LinkChange(delay_s=DELAY_S, loss=0.0, mtu=1500, mtu_blackhole=False)
            wan.set_link(*world.clusters.values(), usual)

    return run


def block(namespace, selector, port, verdict):
    rule = ("INPUT", "-p", "tcp", "--dport", str(port), *verdict)
    return lambda world, name: world.filtering(name, namespace, selector, *rule)


def block_gateway(world, name):
    """Refuse only connections from the WAN, so that the gateway stays ready."""
    rule = ("INPUT", "-p", "tcp", "--dport", "8443", "--syn", "-m", "ttl", "--ttl-lt", "63", *RESET)
    return world.filtering(name, NAMESPACE, GATEWAY_SELECTOR, *rule)


def block_servers(world, name):
    rule = ("OUTPUT", "-p", "tcp", "--dport", "8501", *RESET)
    return world.filtering(name, NAMESPACE, PROBE_SELECTOR, *rule)


def drop_answers(world, name):
    rule = ("INPUT", "-p", "udp", "--sport", "53", "-m", "string", "--algo", "bm", "--string", "kube-dns", *DROP)
    return world.filtering(name, NAMESPACE, PROBE_SELECTOR, *rule)


def respond(mode, server="web"):
    @contextmanager
    def run(world, name):
        try:
            world.set_mode(name, mode, server)
            yield
        finally:
            world.set_mode(name, "ok", server)

    return run


KINDS = {
    "link_cut": Kind(cut(), "clouds", "network"),
    "link_cut_one_way": Kind(cut(one_way=True), "clouds", "network"),
    "link_slow": Kind(change_link(delay_s=0.12), "clouds", "network", "slow"),
    "link_lossy": Kind(change_link(loss=0.25), "clouds", "network", "loss", shortest_s=60),
    "link_loses_5_percent": Kind(change_link(loss=0.05), "clouds", "network", "loss", shortest_s=60),
    "link_loses_1_percent": Kind(change_link(loss=0.01), "clouds", "network", "loss", shortest_s=120),
    "link_drops_large_packets": Kind(change_link(mtu=1300, mtu_blackhole=True), "clouds", "network", shortest_s=30),
    "link_cut_during_loss": Kind(cut(), "clouds", "network", within="link_loses_5_percent"),
    "link_cut_during_delay": Kind(cut(), "clouds", "network", within="link_slow"),
    "servers_refuse_during_loss": Kind(block_servers, "clouds", "rpc", within="link_loses_5_percent"),
    "gateway_refuses": Kind(block_gateway, "clouds", "network"),
    "sidecar_unreachable": Kind(block(NAMESPACE, PROBE_SELECTOR, 20000, DROP), "clouds", "gateway"),
    "servers_refuse": Kind(block_servers, "clouds", "rpc"),
    "upstream_refuses": Kind(block(NAMESPACE, PROBE_SELECTOR, "9101:9199", RESET), "clouds", "mesh"),
    "web_unreachable": Kind(block(SHOP, "app=web", 8080, DROP), "web", "network"),
    "web_failing": Kind(respond("failing"), "web", "application"),
    "web_silent": Kind(respond("silent"), "web", "application"),
    "web_slow": Kind(respond("slow"), "web", "application", "slow"),
    "dns_silent": Kind(drop_answers, "names", "dns"),
}
