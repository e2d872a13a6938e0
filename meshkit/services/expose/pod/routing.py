"""Decide where a proxy sends the traffic of each imported port."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from meshkit.services.expose.pod import peers
from meshkit.services.expose.pod.names import DRAINED, READY, UNREACHABLE
from meshkit.services.expose.pod.peers import Destination, PeerReport
from meshkit.services.expose.pod.view import Import, View


@dataclass(frozen=True)
class Routing:
    """The agent's decision for one imported port. All names are datacenters."""

    weights: Mapping[str, int] = field(default_factory=dict)
    spares: Sequence[str] = ()
    """The datacenters to which a request overflows, nearest first."""
    lost: frozenset[str] = frozenset()
    """The silent datacenters whose open connections Envoy must close, so that clients reconnect to another one."""
    is_tunneled: bool = False
    """Whether TCP goes through HTTP/2 tunnels, which lose data. Proxies of commit 011abee6 accept nothing else."""
    has_tunnels: bool = False
    """Whether such tunnels may still be open."""
    old: frozenset[str] = frozenset()
    """The datacenters that serve an HTTP port with proxies of commit 011abee6."""
    is_responsive: bool = False
    """Whether the proxies of all chosen datacenters answer polls. Only HTTP ports use this."""
    datacenters: frozenset[str] = frozenset()
    """All serving datacenters. Envoy has their clusters before it gets the next decision."""


Routings = Mapping[str, Routing]
"""The decisions by the key of the port."""


def decide(view: View, port: Import, reports: Mapping[str, PeerReport], before: Routing) -> Routing:
    """Return the decision for a port. ``reports`` has the peer's report in each serving datacenter."""
    destinations = _find_candidates(view, port, reports, before)
    shares = view.rules.get("shares", {}).get(port["name"], {})
    choose_among = partial(
        peers.choose,
        weights=view.rules["weights"].get(port["name"], {}),
        here=view.config["datacenter"],
        before=before.weights,
    )
    weights = peers.reserve(destinations, shares, choose_among)
    ready = {name: each for name, each in destinations.items() if each.state == READY}
    silent = frozenset(name for name, each in reports.items() if each.get_silence_s() > _get_outage_s(view, port, name))
    can_move = any(not reports[name].get_failure(port["key"]) for name in ready)
    lost = silent if can_move else frozenset[str]()
    common = Routing(weights, lost=lost, datacenters=frozenset(reports))
    if port["protocol"] == "tcp":
        # An old proxy would answer a direct connection with an HTTP error, which the client would read as data.
        weights = {name: weight for name, weight in weights.items() if reports[name].is_old is not None}
        is_tunneled = any(reports[name].is_old for name in weights)
        return replace(common, weights=weights, is_tunneled=is_tunneled, has_tunnels=is_tunneled or before.has_tunnels)
    spares = {}
    if port["overflow"]:
        spares = {name: ready[name] for name in ready.keys() - weights.keys() - shares.keys()}
    old = frozenset(name for name, each in reports.items() if each.is_old)
    is_responsive = not any(reports[name].problem for name in weights)
    return replace(common, spares=_sort_by_distance(spares, before.spares), old=old, is_responsive=is_responsive)


def find_destinations(view: View, port: Import, reports: Mapping[str, PeerReport]) -> dict[str, Destination]:
    """Return the state of a port in each serving datacenter."""
    return {
        name: Destination(
            state=DRAINED if view.is_drained(port["name"], name) else each.get_state(port["key"]),
            rtt_s=each.rtt_s,
            detail=each.detail,
        )
        for name, each in reports.items()
    }


def _find_candidates(
    view: View, port: Import, reports: Mapping[str, PeerReport], before: Routing
) -> dict[str, Destination]:
    """Return the datacenters whose pods accept connections, or else those that are worth a try.

    Traffic that works doesn't move to a datacenter that is new or untested.
    """
    key = port["key"]
    found = find_destinations(view, port, reports)
    working = {name: each for name, each in found.items() if each.state == READY and not reports[name].get_failure(key)}
    if not working:
        # One late poll must not move traffic to pods that certainly fail.
        late = {name: each for name, each in found.items() if name in before.weights and each.state == UNREACHABLE}
        return late or found
    if working.keys().isdisjoint(before.weights):
        return working
    return {
        name: each
        for name, each in working.items()
        if name in before.weights or (name in before.datacenters and reports[name].is_tested(key))
    }


def _get_outage_s(view: View, port: Import, datacenter: str) -> float:
    """Return the silence that open connections survive. A silent proxy in the own cluster is more likely just busy."""
    outage_s = port["outage_s"] or peers.OUTAGE_S
    return max(outage_s, peers.LOCAL_OUTAGE_S) if datacenter == view.config["datacenter"] else outage_s


def _sort_by_distance(destinations: Mapping[str, Destination], before: Sequence[str]) -> Sequence[str]:
    """Return the nearest first. Keep the order while the names stay, because round trips vary."""
    if destinations.keys() == set(before):
        return before
    return tuple(sorted(destinations, key=lambda name: destinations[name].rtt_s or 0))
