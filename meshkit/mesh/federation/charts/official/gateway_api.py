"""Make the official chart use the Gateway API's CRDs that a cluster already has, or report why it can't.

The injector always runs a controller for the Gateway API, and exits if the cluster doesn't serve a kind that it
watches. Which CRDs the chart installs, and which ones the injector watches, depends on the chart's version and
values. The sources are the charts' ``crd-*-external.yaml`` and consul-k8s's ``gateway_controller.go``.

meshkit never takes over or deletes the CRDs of others. It also never removes a CRD from its own release, because Helm
would delete the CRD with all its resources.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from meshkit.base.errors import ConflictError, MeshkitError
from meshkit.base.events import Note
from meshkit.base.kubernetes import get_value, kubectl, merge_values
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.base.platforms.platform_catalog import get_platform
from meshkit.clusters.backends.client_protocols import Kube, Manifest, Ref
from meshkit.mesh.consul import versions
from meshkit.mesh.consul.common_values import Values, nest_values
from meshkit.mesh.consul.consul_names import CONSUL_RELEASE
from meshkit.mesh.federation.charts.official.custom_resources import CRD_KIND, GATEWAY_GROUP, get_helm_release
from meshkit.mesh.federation.context import Context

GATEWAYS = "gateways"
TCP_ROUTES = "tcproutes"
TCP_VERSION = "v1alpha2"
_STANDARD = ("gatewayclasses", GATEWAYS, "httproutes", "referencegrants")
KINDS = (*_STANDARD, TCP_ROUTES, "grpcroutes", "tlsroutes", "udproutes")
"""The plural names of all kinds that a version of the chart can install."""

_EXTERNAL = "connectInject.apiGateway.manageExternalCRDs"
_NON_STANDARD = "connectInject.apiGateway.manageNonStandardCRDs"
_INSTALL = "global.installK8sNetworkingCRDs"
_TCP = "global.crds.enableTcpRoute"


@dataclass(frozen=True)
class ChartCrds:
    """The kinds whose CRDs the chart installs, and the API version of each kind that the injector watches."""

    installed: Collection[str]
    watched: Mapping[str, str]


def _needs_tcp_routes(version: str) -> bool:
    """Return whether a chart version has no value that stops the injector from watching TCPRoutes."""
    return version.startswith("1.")


def get_crds(version: str, values: Mapping[str, Any]) -> ChartCrds:
    """Return what a chart version installs and watches with these values."""

    def is_on(path: str, *, default: bool = False) -> bool:
        found = get_value(values, path)
        return default if found is None else bool(found)

    external = is_on(_EXTERNAL, default=True)
    non_standard = is_on(_NON_STANDARD)
    if _needs_tcp_routes(version):
        watched = dict.fromkeys(_STANDARD, "v1beta1") | {TCP_ROUTES: TCP_VERSION}
        if external:
            return ChartCrds(KINDS, watched)
        return ChartCrds((TCP_ROUTES,) if non_standard else (), watched)
    installs = (external or non_standard) and is_on(_INSTALL, default=True)
    has_tcp = is_on(_TCP, default=True)
    if is_on("global.openshift.enabled"):
        is_old = not is_on("global.openshift.isOcpGreaterthan4_18")
        installs = installs and is_old
        has_tcp = is_old and is_on("global.openshift.crds.enableTcpRoute")
    watched = dict.fromkeys(_STANDARD, "v1") | {"referencegrants": "v1beta1"}
    watched |= {TCP_ROUTES: TCP_VERSION} if has_tcp else {}
    return ChartCrds(tuple(watched) if installs else (), watched)


def _create_exclusion(version: str, foreign: Mapping[str, Collection[str]]) -> Values:
    """Return the values with which the chart uses the CRDs of others. ``foreign`` has their API versions by kind."""
    if _needs_tcp_routes(version):
        return nest_values({_EXTERNAL: False, _NON_STANDARD: TCP_ROUTES not in foreign})
    return nest_values({_INSTALL: False, _TCP: TCP_VERSION in foreign.get(TCP_ROUTES, ())})


def keep_choice(values: Mapping[str, Any], before: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the values with the earlier settings for these CRDs, unless ``values`` has its own."""
    paths = (_EXTERNAL, _NON_STANDARD, _INSTALL, _TCP)
    kept = {path: found for path in paths if (found := get_value(before, path)) is not None}
    is_set = any(get_value(values, path) is not None for path in paths)
    return values if is_set or not kept else merge_values(nest_values(kept), values)


_CHART_LABELS = {"app": "consul", "release": CONSUL_RELEASE}
_DENIED = ("denied request", "denied the request")
"""Parts of the errors of admission policies and of webhooks."""


@dataclass(frozen=True)
class _Existing:
    """The kinds whose CRDs belong to Consul's release, and the served API versions of those that belong to others."""

    own: Collection[str] = ()
    foreign: Mapping[str, Collection[str]] = field(default_factory=dict)


def exclude_existing_crds(context: Context) -> Federation:
    """Return the federation with values that keep the chart from installing existing CRDs. The user's values win."""

    def complete(dc: Datacenter) -> Datacenter:
        found = _read_crds(context, dc)
        version = context.federation.with_chart_of(dc).chart_version
        if found is None or not found.foreign or not _find_problem(dc, version, found):
            return dc
        exclusion = _create_exclusion(version, found.foreign)
        chosen = replace(dc, values=merge_values(exclusion, dc.values))
        if chosen == dc or _find_dropped(dc, version, found, chosen.values):
            return dc
        context.observe(Note("using the cluster's CRDs of the Gateway API instead of the chart's", dc.name))
        return chosen

    return replace(context.federation, datacenters=tuple(context.each(complete).values()))


