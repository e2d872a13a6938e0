"""Determine the annotations and the address of the mesh gateway's public Service.

``platforms.yaml`` has the annotations for each load balancer controller. An internal gateway must stay off the
internet. So meshkit refuses a Service that could become public, and looks for a public address afterwards.

AWS load balancers have a host name. Consul gets the host name instead of IP addresses, so that servers and Envoys
resolve the host name again when the addresses change (as in consul-k8s#271). This works only in gateway mode
``local`` (consul#23543), and only for IPv4 addresses unless Consul is dual-stack.
"""

from __future__ import annotations

import ipaddress
import json
import re
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from meshkit.base.errors import MeshkitError
from meshkit.base.kubernetes import Manifest, get_value, load_balancer_address
from meshkit.base.model.federation import Datacenter
from meshkit.base.platforms.platform_catalog import get_catalog, get_platform, get_title

OPTIONS = "meshkit.dev/gateway"
"""The annotation that stores the user's options. meshkit compares it to detect changed options."""


def get_address(datacenter: Datacenter, service: Manifest | None) -> str:
    """Return the public address of a datacenter's gateways, or an empty string if the address is unknown."""
    return datacenter.gateway_address or (load_balancer_address(service) if service else "")


def is_from_service(datacenter: Datacenter) -> bool:
    """Return whether the gateways advertise their load balancer's address, and not one from the user."""
    source = get_value(datacenter.values, "meshGateway.wanAddress.source")
    static = get_value(datacenter.values, "meshGateway.wanAddress.static")
    return not datacenter.gateway_address and not static and source in (None, "Static")


def get_registered_address(entry: Mapping[str, Any], kind: str = "wan") -> tuple[str, int]:
    """Return a gateway's address and port from its catalog entry. ``kind`` is ``wan`` (public) or ``lan`` (local)."""
    service = entry["Service"]
    tagged = (service.get("TaggedAddresses") or {}).get(kind) or {}
    address = tagged.get("Address") or service.get("Address") or (entry.get("Node") or {}).get("Address") or ""
    return str(address), int(tagged.get("Port") or service.get("Port") or 0)


def is_hostname(found: str) -> bool:
    """Return whether an address is a host name."""
    try:
        ipaddress.ip_address(found)
    except ValueError:
        return bool(found)
    return False


def service_annotations(datacenter: Datacenter, service: Manifest | None) -> dict[str, str]:
    """Return the annotations for the mesh gateway's public Service. Raise MeshkitError if it must not be created.

    Annotations that configure the load balancer are set when the Service is created and not changed later, because
    clouds may replace the load balancer and its address. Those that make it internal are always set.
    """
    if problem := find_internal_problem(datacenter, exists=service is not None):
        raise problem
    catalog = get_catalog()
    internal = get_internal_annotations(datacenter) if datacenter.gateway_internal else {}
    if service is None:
        usual = _get_usual_annotations(datacenter, datacenter.load_balancer) | internal
    else:
        # The Service can be from another controller of the platform than the one that meshkit would choose today.
        platform = get_platform(datacenter.platform)
        held = _annotations(service)
        balancers = (datacenter.load_balancer, *(platform.balancers if platform else ()))
        keys = (*internal, *(key for name in balancers for key in _get_usual_annotations(datacenter, name)))
        usual = {key: held[key] for key in keys if key in held}
        usual |= {key: value for key, value in internal.items() if key in catalog.internal_annotations}
    options = format_options(datacenter)
    return {**usual, **datacenter.gateway_annotations, **({OPTIONS: options} if options else {})}


def _get_usual_annotations(datacenter: Datacenter, name: str) -> dict[str, str]:
    balancer = get_catalog().load_balancers.get(name)
    return {**balancer.annotations, **({} if datacenter.gateway_internal else balancer.public)} if balancer else {}


def get_service_class(datacenter: Datacenter, service: Manifest | None) -> str:
    """Return the Service's ``loadBalancerClass``, or an empty string. The field of an existing Service can't change."""
    if service is not None:
        return str(service["spec"].get("loadBalancerClass") or "")
    balancer = get_catalog().load_balancers.get(datacenter.load_balancer)
    return balancer.service_class if balancer else ""


def format_options(datacenter: Datacenter) -> str:
    """Return the user's options for the gateway's Service as JSON, or an empty string if there are none."""
    options: dict[str, Any] = {}
    if datacenter.gateway_internal:
        options["internal"] = True
    if datacenter.gateway_source_ranges:
        options["sourceRanges"] = list(datacenter.gateway_source_ranges)
    if datacenter.gateway_annotations:
        options["annotations"] = dict(datacenter.gateway_annotations)
    return json.dumps(options, sort_keys=True) if options else ""


def has_other_options(datacenter: Datacenter, service: Manifest) -> bool:
    """Return whether the user's options have changed since the Service was configured."""
    return _annotations(service).get(OPTIONS, "") != format_options(datacenter)


def needs_new_load_balancer(datacenter: Datacenter, service: Manifest) -> bool:
    """Return whether the load balancer must be re-created, because it changes between internal and public."""
    try:
        internal = bool(json.loads(_annotations(service).get(OPTIONS) or "{}").get("internal"))
    except (ValueError, AttributeError):
        return False
    return internal != datacenter.gateway_internal


def _annotations(service: Manifest | None) -> Mapping[str, str]:
    return (service or {}).get("metadata", {}).get("annotations") or {}


def get_internal_annotations(datacenter: Datacenter) -> dict[str, str]:
    """Return the annotations that make a load balancer internal. For an unknown controller, return those of all."""
    balancers = get_catalog().load_balancers
    own = balancers.get(datacenter.load_balancer)
    candidates = [own] if own and own.internal else balancers.values()
    return {key: value for balancer in candidates for key, value in (balancer.internal or {}).items()}


def find_internal_problem(datacenter: Datacenter, *, exists: bool) -> MeshkitError | None:
    """Return why an internal gateway's load balancer could become public, or None.

    ``exists`` is whether the cluster already has the internal Service, whose address shows the result.
    """
    if not datacenter.gateway_internal:
        return None
    catalog = get_catalog()
    ours = get_internal_annotations(datacenter)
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
