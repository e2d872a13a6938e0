"""Delay the use of new pods by LoadBalancer Services, as an AWS Network Load Balancer with IP targets does.

Without a delay, connections go to the only node's kube-proxy, or to the node ports of several nodes.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from meshkit.base.kubernetes import Manifest, load_balancer_address
from meshkit.lab.traffic.nftables import Chains, format_set

SERVICE_LABEL = "kubernetes.io/service-name"
MASQUERADE = "meta mark set meta mark or 0x4000"
"""Statement with which kube-proxy's rules replace the source address, as for connections without a delay."""


@dataclass(frozen=True)
class Listener:
    """A port of a load balancer. ``sources`` are the address ranges that may connect (default: all)."""

    address: str
    protocol: str
    port: int
    sources: tuple[str, ...] = ()


@dataclass(frozen=True, order=True)
class Target:
    """A ready endpoint of a listener. With the UIDs, a re-created Service or pod counts as new."""

    address: str
    port: int
    service_uid: str
    pod_uid: str


class LoadBalancers:
    """The load balancers of a cluster, with the time since which each target is ready."""

    def __init__(self) -> None:
        self._waiting: dict[Target, float] = {}
        self._registered: set[Target] = set()

    @property
    def is_waiting(self) -> bool:
        """Return whether the rules will change only because time passes."""
        return bool(self._waiting)

    def update(self, services: Sequence[Manifest], slices: Sequence[Manifest], delay_s: float, now: float) -> Chains:
        """Register the targets that have been ready for ``delay_s``, and return the rules for all load balancers."""
        listeners = dict(pair for service in services for pair in _find_listeners(service, slices))
        ready = {target for targets in listeners.values() for target in targets}
        since = {target: self._waiting.get(target, now) for target in ready - self._registered}
        self._waiting = {target: start for target, start in since.items() if now - start < delay_s}
        self._registered = ready - self._waiting.keys()
        if not delay_s:
            return {}
        rules = [
            rule
            for listener, targets in listeners.items()
            for rule in create_rules(listener, [f"{t.address}:{t.port}" for t in sorted(targets & self._registered)])
        ]
        return {"nat_prerouting": rules, "nat_output": rules}


def has_load_balancer(service: Manifest) -> bool:
    """Return whether a Service has a load balancer with an address."""
    return service["spec"].get("type") == "LoadBalancer" and bool(load_balancer_address(service))


def create_listener(service: Manifest, port: Manifest) -> Listener:
    """Return the listener for a port of a Service that has a load balancer."""
    sources = tuple(cidr.strip() for cidr in service["spec"].get("loadBalancerSourceRanges", ()) if ":" not in cidr)
    return Listener(load_balancer_address(service), port["protocol"].lower(), port["port"], sources)


def _find_listeners(service: Manifest, slices: Sequence[Manifest]) -> Iterator[tuple[Listener, set[Target]]]:
    """Yield each port of a Service's load balancer with its ready endpoints."""
    spec = service["spec"]
    if not has_load_balancer(service):
        return
    owner = service["metadata"]["namespace"], service["metadata"]["name"]
    own = [
        item
        for item in slices
        if (item["metadata"]["namespace"], item["metadata"].get("labels", {}).get(SERVICE_LABEL)) == owner
        and item["addressType"] == "IPv4"
    ]
    for port in spec["ports"]:
        targets = {target for item in own for target in _find_targets(service, port.get("name", ""), item)}
        yield create_listener(service, port), targets


def _find_targets(service: Manifest, port_name: str, endpoint_slice: Manifest) -> Iterator[Target]:
    ports = (p["port"] for p in endpoint_slice.get("ports") or () if p.get("name", "") == port_name and "port" in p)
    for port in ports:
        for endpoint in endpoint_slice.get("endpoints") or ():
            if endpoint.get("conditions", {}).get("ready", True):
                pod_uid = endpoint.get("targetRef", {}).get("uid", "")
                yield Target(endpoint["addresses"][0], port, service["metadata"]["uid"], pod_uid)


def create_rules(listener: Listener, targets: Sequence[str]) -> Iterator[str]:
    """Yield rules that send each new connection to a random ``ADDRESS:PORT``, or drop it if there is none."""
    match = f"ip daddr {listener.address} {listener.protocol} dport {listener.port}"
    allowed = f"{match} ip saddr {format_set(listener.sources)}" if listener.sources else match
    for index, target in enumerate(targets):
        chance = f"numgen random mod {len(targets) - index} == 0"
        yield f"{allowed} {chance} {MASQUERADE} dnat to {target}"
    yield f"{match} drop"
