"""Choose the settings of the official chart that the user left out: its version, API servers and values."""

from __future__ import annotations

import ipaddress
from dataclasses import replace
from urllib.parse import urlsplit

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Note
from meshkit.base.kubernetes import merge_values
from meshkit.base.model.federation import Datacenter, Federation, host_port
from meshkit.base.platforms.platform_catalog import list_features_with_values
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.consul import mesh_images, versions
from meshkit.mesh.federation.charts.official import chart_versions, gateway_api
from meshkit.mesh.federation.cluster_features import select_features
from meshkit.mesh.federation.context import Context


def complete_settings(context: Context) -> Federation:
    """Return the federation with these settings. Tell the user about known problems of the chart's version."""
    federation = context.federation
    _note_defect(context)
    completed = context.each(lambda dc: _complete_datacenter(context, dc))
    if not federation.chart_version:
        completed = {name: _choose_newest_patch(dc) for name, dc in completed.items()}
    federation = replace(
        federation,
        chart_version=federation.chart_version or chart_versions.DEFAULT,
        datacenters=tuple(completed[dc.name] for dc in federation.datacenters),
    )
    return gateway_api.exclude_existing_crds(replace(context, federation=federation))


def _complete_datacenter(context: Context, datacenter: Datacenter) -> Datacenter:
    """Return the datacenter with the settings that only the official chart needs."""
    api_server = datacenter.api_server or _api_server(context, datacenter)
    return _add_feature_values(context, replace(datacenter, api_server=api_server))


def _choose_newest_patch(datacenter: Datacenter) -> Datacenter:
    """Return the datacenter with the security fixes that Consul got after the default chart's release."""
    if mesh_images.get_user_image(datacenter.values):
        return datacenter
    series = versions.get_series(chart_versions.consul_version(chart_versions.DEFAULT))
    return replace(datacenter, consul_version=versions.CONSUL[series].latest)


def _note_defect(context: Context) -> None:
    """Tell the user if an existing federation's chart has a defect."""
    chart = context.federation.chart_version
    if defect := versions.CHART_DEFECTS.get(chart):
        text = f"the official chart {chart} has a defect: {defect.reason}"
        context.observe(Note(f"{text}. To replace the chart, run: meshkit upgrade --chart-version {defect.fixed_in}"))


def _api_server(context: Context, datacenter: Datacenter) -> str:
    """Return the API server's URL from the kubeconfig, or from the cluster if the kubeconfig has a loopback address.

    kind and tunnels use loopback addresses. Return an empty string if the URL is unknown.
    """
    try:
        kube = context.kube[datacenter.name]
        if not _is_loopback(kube.server):
            return kube.server
        found = kube.get(Ref("Endpoints", "kubernetes", "default")) or {}
    except MeshkitError:
        return ""
    for subset in found.get("subsets") or ():
        addresses = subset.get("addresses")
        ports = subset.get("ports")
        if addresses and ports:
            return f"https://{host_port(addresses[0]['ip'], ports[0]['port'])}"
    return ""


def _is_loopback(url: str) -> bool:
    host = urlsplit(url).hostname or "localhost"
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost" or host.endswith(".localhost")


def _add_feature_values(context: Context, datacenter: Datacenter) -> Datacenter:
    """Return the datacenter with the values that the official chart needs in its cluster. The user's values win."""
    candidates = list_features_with_values(datacenter.platform)
    try:
        features = select_features(context.kube[datacenter.name], candidates) if candidates else []
    except MeshkitError:
        return datacenter
    for feature in features:
        datacenter = replace(datacenter, values=merge_values(feature.values, datacenter.values))
    return datacenter
