"""Give the load balancer that an adoption adds the restrictions of the installation's own one."""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from meshkit.base.kubernetes import get_value
from meshkit.base.model.federation import Datacenter, is_address
from meshkit.base.platforms.platform_catalog import get_catalog
from meshkit.base.yaml import yaml_loader
from meshkit.deploy.rendered_objects import LIMITS

SOURCE_RANGES = "service.beta.kubernetes.io/load-balancer-source-ranges"


def read(values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields of ``Datacenter`` that repeat the restrictions in the chart's ``meshGateway.service``."""
    catalog = get_catalog()
    annotations = {key: str(value) for key, value in _parse(values, "annotations").items()}
    internal = {
        key: annotations[key]
        for key, pattern in catalog.internal_annotations.items()
        # Two load balancers can't have the same address.
        if key in annotations and re.fullmatch(pattern, annotations[key]) and not is_address(annotations[key])
    }
    of_clouds = {key for balancer in catalog.load_balancers.values() for key in balancer.internal or ()}
    ranges = _parse(values, "additionalSpec").get("loadBalancerSourceRanges")
    ranges = ranges or annotations.get(SOURCE_RANGES, "").replace(",", " ").split()
    return {
        "gateway_internal": bool(internal.keys() & of_clouds),
        "gateway_annotations": internal,
        "gateway_source_ranges": tuple(str(each).strip() for each in ranges),
    }


def describe(datacenter: Datacenter) -> str:
    """Return the line of the plan about a datacenter's new load balancer."""
    if datacenter.gateway_internal:
        kind = "an internal load balancer"
    elif datacenter.gateway_annotations:
        kind = f"a load balancer with your annotation {', '.join(datacenter.gateway_annotations)}"
    else:
        kind = "a public load balancer"
    clients = ", ".join(datacenter.gateway_source_ranges) or "all addresses"
    return f"{datacenter.name}: the mesh gateways also get {kind}, which admits {clients}"


def _parse(values: Mapping[str, Any], key: str) -> Mapping[str, Any]:
    """Return a value of the gateway's Service. The chart takes these as YAML in a string."""
    with suppress(yaml_loader.YamlError):
        found = yaml_loader.load(str(get_value(values, f"meshGateway.service.{key}") or "{}").encode(), LIMITS)
        if isinstance(found, Mapping):
            return found
    return {}
