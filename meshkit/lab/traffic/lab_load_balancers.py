"""Send the connections of LoadBalancer Services to pods or nodes, as the load balancers of clouds do.

With a delay, ``LoadBalancers`` uses a new pod only after that time, as an AWS Network Load Balancer with IP targets
does. Without one, connections go to the only node's kube-proxy, or to the node ports of several nodes. ``HealthChecks``
then chooses the nodes, with the defaults of Azure's load balancer for AKS: one check every 5 s, and two failures remove
a node.
"""

from __future__ import annotations

import http.client
import threading
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass

from meshkit.base.kubernetes import Manifest, load_balancer_address
from meshkit.lab.topology import Node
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


INTERVAL_S = 5.0
FIRST_INTERVAL_S = 0.5
"""Interval until a new target passes its first check."""

TIMEOUT_S = 4.0
FAILURES = 2
KUBE_PROXY_PORT = 10256
"""Port for the checks of Services that have no ``healthCheckNodePort``."""

Check = tuple[str, int]
"""The address of a node, and the port of a health check."""


class HealthChecks:
    """The health checks of a cluster's load balancers. Each runs in its own thread."""

    def __init__(self, on_change: Callable[[], None]) -> None:
        self._on_change = on_change
        self._stops: dict[Check, threading.Event] = {}
        self._passing: dict[Check, bool] = {}

    def update(self, wanted: Collection[Check]) -> set[Check]:
        """Run exactly these checks, and return those that pass."""
        for check in self._stops.keys() - wanted:
            self._stops.pop(check).set()
            self._passing.pop(check, None)
        for check in wanted - self._stops.keys():
            self._stops[check] = threading.Event()
            threading.Thread(target=self._repeat, args=(check, self._stops[check]), daemon=True).start()
        return {check for check in wanted if self._passing.get(check)}

    def _repeat(self, check: Check, stop: threading.Event) -> None:
        failures = FAILURES
        interval_s = FIRST_INTERVAL_S
        while not stop.is_set():
            begin = time.monotonic()
            failures = 0 if _is_healthy(*check) else failures + 1
            is_passing = failures < FAILURES
            if is_passing:
                interval_s = INTERVAL_S
            if not stop.is_set() and is_passing != self._passing.get(check, False):
                self._passing[check] = is_passing
                self._on_change()
            stop.wait(begin + interval_s - time.monotonic())


def list_checks(nodes: Sequence[Node], services: Sequence[Manifest]) -> set[Check]:
    """Return the health checks that the load balancers of these Services need."""
    return {_get_check(node, service) for service in services if has_load_balancer(service) for node in nodes}


def create_node_target_chains(
    nodes: Sequence[Node], services: Sequence[Manifest], passing: Collection[Check]
) -> Chains:
    """Return rules that send connections to the node ports of healthy nodes, with the client's address."""
    rules: list[str] = []
    for service in filter(has_load_balancer, services):
        healthy = [node for node in nodes if _get_check(node, service) in passing]
        for port in service["spec"]["ports"]:
            targets = [f"{node.address}:{port['nodePort']}" for node in healthy if port.get("nodePort")]
            rules += create_rules(create_listener(service, port), targets)
    return {"nat_prerouting": rules, "nat_output": rules}


def _get_check(node: Node, service: Manifest) -> Check:
    return node.address, service["spec"].get("healthCheckNodePort") or KUBE_PROXY_PORT


def _is_healthy(address: str, port: int) -> bool:
    try:
        with closing(http.client.HTTPConnection(address, port, timeout=TIMEOUT_S)) as connection:
            connection.request("GET", "/healthz")
            return connection.getresponse().status == http.client.OK
    except (OSError, http.client.HTTPException):
        return False
