"""Create the Helm values of the light chart."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from meshkit.base.kubernetes import get_value, merge_values
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.mesh.consul import common_values, gateway_service, mesh_images, pod_placement, versions
from meshkit.mesh.consul.common_values import Values, create_common_values, refer_to_token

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
            "wanAddress": {"followService": gateway_service.is_from_service(datacenter)},
        },
        **_admit_monitoring(datacenter),
    }
    own = merge_values(own, _create_images(federation, datacenter))
    own = merge_values(own, pod_placement.create_values(PLACED_PARTS))
    return merge_values(merge_values(create_common_values(federation, datacenter, addresses), own), datacenter.values)


def create_objects(*_: object) -> tuple[Manifest, ...]:
    """Return nothing, because the chart needs only Secrets."""
    return ()


def count_pods(datacenter: Datacenter) -> dict[str, int]:
    """Return the numbers of servers and gateways."""
    return {"server": datacenter.servers, "meshGateway": datacenter.gateways}


def get_consul_version(federation: Federation, datacenter: Datacenter) -> str:
    """Return the Consul version from the last upgrade, or the one with which the federation was created."""
    return datacenter.consul_version or federation.default_consul or versions.DEFAULTS.consul


def get_probe_consul_image(federation: Federation, datacenter: Datacenter) -> str:
    """Return the image of the datacenter's Consul version, or an empty string if it is the charts' default."""
    image = f"hashicorp/consul:{get_consul_version(federation, datacenter)}"
    if image == mesh_images.CONSUL and not federation.image_registry:
        return ""
    return f"{federation.image_registry or mesh_images.DEFAULT}/{image}"


def _create_images(federation: Federation, datacenter: Datacenter) -> Values:
    """Return the values for images from a mirror, and for versions that differ from the chart's defaults."""
    registry = federation.image_registry
    consul = get_probe_consul_image(federation, datacenter)
    envoy = mesh_images.get_envoy_image(datacenter, get_consul_version(federation, datacenter))
    chosen = {}
    if consul and (registry or not federation.chart_path):  # a user's copy of the chart keeps its own Consul
        chosen["image"] = consul
    if registry or envoy != mesh_images.ENVOY:
        chosen["imageEnvoy"] = f"{registry or mesh_images.DEFAULT}/{envoy}"
    return {"global": chosen}


def _admit_monitoring(datacenter: Datacenter) -> dict[str, Any]:
    """Return the values that admit the same namespaces to the light chart's metrics as to the mesh probe's."""
    namespaces = get_value(datacenter.probe, "monitoring.namespaces")
    if namespaces is None or not common_values.has_metrics_value(datacenter, "enabled"):
        return {}
    return {"networkPolicies": {"monitoringNamespaces": namespaces}}
