"""Describe the official chart, assemble its parts, and choose the settings that the user left out.

Only this chart needs a version, the URL of each cluster's API server, and values for features of the clusters.
"""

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
from meshkit.mesh.consul import acl, mesh_images, server_rules, versions
from meshkit.mesh.federation.charts.chart_interface import ConsulChart, Gateways, Pods
from meshkit.mesh.federation.charts.official import (
    application_pods,
    chart_versions,
    gateway_api,
    gateway_registration,
    network_test,
    official_installation,
    official_preflight,
    official_removal,
    official_restore,
    official_source,
    official_upgrades,
    official_values,
    pod_webhook,
    resource_store,
    server_tokens,
)
from meshkit.mesh.federation.charts.official.official_installation import INJECTOR
from meshkit.mesh.federation.cluster_features import select_features
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.mesh_components import GATEWAYS, PROBES, SERVERS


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
    api_server = datacenter.api_server or _find_api_server(context, datacenter)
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


def _find_api_server(context: Context, datacenter: Datacenter) -> str:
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


OFFICIAL = ConsulChart(
    pods=Pods(
        workloads=(SERVERS, INJECTOR, GATEWAYS, PROBES),
        admitting=(SERVERS, INJECTOR),  # pods can't be created before the injector's webhook responds
        # After a server's restart, sidecars need up to a minute to reconnect, and would miss a gateway's new address.
        restarted_for_tokens=(INJECTOR, GATEWAYS, SERVERS, PROBES),
        restarted_after_restore=(PROBES,),  # the gateways have already restarted to log in
        placed_parts=official_values.PLACED_PARTS,
        spread_parts=("server",),
        requests={  # of versions 1.9 and 2.0
            "server": ("100m", "200Mi"),
            "meshGateway": ("100m", "100Mi"),
            "connectInject": ("50m", "200Mi"),
            "webhookCertManager": ("100m", "50Mi"),
        },
        reload_ca=False,
    ),
    gateways=Gateways(
        pods_service="",
        can_drain=False,
        are_ready_late=True,
        can_move=False,  # by at least 10 s
        registration=gateway_registration,
    ),
    # The chart's components get their tokens with service accounts. The primary needs the Secret with the replication
    # token too, because a Job creates this token there.
    tokens=acl.TokenSet(
        primary=("bootstrap", "replication", "probe"),
        secondary=("replication", "probe"),
        written=("probe",),
    ),
    metrics_token="consul-metrics-token",  # noqa: S106 - the name of a Secret
    # This makes the Job server-acl-init a hook. Otherwise, Argo CD re-creates the completed Job forever.
    argocd_values={"global": {"argocd": {"enabled": True}}},
    has_jobs=True,
    has_crds=True,
    selects_consul=True,
    starts_primary_first=False,
    promotion_obstacle="the pods of the official chart log in through the primary",
    complete_settings=complete_settings,
    create_server_rules=server_rules.create_for_official_chart,
    source=official_source,
    values=official_values,
    preflight=official_preflight,
    network_test=network_test,
    webhook=pod_webhook,
    installation=official_installation,
    config_entries=resource_store,
    application_pods=application_pods,
    upgrades=official_upgrades,
    server_tokens=server_tokens,
    restore=official_restore,
    removal=official_removal,
)
