"""Create the Helm values for a datacenter's releases: Consul, the mesh probe and its schedule."""

from __future__ import annotations

from collections.abc import Mapping

from meshkit.base.kubernetes import merge_values
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.mesh.consul import common_values, gateway_service, mesh_images, pod_placement
from meshkit.mesh.consul.common_values import Values, refer_to_token, upstream_ports
from meshkit.mesh.consul.consul_names import CA, CONSUL_RELEASE, probe_service
from meshkit.mesh.federation.charts.chart_choice import get_chart

SCHEDULE_IMAGES = ("imagePython", "imagePullPolicy", "imagePullSecrets")
"""Helm values that the charts of the probe and its schedule have in common."""

PROBE_IMAGES = {
    "image": "imageEnvoy",
    "imageConsul": "image",
    "imagePullPolicy": "imagePullPolicy",
    "imagePullSecrets": "imagePullSecrets",
}
"""Image values of the probe's chart, with the Consul chart's ``global`` values that override them."""


def consul_values(federation: Federation, datacenter: Datacenter, addresses: Mapping[str, str]) -> Values:
    """Return the values for the Consul release. ``addresses`` are the gateways' public addresses by datacenter."""
    return get_chart(federation).values.create_values(federation, datacenter, addresses)


def probe_values(federation: Federation, datacenter: Datacenter, archive: str, keeper_archive: str = "") -> Values:
    """Return the values for the probe's release. The archives are the ConfigMaps with the agent and the keeper."""
    values = {
        **choose_probe_images(federation, datacenter),
        "service": probe_service(datacenter.name),
        "datacenter": datacenter.name,
        "consulName": CONSUL_RELEASE,
        "caCert": {"secretName": CA, "secretKey": "tls.crt"},
        "aclToken": refer_to_token("probe"),
        "upstreams": [
            {"service": probe_service(other.name), "datacenter": other.name, "port": port}
            for other, port in upstream_ports(federation, datacenter).items()
        ],
        "agent": {"archive": archive, "federation": federation.name},
        "keeper": {
            "archive": keeper_archive,
            "primary": federation.primary.name,
            "gateway": _create_gateway_values(federation, datacenter),
        },
        **common_values.create_monitoring_values(datacenter, server_token=get_chart(federation).metrics_token),
    }
    return merge_values(values, datacenter.probe)


def _create_gateway_values(federation: Federation, datacenter: Datacenter) -> Values:
    """Return the keeper's values for the mesh gateway's address."""
    values: Values = {"followService": gateway_service.is_from_service(datacenter)}
    if get_chart(federation).gateways.can_move:
        values |= {"registers": True, "aclToken": refer_to_token("mesh-gateway")}
    return values


def schedule_values(federation: Federation, datacenter: Datacenter, archive: str) -> Values:
    """Return the values for the schedule's release, except for the list of probes."""
    ours = {key: value for key, value in choose_probe_images(federation, datacenter).items() if key in SCHEDULE_IMAGES}
    theirs = {key: datacenter.probe[key] for key in SCHEDULE_IMAGES if key in datacenter.probe}
    return {
        **ours,
        **theirs,
        **pod_placement.get_probe_values(datacenter),
        "source": datacenter.name,
        "service": probe_service(datacenter.name),
        "consulName": CONSUL_RELEASE,
        "archive": archive,
        "caCert": {"secretName": CA, "secretKey": "tls.crt"},
        "aclToken": refer_to_token("probe"),
    }


def choose_probe_images(federation: Federation, datacenter: Datacenter) -> Values:
    """Return the probe's image values, from the user's values for Consul or from the mirror."""
    theirs = mesh_images.get_global(datacenter.values)
    own = get_probe_images(federation, datacenter)
    return own | {key: theirs[name] for key, name in PROBE_IMAGES.items() if theirs.get(name)}


def get_probe_images(federation: Federation, datacenter: Datacenter) -> Values:
    """Return the probe chart's values for images from a mirror, and for those that differ from its defaults."""
    chart = get_chart(federation)
    envoy = mesh_images.get_envoy_image(datacenter, chart.values.get_consul_version(federation, datacenter))
    chosen = {}
    if federation.image_registry or envoy != mesh_images.ENVOY:
        chosen["image"] = f"{federation.image_registry or mesh_images.DEFAULT}/{envoy}"
    if consul := chart.values.get_probe_consul_image(federation, datacenter):
        chosen["imageConsul"] = consul
    if federation.image_registry:
        chosen["imagePython"] = mesh_images.get_python_image(federation)
    return chosen
