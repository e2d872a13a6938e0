"""Choose the images of the official chart, whose versions follow from the chart's version."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from meshkit.base.model.federation import Datacenter, Federation
from meshkit.mesh.consul.common_values import Values
from meshkit.mesh.consul.mesh_images import get_global, get_version, has_version, replace_version
from meshkit.mesh.consul.versions import parse
from meshkit.mesh.federation.charts.official import chart_versions

OF_CHART = ("imageK8S", "imageConsulDataplane")
"""Values for images that have the same version as the official chart."""


def get_consul_version(federation: Federation, datacenter: Datacenter) -> str:
    """Return the Consul version from the last upgrade, or the official chart's default."""
    chart = federation.with_chart_of(datacenter).chart_version
    return datacenter.consul_version or chart_versions.consul_version(chart)


def get_server_image(federation: Federation, datacenter: Datacenter) -> str:
    """Return the default image of Consul's servers, without its registry."""
    return f"hashicorp/consul:{get_consul_version(federation, datacenter)}"


def create_image_values(federation: Federation, datacenter: Datacenter) -> Values:
    """Return the official chart's values for images from a mirror, or for a Consul that is newer than the chart's."""
    version = federation.with_chart_of(datacenter).chart_version
    if not federation.image_registry:
        is_newer = parse(get_consul_version(federation, datacenter)) > parse(chart_versions.consul_version(version))
        return {"global": {"image": get_server_image(federation, datacenter)}} if is_newer else {}
    product = f"{federation.image_registry}/hashicorp"
    return {
        "global": {
            "image": f"{federation.image_registry}/{get_server_image(federation, datacenter)}",
            "imageK8S": f"{product}/consul-k8s-control-plane:{version}",
            "imageConsulDataplane": f"{product}/consul-dataplane:{version}",
        },
        "telemetryCollector": {"image": f"{product}/consul-telemetry-collector:{chart_versions.COLLECTOR_VERSION}"},
    }


def follow_chart(values: Mapping[str, Any], before: str, after: str) -> Values:
    """Return Helm values with new tags for images that had the old chart's version. Keep other tags."""
    theirs = get_global(values)
    moved = {
        key: replace_version(str(theirs[key]), after)
        for key in OF_CHART
        if has_version(get_version(str(theirs.get(key))), before)
    }
    return {**values, "global": {**theirs, **moved}} if moved else dict(values)
