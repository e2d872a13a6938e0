"""Determine the annotations and the address of the mesh gateway's public Service.

AWS load balancers have a host name. Consul gets the host name instead of IP addresses, so that servers and Envoys
resolve the host name again when the addresses change (as in consul-k8s#271). This works only in gateway mode ``local``
(consul#23543), and only for IPv4 addresses unless Consul is dual-stack.
"""

from __future__ import annotations

import ipaddress
import json
from collections.abc import Mapping
from typing import Any

from meshkit.base.kubernetes import Manifest, get_value, load_balancer_address
from meshkit.base.model.federation import Datacenter
from meshkit.base.platforms.platform_catalog import get_catalog, get_platform
from meshkit.mesh.consul import internal_gateway

OPTIONS = "meshkit.dev/gateway"
"""The annotation that stores the user's options. meshkit compares it to detect changed options."""


def address(datacenter: Datacenter, service: Manifest | None) -> str:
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
    if problem := internal_gateway.find_problem(datacenter, exists=service is not None):
        raise problem
    catalog = get_catalog()
    internal = internal_gateway.get_annotations(datacenter) if datacenter.gateway_internal else {}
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
