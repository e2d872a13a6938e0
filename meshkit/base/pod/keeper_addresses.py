"""Define the ConfigMap in which the keeper lists the current address of each datacenter's mesh gateways."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, NamedTuple

CONFIG_MAP = "mesh-gateway-addresses"
KEY = "addresses.json"


class Address(NamedTuple):
    """An IPv4 address or a host name, and a port."""

    host: str
    port: int

    def __str__(self) -> str:
        """Return HOST:PORT."""
        return f"{self.host}:{self.port}"


def format_addresses(addresses: Mapping[str, Address]) -> str:
    """Return named addresses as JSON."""
    return json.dumps(addresses, sort_keys=True)


def parse_addresses(text: str) -> dict[str, Address]:
    """Return the addresses in a result of ``format_addresses``, or none if the text is empty or damaged."""
    try:
        return {name: Address(str(host), int(port)) for name, (host, port) in json.loads(text).items()}
    except (ValueError, TypeError, AttributeError):
        return {}


def get_addresses(config_map: Mapping[str, Any]) -> dict[str, Address]:
    """Return the ConfigMap's addresses by datacenter."""
    return parse_addresses((config_map.get("data") or {}).get(KEY, ""))


def list_hosts(service: Mapping[str, Any]) -> list[str]:
    """Return the IP addresses or host names of a Service's load balancer."""
    ingress = (service.get("status", {}).get("loadBalancer") or {}).get("ingress") or ()
    return [str(host) for entry in ingress if (host := entry.get("ip") or entry.get("hostname"))]


def choose_host(service: Mapping[str, Any], current: str = "") -> str:
    """Return ``current`` while the load balancer lists it. Otherwise, return the first host, or an empty string.

    k3s lists all ready nodes, sorted as text, so a new node can become the first one.
    """
    hosts = list_hosts(service)
    return current if current in hosts else next(iter(hosts), "")
