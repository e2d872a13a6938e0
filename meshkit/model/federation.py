"""Define the desired and the current state of a federation."""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from typing import Any, Literal

from meshkit.model.exposure import ExposeRequest, Exposure, Place, ProxySettings
from meshkit.model.nodes import Crowding, LostNode
from meshkit.model.renewal import Deadline, RenewalState, find_first
from meshkit.model.shared_exposure import SHARED_NAMESPACE, STANDARD_ZONE, SharedExposure, expose_controllers

DEFAULT_NAMESPACE = "consul"
DEFAULT_FEDERATION = "mesh"
LIGHT_CHART = "light"
OFFICIAL_CHART = "hashicorp"
GATEWAY_PORT = 443
CONSUL_VERSION_LABEL = "meshkit.dev/consul-version"
"""The label of a lab node with the version of its Consul image."""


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
    service_exports: bool | None = None
    """Whether controllers follow the clusters' ServiceExports. Only a request to turn them off has False."""
    export_zone: str = ""
    """The DNS zone of exported Services, ``none``, or empty for the standard zone."""
    exports: tuple[SharedExposure, ...] = field(default=(), compare=False)
    """The exported Services, if this run has read them from the controllers. Not saved."""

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
            service_exports=newer.service_exports,
            export_zone=newer.export_zone,
        )

    def is_shared(self, place: Place) -> bool:
        """Return whether a namespace has a cluster's shared proxies."""
        return bool(self.service_exports) and place.namespace == SHARED_NAMESPACE

    def get_proxy_settings(self, place: Place) -> ProxySettings:
        """Return the user's settings for the proxies of a namespace."""
        default = ProxySettings(place.datacenter, place.namespace)
        return next((each for each in self.proxies if each.place == place), default)

    @property
    def official(self) -> bool:
        """Return whether the federation uses the official chart."""
        return self.chart == OFFICIAL_CHART

    def with_chart_of(self, datacenter: Datacenter) -> Federation:
        """Return a copy with the datacenter's chart, which can differ during an upgrade."""
        version = datacenter.chart_version or self.chart_version
        return replace(self, chart_version=version, chart_path=datacenter.chart_path or self.chart_path)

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


@dataclass(frozen=True)
class ServerState:
    """A Consul server with its node name, its pod's address and whether the pod is ready.

    ``started_at`` is when the server started, by its node's clock. It is None if the server isn't running.
    """

    name: str
    address: str
    healthy: bool
    started_at: datetime | None = None
    is_lost: bool = False
    """Whether the server's node doesn't respond."""


@dataclass(frozen=True)
class GatewayState:
    """A datacenter's mesh gateways. ``resolved`` are the IP addresses to which ``address`` resolves on this machine."""

    address: str = ""
    port: int = 0
    ready: int = 0
    desired: int = 0
    resolved: tuple[str, ...] = ()
    exposed_at: str = ""
    """A public address of the load balancer, if the gateways must be internal."""
    refusals: tuple[str, ...] = ()
    """What the pods have refused at their limits."""
    counters_error: str = ""
    """Why the pods' counters can't be read."""


@dataclass(frozen=True)
class CertificateState:
    """A certificate in a cluster. ``faults`` are reasons to replace it."""

    name: str
    not_before: datetime
    not_after: datetime
    fingerprint: str
    faults: tuple[str, ...] = ()


@dataclass(frozen=True)
class ProgramState:
    """The version of meshkit that has installed a datacenter's agent, or the proxies of a namespace."""

    kind: Literal["agent", "proxies"]
    namespace: str
    version: str
    is_older: bool
    is_newer: bool
    """Whether the version follows that of the running command. A text that is no version is neither older nor newer."""


EnvoyRole = Literal["mesh gateway", "sidecar", "proxy"]


@dataclass(frozen=True)
class EnvoyState:
    """An image of Envoy that runs in mesh gateways, in the mesh probe's sidecar or in the proxies of exposures."""

    role: EnvoyRole
    image: str
    version: str
    setting: str = ""
    """The key below the datacenter in mesh.yaml with which the user has named the image, or empty."""


@dataclass(frozen=True)
class ServiceFailover:
    """The datacenters that get a service's requests, in order, if the caller's own datacenter has no healthy instance.

    ``managed`` is whether meshkit wrote the settings. Otherwise, requests don't fail over from unreachable datacenters.
    """

    service: str
    datacenters: tuple[str, ...]
    managed: bool = True


@dataclass(frozen=True)
class ConsulState:
    """The state that a datacenter's Consul servers report about themselves and other datacenters."""

    leader: str
    wan: Mapping[str, str]
    """Serf's status of each WAN member, which is named ``<node>.<datacenter>``."""
    gateways: frozenset[str]
    """Datacenters whose mesh gateways are registered."""
    replication: str
    """Why ACL replication fails, or an empty string."""
    gateway_mode: str
    default_deny: bool
    catalogs: Mapping[str, frozenset[str]]
    """The services in the catalogs of this datacenter and of one neighbor, by datacenter."""
    unavailable: Mapping[str, str] = field(default_factory=dict, hash=False)
    """Why catalogs could not be read, by datacenter."""
    advertised: Mapping[str, frozenset[str]] = field(default_factory=dict, hash=False)
    """The ``address:port`` of each datacenter's mesh gateways."""
    wan_addresses: Mapping[str, str] = field(default_factory=dict, hash=False)
    failovers: tuple[ServiceFailover, ...] = ()
    accessible: frozenset[str] = frozenset()
    """Services, or ``*``, to which an intention allows connections."""
    version: str = ""
    """The oldest Consul version among this datacenter's servers."""
    ca_deadline: Deadline | None = None


