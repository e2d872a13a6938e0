"""Merge the user's settings with an existing federation into the desired state.

Options and clusters that the user doesn't name stay as they are. Only ``meshkit leave`` removes datacenters, and
only ``meshkit promote`` changes the primary.

An omission must never make a gateway public. So an existing datacenter keeps each omitted setting of its gateways,
and a new one inherits the restrictions that all existing ones have.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from meshkit.base import kubernetes
from meshkit.base.errors import UsageError
from meshkit.base.events import Note
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.base.platforms.platform_catalog import list_features_with_values
from meshkit.mesh.consul import mesh_images
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.charts.official import chart_versions, gateway_api

_FEDERATION_OPTIONS = ("primary", "chart", "chart_version", "chart_repo", "image_registry")
"""Options that apply to the whole federation."""


def resolve(named: Federation, known: Federation | None, given: Mapping[str, Any] | None) -> Federation:
    """Return the desired state of the federation.

    ``given`` are the user's options, named like the fields of Datacenter and Federation. ``given`` is None if ``named``
    comes from a file, which contains all settings of its datacenters.
    """
    if known is None or named.chart_version != known.chart_version:
        chart_versions.refuse_defect(named.chart_version)
    if known is None:
        return switch_observer(switch_exports(named, is_wanted=named.service_exports), is_wanted=named.observer)
    _refuse_federation_changes(named, known, _get_named_primary(named, given))
    if get_chart(known).selects_consul and named.chart_version not in ("", known.chart_version):
        known = _remove_versions(known)
    before = {dc.name: dc for dc in known.datacenters}
    merged = [
        dc if given is None else _apply_options(before.get(dc.name, _add_namespace(dc, known)), dc.context, given)
        for dc in named.datacenters
    ]
    merged = [_keep_cluster_facts(dc, before.get(dc.name, dc)) for dc in merged]
    merged = [_keep_version(dc, before.get(dc.name, known.primary), known) for dc in merged]
    merged = [_keep_export_namespaces(dc, before.get(dc.name, known.primary)) for dc in merged]
    merged += find_unnamed(named, known)
    _refuse_datacenter_changes(merged, before)
    primary = known.primary.name
    # Keep the order, because the ports of the mesh probes' upstreams depend on it.
    places = {dc.name: place for place, dc in enumerate(known.datacenters)}
    ordered = sorted(
        (replace(dc, primary=dc.name == primary) for dc in merged), key=lambda dc: places.get(dc.name, len(places))
    )
    return replace(
        _merge_chart(named, known),
        name=known.name,
        datacenters=tuple(ordered),
        default_consul=known.default_consul,
        gitops=known.gitops or named.gitops,
        dns=named.dns,
        failover=named.failover,
        exposures=known.exposures,
        expose=named.expose,
        proxies=known.proxies,
        proxy_entries=named.proxy_entries,
        sites=known.sites,
        site_entries=named.site_entries,
        service_exports=switch_exports(known, is_wanted=named.service_exports).service_exports,
        export_zone=named.export_zone or known.export_zone,
        observer=switch_observer(known, is_wanted=named.observer).observer,
        promotion=known.promotion,
        former_primaries=tuple(
            each for each in known.former_primaries if not any(dc.name == each.datacenter for dc in ordered)
        ),
    )


def _get_named_primary(named: Federation, given: Mapping[str, Any] | None) -> str:
    """Return the primary that the user has chosen, or an empty string."""
    if given is not None:
        return given.get("primary") or ""
    return "" if named.has_default_primary else named.primary.name


def switch_exports(federation: Federation, *, is_wanted: bool | None) -> Federation:
    """Return a federation with or without ServiceExports. None leaves the choice as it is."""
    return federation if is_wanted is None else replace(federation, service_exports=is_wanted or None)


def switch_observer(federation: Federation, *, is_wanted: bool | None) -> Federation:
    """Return a federation with or without observers. None leaves the choice as it is."""
    return federation if is_wanted is None else replace(federation, observer=is_wanted or None)


def find_unnamed(named: Federation, known: Federation | None) -> tuple[Datacenter, ...]:
    """Return the existing datacenters that the user did not name."""
    names = {dc.name for dc in named.datacenters}
    return tuple(dc for dc in known.datacenters if dc.name not in names) if known else ()


def _add_namespace(dc: Datacenter, known: Federation) -> Datacenter:
    """Return a new datacenter with the federation's namespace."""
    return replace(dc, namespace=known.primary.namespace)


