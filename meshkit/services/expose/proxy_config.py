"""Derive the places of proxies and their configurations from a federation, and read what the clusters have stored.

Each namespace that serves or calls an exposure is a place with proxies. meshkit derives their configuration from the
exposures and the site. For the shared proxies of ServiceExports, it derives only the settings of their controller,
which then writes the configuration. All these documents are JSON in ConfigMaps.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from typing import TypeVar

from meshkit.base.config import proxy_settings
from meshkit.base.errors import MeshkitError
from meshkit.base.files import formats
from meshkit.base.kubernetes import get_value, kubectl
from meshkit.base.model.exposure import SHARED_NAMESPACE, Exposure, Place, ProxySettings
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.consul.consul_names import GATEWAY_CONTAINER_PORT, GATEWAY_SERVICE, HTTPS_PORT, SERVER_API
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.state_files import DAMAGE
from meshkit.services.expose.planning import exposure_objects, site_configs
from meshkit.services.expose.planning.site_configs import ENDPOINT_RANGES, POLICY_ENTRIES, ControllerSettings, Site
from meshkit.services.expose.pod.proxy_names import CONFIG_KEY, PROXY
from meshkit.services.expose.pod.proxy_view import Json

T = TypeVar("T")


def read_document(context: Context, dc: Datacenter, name: str, parse: Callable[..., T]) -> tuple[T, str]:
    """Return ``parse(**document)`` and the ConfigMap's resourceVersion, which is empty if it doesn't exist."""
    found = context.kube[dc.name].get(Ref("ConfigMap", name, dc.namespace))
    formats.PROXIES.check_object(found, "ConfigMap", dc.name)
    try:
        return (
            (parse(**json.loads(found["data"][CONFIG_KEY])), found["metadata"]["resourceVersion"])
            if found
            else (parse(), "")
        )
    except DAMAGE as error:
        hint = (
            f"delete it, so that meshkit writes it again: {kubectl(dc.context, dc.namespace)} delete configmap {name}"
        )
        raise MeshkitError(f"ConfigMap {name} is damaged", hint=hint, scope=dc.name) from error


MONITORING_NAMESPACES = ("monitoring",)
"""The default of monitoring.namespaces in the mesh probe's chart."""

MAX_POLICY_ENTRIES = {"eks": 24, "lab": 24}
"""By platform: https://docs.aws.amazon.com/eks/latest/userguide/cni-network-policy.html. The lab gets EKS's rules."""


def find_places(exposed: Iterable[Exposure], datacenter: str = "") -> list[Place]:
    """Return the namespaces that need proxies, in one datacenter or in all."""
    return sorted(
        {place for each in exposed for place in (*each.servers, *each.callers) if datacenter in ("", place.datacenter)}
    )


def create_config(federation: Federation, dc: Datacenter, place: Place) -> Json:
    """Return the configuration of a namespace's own proxies."""
    return site_configs.create_config(describe_site(federation, dc, place), federation.exposures)


def describe_site(federation: Federation, dc: Datacenter, place: Place) -> Site:
    """Return what the configuration of a namespace's proxies needs in addition to the exposures."""
    settings = federation.get_proxy_settings(place)
    options: Json = {"limits": get_limits(settings), **proxy_settings.get_telemetry_config(settings)}
    if service := get_chart(federation).gateways.pods_service:
        options["gateway_pods"] = {"host": f"{service}.{dc.namespace}.svc", "port": GATEWAY_CONTAINER_PORT}
    if dc.platform in MAX_POLICY_ENTRIES:
        options[POLICY_ENTRIES] = MAX_POLICY_ENTRIES[dc.platform]
    if dc.export_endpoints and federation.is_shared(place):
        options[ENDPOINT_RANGES] = dc.export_endpoints
    return Site(
        datacenter=dc.name,
        namespace=place.namespace,
        consul_namespace=dc.namespace,
        consul=f"{SERVER_API}.{dc.namespace}.svc:{HTTPS_PORT}",
        gateway=f"{GATEWAY_SERVICE}.{dc.namespace}.svc",
        gateway_port=dc.gateway_port,
        scrapers=_list_scrapers(dc),
        options=options,
    )


def list_policy_warnings(federation: Federation, dc: Datacenter, place: Place) -> list[str]:
    """Return a warning for each caller of a namespace's own proxies that loses ports on EKS."""
    texts = exposure_objects.describe_excess(describe_site(federation, dc, place), federation.exposures, {})
    fix = "delete these exposures and expose them again with equal callers, which gives them adjacent ports"
    return [f"in namespace {place.namespace}, {text}; {fix}" for text in texts.values()]


def describe_controller(federation: Federation, dc: Datacenter) -> ControllerSettings:
    """Return the settings with which a cluster's controller configures the shared proxies."""
    return ControllerSettings(
        site=describe_site(federation, dc, Place(dc.name, SHARED_NAMESPACE)),
        clusters=[each.name for each in federation.datacenters],
        zone=federation.zone,
        namespaces=dc.export_namespaces,
    )


def read_config(context: Context, place: Place) -> Json:
    """Return the configuration that a namespace's proxies must have. For shared proxies, that is the controller's."""
    dc = context.get_cluster(place.datacenter)
    own = create_config(context.federation, dc, place)
    if not context.federation.is_shared(place):
        return own
    return read_document(context, replace(dc, namespace=place.namespace), PROXY, dict)[0] or own


def get_limits(settings: ProxySettings) -> dict[str, int]:
    """Return the limits that one proxy pod enforces."""
    applied = proxy_settings.add_defaults(settings)
    return {
        "connections": applied.connections,
        "memory_bytes": applied.memory_limit_bytes,
        "window_bytes": applied.window_bytes,
    }


def _list_scrapers(dc: Datacenter) -> Sequence[str]:
    """Return the namespaces that may read the metrics, which are the same as for the mesh probe."""
    if get_value(dc.probe, "monitoring.enabled") is False:
        return ()
    namespaces = get_value(dc.probe, "monitoring.namespaces")
    return MONITORING_NAMESPACES if namespaces is None else list(namespaces)
