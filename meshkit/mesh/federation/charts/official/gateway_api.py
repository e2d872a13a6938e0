"""Make the official chart use the Gateway API's CRDs that a cluster already has, or report why it can't.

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
from meshkit.mesh.consul.consul_names import CONSUL_RELEASE
from meshkit.mesh.federation.charts.official import gateway_crds
from meshkit.mesh.federation.charts.official.custom_resources import CRD_KIND, get_helm_release
from meshkit.mesh.federation.charts.official.gateway_crds import GATEWAYS, GROUP, TCP_ROUTES, ChartCrds
from meshkit.mesh.federation.context import Context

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
        found = _read(context, dc)
        version = context.federation.with_chart_of(dc).chart_version
        if found is None or not found.foreign or not _find_problem(dc, version, found):
            return dc
        exclusion = gateway_crds.create_exclusion(version, found.foreign)
        chosen = replace(dc, values=merge_values(exclusion, dc.values))
        if chosen == dc or _find_dropped(dc, version, found, chosen.values):
            return dc
        context.observe(Note("using the cluster's CRDs of the Gateway API instead of the chart's", dc.name))
        return chosen

    return replace(context.federation, datacenters=tuple(context.each(complete).values()))


def find_problems(context: Context, datacenters: Iterable[Datacenter]) -> Iterator[MeshkitError]:
    """Yield an error for each cluster in which Helm or the injector would fail because of these CRDs."""

    def check(dc: Datacenter) -> MeshkitError | None:
        found = _read(context, dc)
        return _find_problem(dc, context.federation.with_chart_of(dc).chart_version, found) if found else None

    yield from filter(None, context.each(check, datacenters).values())


def require_admission(kube: Kube, federation: Federation, datacenter: Datacenter, rendered: Sequence[Manifest]) -> None:
    """Raise MeshkitError if an admission policy denies one of the Gateway API's CRDs that the chart would create."""
    for crd in rendered:
        name = crd["metadata"]["name"]
        if crd["kind"] != CRD_KIND or not name.endswith(f".{GROUP}") or kube.get(Ref(CRD_KIND, name)):
            continue
        try:
            kube.validate(crd)
        except ConflictError:
            continue
        except MeshkitError as error:
            if not any(words in error.text for words in _DENIED):
                continue  # preflight reports missing permissions itself
            is_tcp = name.startswith(f"{TCP_ROUTES}.") and gateway_crds.needs_tcp_routes(federation.chart_version)
            raise MeshkitError(
                f"the cluster refuses the CRD {name} of the official chart {federation.chart_version}",
                hint=_create_hint(is_about_tcp=is_tcp),
                detail=error.text,
                scope=datacenter.name,
            ) from error


def _read(context: Context, dc: Datacenter) -> _Existing | None:
    """Return a cluster's CRDs. Return None if the chart has installed them, or after errors that preflight reports."""
    own = set[str]()
    foreign = dict[str, Collection[str]]()
    try:
        kube = context.kube[dc.name]
        if GROUP not in kube.api_groups():
            return _Existing()
        for kind in dict.fromkeys((GATEWAYS, *gateway_crds.KINDS)):
            crd = kube.get(Ref(CRD_KIND, f"{kind}.{GROUP}"))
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


def _get_crds(dc: Datacenter, version: str, values: Mapping[str, Any]) -> ChartCrds:
    platform = get_platform(dc.platform)
    return gateway_crds.get_crds(version, merge_values(platform.values if platform else {}, values))


def _find_dropped(dc: Datacenter, version: str, found: _Existing, values: Mapping[str, Any]) -> list[str]:
    """Return the release's CRDs that Helm would delete with other values."""
    return [f"{kind}.{GROUP}" for kind in found.own if kind not in _get_crds(dc, version, values).installed]


def _find_problem(dc: Datacenter, version: str, found: _Existing) -> MeshkitError | None:
    chart = _get_crds(dc, version, dc.values)
    exclusion = gateway_crds.create_exclusion(version, found.foreign)
    better = merge_values(dc.values, exclusion)
    setting = f"add this to datacenters.{dc.name}.values in mesh.yaml: {json.dumps(exclusion)}"
    if dropped := _find_dropped(dc, version, found, better):
        keep = f"{kubectl(dc.context)} annotate crd {' '.join(dropped)} helm.sh/resource-policy=keep"
        setting += f". Before the next run, keep Helm from deleting its own CRDs with their resources: {keep}"
    if taken := [kind for kind in chart.installed if kind in found.foreign]:
        text = f"the official chart {version} would install CRDs of the Gateway API that already exist"
        return MeshkitError(f"{text}: {', '.join(taken)}", hint=setting, scope=dc.name)
    if missing := _find_unserved(chart, found):
        remaining = _find_unserved(_get_crds(dc, version, better), found)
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
