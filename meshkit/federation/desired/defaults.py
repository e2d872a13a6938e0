"""Choose settings that the user left out: the chart, and each cluster's platform, API server and numbers of pods.

The desired state stores the chosen settings, because they could differ on another machine. Unreachable clusters are
skipped here, because preflight reports the problems of all clusters together.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Callable
from dataclasses import replace
from urllib.parse import urlsplit

from meshkit.backends.base.kube import Ref
from meshkit.consul import official, upgrades, versions
from meshkit.errors import MeshkitError
from meshkit.events import Note
from meshkit.federation.context import Context
from meshkit.federation.desired import cluster_defaults
from meshkit.federation.preflight import gateway_api
from meshkit.model.federation import OFFICIAL_CHART, Datacenter, Federation, host_port
from meshkit.platforms import catalog


def resolve_defaults(context: Context, on_error: Callable[[str, MeshkitError], None] = lambda *_: None) -> Context:
    """Choose the settings that the user left out. Return the context with the completed federation.

    ``on_error`` gets the name and the error of each datacenter whose cluster can't be read.
    """
    federation = context.federation
    placed = context.each(lambda dc: cluster_defaults.complete(context, dc, on_error))
    federation = replace(federation, datacenters=tuple(placed[dc.name] for dc in federation.datacenters))
    if not federation.chart:
        federation = replace(federation, chart=_chart(federation))
    if federation.official:
        if not federation.chart_version:
            _note_end_of_support(context)
        _note_chart(context)
        completed = context.each(lambda dc: _complete_official(context, dc), federation.datacenters)
        federation = replace(
            federation,
            chart_version=federation.chart_version or official.DEFAULT,
            datacenters=tuple(completed[dc.name] for dc in federation.datacenters),
        )
        federation = gateway_api.exclude_existing_crds(replace(context, federation=federation))
    else:
        chosen = context.each(lambda dc: cluster_defaults.choose_consul(context, dc), federation.datacenters)
        federation = replace(federation, datacenters=tuple(chosen[dc.name] for dc in federation.datacenters))
    return replace(context, federation=federation)


def _complete_official(context: Context, datacenter: Datacenter) -> Datacenter:
    """Return the datacenter with the settings that only the official chart needs."""
    api_server = datacenter.api_server or _api_server(context, datacenter)
    return cluster_defaults.add_feature_values(context, replace(datacenter, api_server=api_server))


def _note_end_of_support(context: Context) -> None:
    """Tell the user if the default chart installs a version of Consul that HashiCorp no longer supports.

    The default is the newest version that was tested with meshkit, which may not be the newest supported version.
    """
    why = upgrades.explain_end_of_support(official.consul_version(official.DEFAULT), context.clock.now().date())
    if why:
        newest = official.VERSIONS[-1]
        text = f"{why}, but meshkit has not been tested with a newer version yet"
        other = f"To install Consul {official.consul_version(newest)}, use --chart-version {newest}"
        context.observe(Note(f"{text}. {other}"))


def _note_chart(context: Context) -> None:
    """Tell the user if an existing federation's chart has a defect, or if a new federation's Consul is untested."""
    chart = context.federation.chart_version
    if defect := versions.CHART_DEFECTS.get(chart):
        text = f"the official chart {chart} has a defect: {defect.reason}"
        context.observe(Note(f"{text}. To replace the chart, run: meshkit upgrade --chart-version {defect.fixed_in}"))
    elif (why := upgrades.explain_untested(official.consul_version(chart))) and not context.state.identity():
        context.observe(Note(why))


def _chart(federation: Federation) -> str:
    """Return the official chart, or the light chart if all clusters are in the lab, which lacks the official images."""
    charts = {found.chart if (found := catalog.get_platform(dc.platform)) else "" for dc in federation.datacenters}
    return charts.pop() or OFFICIAL_CHART if len(charts) == 1 else OFFICIAL_CHART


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
        for address, port in zip(subset.get("addresses") or (), subset.get("ports") or (), strict=False):
            return f"https://{host_port(address['ip'], port['port'])}"
    return ""


def _is_loopback(url: str) -> bool:
    host = urlsplit(url).hostname or "localhost"
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost" or host.endswith(".localhost")
