"""Add traffic to simulated federations."""

from collections import Counter
from random import Random

from meshkit.services.expose.traffic_flows import Counts, Flow
from meshkit.ui.cluster_readers import ClusterTraffic
from meshkit.ui.views.traffic_map import create_map
from meshkit.ui.world import Part
from ui.worlds import SERVICES, get_rtt_s


def add_traffic(world, *, cut=(), drained=(), failing=()):
    """Let each cluster call a service in the next two clusters. ``cut`` has pairs, and ``failing`` has callers."""
    names = list(world.clusters)
    flows, services = {name: [] for name in names}, {name: {} for name in names}
    for number, source in enumerate(names):
        service, left = SERVICES[number % len(SERVICES)], Random(source).randrange(100, 4000)
        for name in (names[(number + step) % len(names)] for step in (1, 2)):
            services[name][service] = "drained" if name in drained else "ready"
            state = "unreachable" if (source, name) in cut else services[name][service]
            sent, left = (left, 0) if state == "ready" else (0, left)
            rtt_s = 0.001 if name == source else get_rtt_s(source, name)
            errors = sent // 8 if source in failing else 0
            counts = Counts(sent, errors, sent * 300, sent * 9000, Counter({rtt_s * 1e3 + 3: sent}))
            rates = sent / 10, sent * 30, sent * 900
            flows[source].append(
                Flow(service, 80, source, name, "http", state, sent > 0, rtt_s, counts, counts, *rates)
            )
    for name in names:
        found = ClusterTraffic(tuple(flows[name]), services[name])
        world.update(name, traffic=Part(found, world.clusters[name].results.at or world.now(), interval_s=2))
    return world


def create_flow(service, *, requests=0, errors=0, received=0, **fields):
    """Return ten seconds of traffic from aks to eks."""
    counts = Counts(requests, errors, 0, received)
    rates = {
        "requests_per_second": requests / 10,
        "sent_bytes_per_second": 0,
        "received_bytes_per_second": received / 10,
    }
    return Flow(
        **{"service": service, "port": 80, "source": "aks", "destination": "eks", "window": counts} | rates | fields
    )


def set_ports(world, *flows, count=100):
    """Let aks call ``port-00`` and further services in eks. All are idle, except those in ``flows``."""
    names = (f"port-{number:02}" for number in range(count))
    found = {name: create_flow(name) for name in names} | {flow.service: flow for flow in flows}
    served = ClusterTraffic(services={name: flow.state for name, flow in found.items()})
    world.update("eks", traffic=Part(served, world.now(), interval_s=2))
    world.update("aks", traffic=Part(ClusterTraffic(tuple(found.values())), world.now(), interval_s=2))
    return world


def draw_picture(seen):
    """Return the map's picture, without the list that repeats it for narrow windows."""
    return create_map(seen).partition('<div class="cards">')[0]