def _apply_options(dc: Datacenter, context: str, given: Mapping[str, Any]) -> Datacenter:
    options = {key: value for key, value in given.items() if key not in _FEDERATION_OPTIONS}
    return replace(dc, context=context, **options)


def _keep_cluster_facts(dc: Datacenter, before: Datacenter) -> Datacenter:
    """Return a datacenter with the settings that were chosen for its cluster when it joined.

    These settings are not chosen again, because the result could differ on another machine.
    """
    return replace(
        dc,
        servers=dc.servers or before.servers,
        gateways=dc.gateways or before.gateways,
        api_server=dc.api_server or before.api_server,
        values=_keep_chosen_values(dc.values, before),
        platform=dc.platform or before.platform,
        load_balancer=dc.load_balancer or before.load_balancer,
    )


def _keep_export_namespaces(dc: Datacenter, like: Datacenter) -> Datacenter:
    """Return a datacenter that admits more namespaces to ServiceExports only if the user has asked for that."""
    return replace(dc, export_namespaces=dc.export_namespaces or like.export_namespaces)


def _keep_chosen_values(values: Mapping[str, Any], before: Datacenter) -> Mapping[str, Any]:
    """Return the user's values with those that meshkit has added for the cluster, so that they are no change."""
    for feature in list_features_with_values(before.platform):
        if kubernetes.merge_values(before.values, feature.values) == before.values:
            values = kubernetes.merge_values(feature.values, values)
    return gateway_api.keep_choice(values, before.values)


def _keep_version(dc: Datacenter, like: Datacenter, known: Federation) -> Datacenter:
    """Return a datacenter with the Consul version that ``meshkit upgrade`` installed or that the lab needs, if any."""
    if not like.consul_version:
        return dc
    theirs = mesh_images.get_user_image(dc.values)
    if theirs and not mesh_images.has_version(mesh_images.get_version(theirs), like.consul_version):
        if known.gitops:
            return replace(dc, consul_version="")
        raise UsageError(
            f"values.global.image is {theirs}, but the federation uses Consul {like.consul_version}",
            hint="use that version in values.global.image, or install another version: "
            "meshkit upgrade --consul-version VERSION",
            scope=dc.name,
        )
    values = dc.values
    if not theirs and not get_chart(known).selects_consul:
        values = mesh_images.pin_version(values, like.consul_version, known.image_registry)
    return replace(
        dc,
        values=values,
        consul_version=like.consul_version,
        chart_version=like.chart_version,
        chart_path=like.chart_path,
    )


def _remove_versions(known: Federation) -> Federation:
    """Return a federation without the versions from ``meshkit upgrade``, because a new chart version replaces them."""
    datacenters = (replace(dc, consul_version="", chart_version="", chart_path="") for dc in known.datacenters)
    return replace(known, datacenters=tuple(datacenters))


def _merge_chart(named: Federation, known: Federation) -> Federation:
    """Return the federation with the user's chart and registry, or with the existing ones.

    Raise UsageError if the user selects the official chart for a federation with the light chart, or vice versa. Their
    StatefulSets have different immutable fields, and the charts handle tokens differently.
    """
    if named.chart and named.chart != known.chart:
        raise UsageError(
            f"the federation has the {known.chart_title} chart, which can't be changed",
            hint="leave out --chart and the key chart in mesh.yaml, "
            "or remove the federation and create a new one: meshkit destroy",
        )
    registry = named.image_registry or known.image_registry
    if not named.chart:
        return replace(known, image_registry=registry)
    repository = "" if named.chart_path else named.chart_repo or known.chart_repo
    version = named.chart_version or known.chart_version
    return replace(named, chart_version=version, chart_repo=repository, image_registry=registry)


