"""Determine which CRDs of the Gateway API the official chart installs, and which ones its injector needs.

The injector always runs a controller for the Gateway API, and exits if the cluster doesn't serve a kind that it
watches. The sources are the charts' ``crd-*-external.yaml`` and consul-k8s's ``gateway_controller.go``.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Any

from meshkit.base.kubernetes import get_value, merge_values
from meshkit.mesh.consul.common_values import Values

GROUP = "gateway.networking.k8s.io"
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


def needs_tcp_routes(version: str) -> bool:
    """Return whether a chart version has no value that stops the injector from watching TCPRoutes."""
    return version.startswith("1.")


def get_crds(version: str, values: Mapping[str, Any]) -> ChartCrds:
    """Return what a chart version installs and watches with these values."""

    def is_on(path: str, *, default: bool = False) -> bool:
        found = get_value(values, path)
        return default if found is None else bool(found)

    external = is_on(_EXTERNAL, default=True)
    non_standard = is_on(_NON_STANDARD)
    if needs_tcp_routes(version):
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


def create_exclusion(version: str, foreign: Mapping[str, Collection[str]]) -> Values:
    """Return the values with which the chart uses the CRDs of others. ``foreign`` has their API versions by kind."""
    if needs_tcp_routes(version):
        return _nest({_EXTERNAL: False, _NON_STANDARD: TCP_ROUTES not in foreign})
    return _nest({_INSTALL: False, _TCP: TCP_VERSION in foreign.get(TCP_ROUTES, ())})


def keep_choice(values: Mapping[str, Any], before: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the values with the earlier settings for these CRDs, unless ``values`` has its own."""
    paths = (_EXTERNAL, _NON_STANDARD, _INSTALL, _TCP)
    kept = {path: found for path in paths if (found := get_value(before, path)) is not None}
    is_set = any(get_value(values, path) is not None for path in paths)
    return values if is_set or not kept else merge_values(_nest(kept), values)


def _nest(flat: Mapping[str, Any]) -> Values:
    """Return nested values for dotted paths."""
    values: Values = {}
    for path, value in flat.items():
        *parents, key = path.split(".")
        inner = values
        for parent in parents:
            inner = inner.setdefault(parent, {})
        inner[key] = value
    return values
