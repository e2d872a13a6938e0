"""Keep internal mesh gateways off the internet: refuse Services that could become public, and find those that are."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Callable, Iterable

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import Manifest
from meshkit.base.model.federation import Datacenter
from meshkit.base.platforms.platform_catalog import get_catalog, get_title


def get_annotations(datacenter: Datacenter) -> dict[str, str]:
    """Return the annotations that make a load balancer internal. For an unknown controller, return those of all."""
    balancers = get_catalog().load_balancers
    own = balancers.get(datacenter.load_balancer)
    candidates = [own] if own and own.internal else balancers.values()
    return {key: value for balancer in candidates for key, value in (balancer.internal or {}).items()}


def find_problem(datacenter: Datacenter, *, exists: bool) -> MeshkitError | None:
    """Return why an internal gateway's load balancer could become public, or None.

    ``exists`` is whether the cluster already has the internal Service, whose address shows the result.
    """
    if not datacenter.gateway_internal:
        return None
    catalog = get_catalog()
    ours = get_annotations(datacenter)
    is_internal = {
        key: bool(re.fullmatch(catalog.internal_annotations[key], value))
        for key, value in datacenter.gateway_annotations.items()
        if key in catalog.internal_annotations
    }
    if overridden := [key for key in ours if not is_internal.get(key, True)]:
        key = overridden[0]
        return MeshkitError(
            f'the annotation {key}: "{datacenter.gateway_annotations[key]}" would make the internal gateway public',
            hint=f'remove it from gatewayAnnotations in mesh.yaml, or set it to "{ours[key]}"',
            scope=datacenter.name,
        )
    balancer = catalog.load_balancers.get(datacenter.load_balancer)
    if exists or (balancer and balancer.internal) or any(is_internal.values()):
        return None
    return MeshkitError(
        f"meshkit can't create internal load balancers on {get_title(datacenter.platform)}",
        hint=f"set your load balancer's annotation for internal addresses in datacenters.{datacenter.name}."
        "gatewayAnnotations in mesh.yaml, such as metallb.io/address-pool. If meshkit still refuses, keep the "
        f"annotation and set datacenters.{datacenter.name}.gatewayInternal: false. For public gateways, use "
        "--public-gateways",
        scope=datacenter.name,
    )


def find_public_address(service: Manifest | None, resolve: Callable[[str], Iterable[str]]) -> str:
    """Return a public address of a Service's load balancer with its host name, or an empty string.

    Ignore IPv6, because internal load balancers get global IPv6 addresses too.
    """
    for entry in ((service or {}).get("status", {}).get("loadBalancer") or {}).get("ingress") or ():
        addresses: Iterable[str] = ()
        name = ""
        if entry.get("ip"):
            addresses = [entry["ip"]]
        elif name := entry.get("hostname"):
            addresses = resolve(name)
        for address in addresses:
            found = ipaddress.ip_address(address)
            if isinstance(found, ipaddress.IPv4Address) and found.is_global:
                return f"{address} ({name})" if name else str(address)
    return ""