def _refuse_datacenter_changes(datacenters: Sequence[Datacenter], before: Mapping[str, Datacenter]) -> None:
    """Raise UsageError for a new namespace or fewer servers, because Consul could lose its data or quorum."""
    for dc in datacenters:
        was = before.get(dc.name, dc)
        if dc.namespace != was.namespace:
            if was.primary:
                action = "remove the federation and create a new one: meshkit destroy"
            else:
                action = f"remove the datacenter and add it again: meshkit leave {dc.name}"
            raise UsageError(
                f"{dc.name} is in namespace {was.namespace} and can't be moved to {dc.namespace}",
                hint=f"keep the namespace, or {action}",
            )
        if dc.servers < was.servers:
            raise UsageError(
                f"{dc.name} has {was.servers} servers, and meshkit can't reduce their number to {dc.servers}",
                hint=f"use at least {was.servers} servers",
            )


def _refuse_federation_changes(named: Federation, known: Federation, primary: str) -> None:
    contexts = {dc.context: dc.name for dc in known.datacenters}
    for dc in named.datacenters:
        if known.find_site(dc.name):
            raise UsageError(
                f"a site already has the name {dc.name}",
                hint=f"choose another name for the datacenter: {dc.name}-2={shlex.quote(dc.context)}",
            )
        if contexts.get(dc.context, dc.name) != dc.name:
            raise UsageError(
                f"context {dc.context} is already in the federation as datacenter {contexts[dc.context]}",
                hint=f"use the existing name: {contexts[dc.context]}={shlex.quote(dc.context)}",
            )
    if primary and primary != known.primary.name:
        raise UsageError(
            f"the primary is {known.primary.name}, and this command can't change it to {primary}",
            hint=f"name {known.primary.name} as the primary, or none. To change the primary, run: "
            f"meshkit promote {primary}",
        )


KEPT_SETTINGS = (
    "gateway_internal",
    "gateway_source_ranges",
    "gateway_annotations",
    "gateway_address",
    "gateway_port",
    "admit_all_pods",
)
"""The settings that an existing datacenter keeps if the user omits them."""


def keep_restrictions(wanted: Federation, known: Federation | None, given: Mapping[str, Collection[str]]) -> Federation:
    """Return the desired state with the omitted settings. ``given`` are the user's fields by datacenter."""
    if known is None:
        return wanted
    before = {dc.name: dc for dc in known.datacenters}
    inherited = _find_common(known.datacenters)

    def complete(dc: Datacenter) -> Datacenter:
        settings = (
            {field: getattr(before[dc.name], field) for field in KEPT_SETTINGS} if dc.name in before else inherited
        )
        return replace(dc, **{field: value for field, value in settings.items() if field not in given.get(dc.name, ())})

    return replace(wanted, datacenters=tuple(map(complete, wanted.datacenters)))


def describe_new_restrictions(wanted: Federation, known: Federation) -> Iterator[Note]:
    """Yield a note for each new datacenter with restrictions, which it may have inherited."""
    names = {dc.name for dc in known.datacenters}
    for dc in wanted.datacenters:
        if dc.name not in names and (dc.gateway_internal or dc.gateway_source_ranges):
            kind = "internal" if dc.gateway_internal else "public"
            clients = ", ".join(dc.gateway_source_ranges) or "all addresses"
            yield Note(f"the gateway's load balancer will be {kind}, and admit {clients}", dc.name)


def _find_common(datacenters: Sequence[Datacenter]) -> dict[str, Any]:
    """Return the restrictions for a new datacenter. It needs all ranges, because each list may omit its own cluster."""
    common: dict[str, Any] = {"gateway_internal": all(dc.gateway_internal for dc in datacenters)}
    if all(dc.gateway_source_ranges for dc in datacenters):
        ranges = (each for dc in datacenters for each in dc.gateway_source_ranges)
        common["gateway_source_ranges"] = tuple(dict.fromkeys(ranges))
    return common
