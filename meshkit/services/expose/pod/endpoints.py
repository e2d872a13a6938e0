"""Read the endpoints of an EndpointSlice."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from ipaddress import IPv4Address, IPv4Network
from typing import Any

from meshkit.services.expose.pod.names import SERVICE_LABEL

Slice = Mapping[str, Any]
Endpoint = Mapping[str, Any]


def is_within(address: str, ranges: Sequence[str]) -> bool:
    """Return whether an address is in one of these CIDRs."""
    try:
        return any(IPv4Address(address) in IPv4Network(each) for each in ranges)
    except ValueError:  # Kubernetes accepts leading zeros
        return False


def restrict(endpoint_slice: Slice, ranges: Sequence[str]) -> Slice:
    """Return a slice with only the endpoints in these CIDRs."""
    endpoints = endpoint_slice.get("endpoints") or ()
    return {**endpoint_slice, "endpoints": [each for each in endpoints if is_within(each["addresses"][0], ranges)]}


def list_endpoints(endpoint_slice: Slice, condition: str) -> list[Endpoint]:
    """Return the IPv4 endpoints whose condition is true or unset."""
    if endpoint_slice["addressType"] != "IPv4":
        return []
    endpoints = endpoint_slice.get("endpoints") or ()
    return [each for each in endpoints if each.get("conditions", {}).get(condition) is not False]


def may_serve(endpoint: Endpoint) -> bool:
    """Return whether a pod may still get connections."""
    conditions = endpoint.get("conditions", {})
    return bool(conditions.get("serving")) or not conditions.get("terminating")


def get_hostname(endpoint: Endpoint) -> str:
    """Return an endpoint's name in DNS, which is its address with dashes unless the pod has a hostname."""
    return str(endpoint.get("hostname") or endpoint["addresses"][0].replace(".", "-"))


def trim_slice(endpoint_slice: Slice) -> dict[str, Any]:
    """Return only the fields that a view reads, so that the slices of a whole cluster fit into memory."""
    metadata = endpoint_slice["metadata"]
    keys = ("addresses", "conditions", "hostname", "nodeName")
    return {
        "metadata": {"namespace": metadata["namespace"], "labels": {SERVICE_LABEL: metadata["labels"][SERVICE_LABEL]}},
        "addressType": endpoint_slice["addressType"],
        "ports": endpoint_slice.get("ports"),
        "endpoints": [
            {key: each[key] for key in keys if key in each} for each in endpoint_slice.get("endpoints") or ()
        ],
    }