@dataclass(frozen=True)
class DatacenterState:
    """The current state of a datacenter.

    ``error`` is why its cluster is unavailable. ``consul_error`` is why Consul is unavailable.
    """

    name: str
    context: str
    primary: bool
    namespace: str = DEFAULT_NAMESPACE
    version: str = ""
    consul_version: str = ""
    """The oldest version that the Consul servers report, or empty if none responds."""
    platform: str = ""
    skew_s: float = 0.0
    servers: tuple[ServerState, ...] = ()
    gateway: GatewayState = GatewayState()
    certificates: tuple[CertificateState, ...] = ()
    consul: ConsulState | None = None
    drift: tuple[str, ...] = ()
    drift_error: str = ""
    """Why the cluster can't be compared with the desired state."""
    error: str = ""
    consul_error: str = ""
    programs: tuple[ProgramState, ...] = ()
    envoys: tuple[EnvoyState, ...] = ()
    lost_nodes: tuple[LostNode, ...] = ()
    crowding: tuple[Crowding, ...] | None = None
    """The replicas that are not spread, or None if the cluster's nodes were not listed."""
    renewal: RenewalState = field(default_factory=RenewalState)


@dataclass(frozen=True)
class LinkState:
    """Whether the servers of one datacenter reach those of another. ``reason`` explains a failure, or is empty."""

    source: str
    target: str
    healthy: bool
    reason: str = ""
    is_known: bool = True
    """False if an API server is unreachable, so that the link may work although it doesn't count as healthy."""


Verdict = Literal["pass", "warn", "fail", "skip"]
Severity = Literal["error", "unknown", "warning"]
SEVERITIES: tuple[Severity, ...] = ("error", "unknown", "warning")


@dataclass(frozen=True)
class CheckResult:
    """The result of a check. ``detail`` and ``hint`` are empty if the check passed."""

    category: str
    check: str
    verdict: Verdict
    detail: str
    hint: str
    code: str = ""


@dataclass(frozen=True)
class Problem:
    """One finding of a check. ``code`` is for ``meshkit explain``.

    ``destination`` is set for a path from ``datacenter``. ``since`` is in Unix seconds, or 0 if it is unknown.
    """

    severity: Severity
    subject: str
    text: str
    fix: str = ""
    code: str = ""
    category: str = ""
    datacenter: str = ""
    destination: str = ""
    since: float = 0.0


@dataclass(frozen=True)
class FederationState:
    """The current state of a federation, or of plain clusters if ``federation`` is empty. ``seen_at`` is in UTC."""

    federation: str
    seen_at: datetime
    datacenters: tuple[DatacenterState, ...]
    links: tuple[LinkState, ...]
    unfinished_rotations: tuple[str, ...] = ()
    """The arguments with which ``meshkit rotate`` finishes them. Until then, the old secrets can still be valid."""
    is_gitops: bool = False
    checks: tuple[CheckResult, ...] = field(default=(), repr=False)
    problems: tuple[Problem, ...] = ()
    examined: str = ""
    """The results of all checks, their findings by severity, and their subjects. ``health.evaluator`` adds these."""

    @property
    def deadline(self) -> Deadline | None:
        """Return when the mesh stops without a command, or None if a datacenter can't be read."""
        servers = (dc.renewal.deadline for dc in self.datacenters)
        proxies = (dc.consul.ca_deadline if dc.consul else None for dc in self.datacenters)
        return find_first(*servers, *proxies)

    @property
    def healthy(self) -> bool:
        """Return whether all checks ran and found at most warnings."""
        return bool(self.checks) and all(each.verdict in ("pass", "warn") for each in self.checks)


@dataclass(frozen=True)
class Candidate:
    """A kubeconfig context and its cluster."""

    context: str
    file: str = ""
    server: str = ""
    platform: str = ""
    """The key of the cluster's platform in ``platforms.yaml``."""
    region: str = ""
    zones: tuple[str, ...] = ()
    version: str = ""
    nodes: int = 0
    uid: str = ""
    tags: Mapping[str, str] = field(default_factory=dict, hash=False)
    """All tags with which ``--tag`` can select the cluster."""
    shown: Mapping[str, str] = field(default_factory=dict, hash=False)
    """The tags that users set."""
    federation: str = ""
    datacenter: str = ""
    """The federation to which the cluster already belongs, and the name of its datacenter, or empty."""
    primary: bool = False
    reason: str = ""
    """Why the cluster can't join a federation."""
    error: str = ""
    """Why the cluster can't be read."""

    @property
    def can_join(self) -> bool:
        """Return whether the cluster can join a federation now."""
        return not (self.federation or self.reason or self.error)
