"""Define the desired state of a federation."""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from meshkit.base.model.exposure import (
    SHARED_NAMESPACE,
    STANDARD_ZONE,
    ExposeRequest,
    Exposure,
    Place,
    ProxySettings,
    SharedExposure,
    Site,
    SiteEntry,
    expose_controllers,
    list_shared_places,
)

DEFAULT_NAMESPACE = "consul"
DEFAULT_FEDERATION = "mesh"
LIGHT_CHART = "light"
OFFICIAL_CHART = "hashicorp"
GATEWAY_PORT = 443
CONSUL_VERSION_LABEL = "meshkit.dev/consul-version"
"""The label of a lab node with the version of its Consul image."""


def format_range(address: str) -> str:
    """Return the range that contains only this address."""
    return f"{address}/{128 if ':' in address else 32}"


def host_port(host: str, port: int) -> str:
    """Join host and port, with brackets around an IPv6 address."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def is_address(host: str) -> bool:
    """Return whether a host is an IP address."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


@dataclass(frozen=True)
class Datacenter:
    """The desired state of one Consul datacenter, which runs in one Kubernetes cluster."""

    name: str
    context: str
    primary: bool = False
    namespace: str = DEFAULT_NAMESPACE
    servers: int = 1
    gateways: int = 1
    """The numbers of Consul servers and mesh gateways. They are 0 until meshkit chooses them for the cluster."""
    gateway_port: int = GATEWAY_PORT
    gateway_internal: bool = False
    gateway_source_ranges: tuple[str, ...] = ()
    gateway_annotations: Mapping[str, str] = field(default_factory=dict, hash=False, compare=True)
    gateway_address: str = ""
    """The mesh gateways' public address, if it differs from the load balancer's address."""
    api_server: str = ""
    """The URL at which the primary's Consul servers reach this cluster's API server, for the official chart."""
    consul_version: str = ""
    """The Consul version that ``meshkit upgrade`` installed or that a lab cluster needs, or empty."""
    chart_version: str = ""
    chart_path: str = ""
    """``chart_version`` and ``chart_path`` override the federation's chart during an upgrade."""
    platform: str = ""
    load_balancer: str = ""
    """The keys of the platform and the load balancer in ``platforms.yaml``, or empty until detected."""
    values: Mapping[str, Any] = field(default_factory=dict, hash=False, compare=True)
    """The user's Helm values for Consul. They override meshkit's."""
    probe: Mapping[str, Any] = field(default_factory=dict, hash=False, compare=True)
    """The user's Helm values for the mesh probe."""
    export_namespaces: tuple[str, ...] = ()
    """Patterns for the namespaces that take part in ServiceExports (default: all except those of the system)."""
    export_endpoints: Mapping[str, list[str]] = field(default_factory=dict, hash=False, compare=True)
    """The CIDRs to which exported Services without a selector may lead, by namespace."""
    admit_all_pods: bool = False
    """Whether the user accepts that all pods can call the imports, if the cluster doesn't enforce NetworkPolicies."""

    @property
    def has_keeper(self) -> bool:
        """Return False if the user has turned the keeper off."""
        keeper = self.probe.get("keeper")
        return not (isinstance(keeper, Mapping) and keeper.get("enabled") is False)

    @classmethod
    def from_json(cls, entry: Mapping[str, Any]) -> Datacenter:
        """Create a datacenter from parsed JSON. Raise TypeError for unknown keys."""
        values: dict[str, Any] = {k: tuple(v) if isinstance(v, list) else v for k, v in entry.items()}
        return cls(**values)


@dataclass(frozen=True)
class Promotion:
    """An unfinished change of the primary from ``old`` to ``new``."""

    old: str
    new: str
    lost: tuple[str, ...] = ()
    """The unreachable datacenters that leave the federation."""
    root: str = ""
    """The ID of the mesh's root CA if its key was lost with the old primary, or empty."""

    @property
    def is_forced(self) -> bool:
        """Return whether the old primary takes no part."""
        return self.old in self.lost

    @property
    def command(self) -> str:
        """Return the command that continues the promotion."""
        return f"meshkit promote {self.new}{' --unreachable' if self.is_forced else ''}"

    def __str__(self) -> str:
        return f"from {self.old} to {self.new}"

    @classmethod
    def from_json(cls, entry: Mapping[str, Any]) -> Promotion:
        """Create a promotion from parsed JSON. Raise TypeError for unknown keys."""
        return cls(**{**entry, "lost": tuple(entry["lost"])})


