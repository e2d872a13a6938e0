"""Balance connections between the healthy nodes of a cluster, as a cloud's load balancer with node targets does.

The health checks have the defaults of Azure's load balancer for AKS: one every 5 s, and two failures remove a node.
"""

from __future__ import annotations

import http.client
import threading
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import closing

from meshkit.base.kubernetes import Manifest
from meshkit.lab.topology import Node
from meshkit.lab.traffic.load_balancer import create_listener, create_rules, has_load_balancer
from meshkit.lab.traffic.nftables import Chains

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


def create_chains(nodes: Sequence[Node], services: Sequence[Manifest], passing: Collection[Check]) -> Chains:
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
