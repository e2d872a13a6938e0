"""Create the Helm values of the light chart."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from meshkit.base.config.helm_values import merge
from meshkit.base.kubernetes import get_value
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.base.kube import Manifest
from meshkit.mesh.consul import gateway, images, metrics, placement
from meshkit.mesh.consul.values import Values, create_common_values, refer_to_token

PLACED_PARTS = ("server", "meshGateway")


def create_values(federation: Federation, datacenter: Datacenter, addresses: Mapping[str, str]) -> Values:
    """Return the values for the Consul release, with the ACL tokens that this chart does not create."""
    own = {
        "global": {
            "acls": {"agentToken": refer_to_token("agent"), "dnsToken": refer_to_token("dns")},
            "federation": {"primaryRelay": not datacenter.primary},
        },
        "meshGateway": {
            "aclToken": refer_to_token("mesh-gateway"),
            "wanAddress": {"followService": gateway.is_from_service(datacenter)},
        },
        **_admit_monitoring(datacenter),
    }
    own = merge(own, _create_images(federation, datacenter))
    own = merge(own, placement.create_values(PLACED_PARTS))
    return merge(merge(create_common_values(federation, datacenter, addresses), own), datacenter.values)


def create_objects(*_: object) -> tuple[Manifest, ...]:
    """Return nothing, because the chart needs only Secrets."""
    return ()


def count_pods(datacenter: Datacenter) -> dict[str, int]:
    """Return the numbers of servers and gateways."""
    return {"server": datacenter.servers, "meshGateway": datacenter.gateways}


def get_consul_version(_: Federation, datacenter: Datacenter) -> str:
    """Return the Consul version from the last upgrade, or an empty string."""
    return datacenter.consul_version


def get_probe_consul_image(federation: Federation, _: Datacenter) -> str:
    """Return the default image in the federation's mirror, or an empty string without a mirror."""
    return f"{federation.image_registry}/{images.CONSUL}" if federation.image_registry else ""


def _create_images(federation: Federation, datacenter: Datacenter) -> Values:
    """Return the values for images from a mirror, and for an Envoy that differs from the default."""
    registry = federation.image_registry
    envoy = images.get_envoy_image(datacenter, get_consul_version(federation, datacenter))
    if registry:
        return {"global": {"image": f"{registry}/{images.CONSUL}", "imageEnvoy": f"{registry}/{envoy}"}}
    return {} if envoy == images.ENVOY else {"global": {"imageEnvoy": f"{images.DEFAULT}/{envoy}"}}


def _admit_monitoring(datacenter: Datacenter) -> dict[str, Any]:
    """Return the values that admit the same namespaces to the light chart's metrics as to the mesh probe's."""
    namespaces = get_value(datacenter.probe, "monitoring.namespaces")
    if namespaces is None or not metrics.is_set(datacenter, "enabled"):
        return {}
    return {"networkPolicies": {"monitoringNamespaces": namespaces}}