@dataclass(frozen=True)
class Federation:
    """The desired state of a federation. Its datacenters trust one CA, and exactly one of them is primary."""

    name: str
    datacenters: tuple[Datacenter, ...]
    chart: str = LIGHT_CHART
    """``light`` (included in meshkit), ``hashicorp`` (the official chart), or empty until resolved."""
    chart_path: str = ""
    """A directory or archive to install the chart from."""
    chart_version: str = ""
    chart_repo: str = ""
    """The official chart's version, and its repository if it is not HashiCorp's."""
    default_consul: str = ""
    """The light chart's default Consul when the federation was created. A newer meshkit must not change the version."""
    image_registry: str = ""
    """The registry from which to pull all images, or empty for their default registries."""
    gitops: bool = False
    """Whether Argo CD or Flux installs the releases instead of meshkit."""
    dns: bool = field(default=False, compare=False)
    """Whether this run enables DNS for names under ``.consul``. Not saved, because the clusters store it."""
    failover: Mapping[str, tuple[str, ...]] = field(default_factory=dict, compare=False)
    """The services for which this run configures failover, each with its datacenters in order.

    Without datacenters, meshkit orders them by latency. Like ``dns``, this field is not saved.
    """
    exposures: tuple[Exposure, ...] = ()
    expose: tuple[ExposeRequest, ...] = field(default=(), compare=False)
    """The entries of a mesh.yaml that this run adds to ``exposures``. Not saved."""
    proxies: tuple[ProxySettings, ...] = ()
    proxy_entries: Mapping[str, Sequence[str]] = field(default_factory=dict, compare=False)
    """The ``KEY=VALUE`` settings by ``CLUSTER/NAMESPACE`` that this run takes from a mesh.yaml. Not saved."""
    sites: tuple[SiteEntry, ...] = ()
    site_entries: tuple[Site, ...] = field(default=(), compare=False)
    """The sites that this run takes from a mesh.yaml. Not saved."""
    service_exports: bool | None = None
    """Whether controllers follow the clusters' ServiceExports. Only a request to turn them off has False."""
    export_zone: str = ""
    """The DNS zone of exported Services, ``none``, or empty for the standard zone."""
    exports: tuple[SharedExposure, ...] = field(default=(), compare=False)
    """The exported Services, if this run has read them from the controllers. Not saved."""
    observer: bool | None = None
    """Whether the clusters have an observer and its two roles. Only a request to turn them off has False."""
    has_default_primary: bool = field(default=False, compare=False)
    """Whether a mesh.yaml names no primary, so that an existing federation keeps its own. Not saved."""
    promotion: Promotion | None = None
    former_primaries: tuple[Place, ...] = ()
    """The primaries that were replaced while they were unreachable. Their clusters may still run Consul."""

    @property
    def zone(self) -> str:
        """Return the DNS zone of exported Services, or ``none``."""
        return self.export_zone or STANDARD_ZONE

    @property
    def controllers(self) -> tuple[SharedExposure, ...]:
        """Return the exposures through which the controllers of ServiceExports read from each other."""
        return expose_controllers([dc.name for dc in self.datacenters], self.zone) if self.service_exports else ()

    @property
    def services(self) -> tuple[Exposure, ...]:
        """Return the exposed and the exported Services."""
        return *self.exposures, *self.exports

    @property
    def all_exposures(self) -> tuple[Exposure, ...]:
        """Return everything that needs proxies."""
        return *self.services, *self.controllers

    def with_exposures_of(self, newer: Federation) -> Federation:
        """Return a copy with everything that decides about the proxies of a newer desired state."""
        return replace(
            self,
            exposures=newer.exposures,
            proxies=newer.proxies,
            sites=newer.sites,
            service_exports=newer.service_exports,
            export_zone=newer.export_zone,
            observer=newer.observer,
        )

    @property
    def shared_places(self) -> tuple[Place, ...]:
        """Return the namespaces with the clusters' shared proxies."""
        return list_shared_places(dc.name for dc in self.datacenters) if self.service_exports else ()

    def is_shared(self, place: Place) -> bool:
        """Return whether a namespace has a cluster's shared proxies."""
        return bool(self.service_exports) and place.namespace == SHARED_NAMESPACE

    def find_site(self, name: str) -> SiteEntry | None:
        """Return the site with this name, if there is one."""
        return next((each for each in self.sites if each.name == name), None)

    @property
    def hubs(self) -> tuple[Datacenter, ...]:
        """Return the datacenters that have sites."""
        return tuple(dc for dc in self.datacenters if any(each.hub == dc.name for each in self.sites))

    def get_proxy_settings(self, place: Place) -> ProxySettings:
        """Return the user's settings for the proxies of a namespace."""
        default = ProxySettings(place.datacenter, place.namespace)
        return next((each for each in self.proxies if each.place == place), default)

    @property
    def official(self) -> bool:
        """Return whether the federation uses the official chart."""
        return self.chart == OFFICIAL_CHART

    @property
    def chart_title(self) -> str:
        """Return the chart's name in messages."""
        return "official" if self.official else LIGHT_CHART

    def with_chart_of(self, datacenter: Datacenter) -> Federation:
        """Return a copy with the datacenter's chart, which can differ during an upgrade."""
        version = datacenter.chart_version or self.chart_version
        return replace(self, chart_version=version, chart_path=datacenter.chart_path or self.chart_path)

    def with_primary(self, name: str) -> Federation:
        """Return a copy with another primary. The datacenters keep their order, on which ports depend."""
        return replace(self, datacenters=tuple(replace(dc, primary=dc.name == name) for dc in self.datacenters))

    @property
    def primary(self) -> Datacenter:
        """Return the primary datacenter, which stores config entries and ACL tokens."""
        return next(dc for dc in self.datacenters if dc.primary)

    @property
    def secondaries(self) -> tuple[Datacenter, ...]:
        """Return the datacenters other than the primary."""
        return tuple(dc for dc in self.datacenters if not dc.primary)

    @property
    def contexts(self) -> dict[str, str]:
        """Return the known kubeconfig contexts by datacenter."""
        return {dc.name: dc.context for dc in self.datacenters if dc.context}

    @property
    def pairs(self) -> tuple[tuple[Datacenter, Datacenter], ...]:
        """Return every ordered pair of datacenters."""
        return tuple((a, b) for a in self.datacenters for b in self.datacenters if a is not b)