def find_problems(context: Context, datacenters: Iterable[Datacenter]) -> Iterator[MeshkitError]:
    """Yield an error for each cluster in which Helm or the injector would fail because of these CRDs."""

    def check(dc: Datacenter) -> MeshkitError | None:
        found = _read_crds(context, dc)
        return _find_problem(dc, context.federation.with_chart_of(dc).chart_version, found) if found else None

    yield from filter(None, context.each(check, datacenters).values())


def require_admission(kube: Kube, federation: Federation, datacenter: Datacenter, rendered: Sequence[Manifest]) -> None:
    """Raise MeshkitError if an admission policy denies one of the Gateway API's CRDs that the chart would create."""
    for crd in rendered:
        name = crd["metadata"]["name"]
        if crd["kind"] != CRD_KIND or not name.endswith(f".{GATEWAY_GROUP}") or kube.get(Ref(CRD_KIND, name)):
            continue
        try:
            kube.validate(crd)
        except ConflictError:
            continue
        except MeshkitError as error:
            if not any(words in error.text for words in _DENIED):
                continue  # preflight reports missing permissions itself
            is_tcp = name.startswith(f"{TCP_ROUTES}.") and _needs_tcp_routes(federation.chart_version)
            raise MeshkitError(
                f"the cluster refuses the CRD {name} of the official chart {federation.chart_version}",
                hint=_create_hint(is_about_tcp=is_tcp),
                detail=error.text,
                scope=datacenter.name,
            ) from error


def _read_crds(context: Context, dc: Datacenter) -> _Existing | None:
    """Return a cluster's CRDs. Return None if the chart has installed them, or after errors that preflight reports."""
    own = set[str]()
    foreign = dict[str, Collection[str]]()
    try:
        kube = context.kube[dc.name]
        if GATEWAY_GROUP not in kube.api_groups():
            return _Existing()
        for kind in dict.fromkeys((GATEWAYS, *KINDS)):
            crd = kube.get(Ref(CRD_KIND, f"{kind}.{GATEWAY_GROUP}"))
            if crd and _is_own(context.federation, dc, crd):
                if kind == GATEWAYS:
                    return None
                own.add(kind)
            elif crd:
                foreign[kind] = [version["name"] for version in crd["spec"]["versions"] if version.get("served")]
    except MeshkitError:
        return None
    return _Existing(own, foreign)


def _is_own(federation: Federation, dc: Datacenter, crd: Manifest) -> bool:
    """Return whether a CRD belongs to Consul's release. Argo CD creates objects without Helm's annotations."""
    release = get_helm_release(crd)
    if release or not federation.gitops:
        return release == f"{dc.namespace}/{CONSUL_RELEASE}"
    return _CHART_LABELS.items() <= (get_value(crd, "metadata.labels") or {}).items()


def _get_crds_on_platform(dc: Datacenter, version: str, values: Mapping[str, Any]) -> ChartCrds:
    platform = get_platform(dc.platform)
    return get_crds(version, merge_values(platform.values if platform else {}, values))


def _find_dropped(dc: Datacenter, version: str, found: _Existing, values: Mapping[str, Any]) -> list[str]:
    """Return the release's CRDs that Helm would delete with other values."""
    installed = _get_crds_on_platform(dc, version, values).installed
    return [f"{kind}.{GATEWAY_GROUP}" for kind in found.own if kind not in installed]


def _find_problem(dc: Datacenter, version: str, found: _Existing) -> MeshkitError | None:
    chart = _get_crds_on_platform(dc, version, dc.values)
    exclusion = _create_exclusion(version, found.foreign)
    better = merge_values(dc.values, exclusion)
    setting = f"add this to datacenters.{dc.name}.values in mesh.yaml: {json.dumps(exclusion)}"
    if dropped := _find_dropped(dc, version, found, better):
        keep = f"{kubectl(dc.context)} annotate crd {' '.join(dropped)} helm.sh/resource-policy=keep"
        setting += f". Before the next run, keep Helm from deleting its own CRDs with their resources: {keep}"
    if taken := [kind for kind in chart.installed if kind in found.foreign]:
        text = f"the official chart {version} would install CRDs of the Gateway API that already exist"
        return MeshkitError(f"{text}: {', '.join(taken)}", hint=setting, scope=dc.name)
    if missing := _find_unserved(chart, found):
        remaining = _find_unserved(_get_crds_on_platform(dc, version, better), found)
        names = ", ".join(f"{kind} {chart.watched[kind]}" for kind in missing)
        return MeshkitError(
            f"the injector of the official chart {version} needs kinds of the Gateway API that the cluster doesn't "
            f"serve: {names}",
            hint=_create_hint(is_about_tcp=remaining == [TCP_ROUTES]) if remaining else setting,
            scope=dc.name,
        )
    return None


def _find_unserved(chart: ChartCrds, found: _Existing) -> list[str]:
    others = (kind for kind in chart.watched if kind not in chart.installed)
    return [kind for kind in others if chart.watched[kind] not in found.foreign.get(kind, ())]


def _create_hint(*, is_about_tcp: bool) -> str:
    newest = f"--chart-version {versions.DEFAULTS.chart}"
    if is_about_tcp:
        return f"use a chart that needs no TCPRoutes: {newest}, or --chart light"
    return f"install the standard CRDs of Gateway API 1.0 or later and use {newest}, or use --chart light"
