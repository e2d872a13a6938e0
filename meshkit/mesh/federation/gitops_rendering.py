"""Render the Helm releases, objects and Secrets of each datacenter without changing the clusters.

The objects are those that ``meshkit federate --gitops`` creates. Users can also install them with other tools.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from meshkit.base import kubernetes
from meshkit.base.errors import MeshkitError, UnreachableError, UsageError
from meshkit.base.events import Note
from meshkit.base.model.federation import Datacenter, Federation
from meshkit.clusters.backends.client_protocols import Manifest
from meshkit.mesh.consul import config_entries, gateway_service
from meshkit.mesh.consul.common_values import Values
from meshkit.mesh.consul.config_entries import DEFAULT_DENY
from meshkit.mesh.consul.consul_names import CONSUL_RELEASE
from meshkit.mesh.federation import datacenter_values, mesh_components, mesh_manifests, server_policy
from meshkit.mesh.federation.charts.chart_choice import get_chart
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import mesh_releases
from meshkit.mesh.federation.state_directory import State
from meshkit.mesh.federation.state_files import TOKEN_NAMES, FederationSecrets
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.secret_types import GossipKey, PrivateKey, Token
from meshkit.probes.control.agent_names import PROBE_RELEASE

PENDING = "not-created-yet"
"""Placeholder for IDs and fingerprints that the first ``meshkit federate`` creates."""

CHARTS_FOLDER = "charts"
"""Folder of the repository for local charts."""


@dataclass(frozen=True)
class ChartSource:
    """The source of a chart: a repository and version, or a local folder or archive."""

    name: str
    repository: str = ""
    version: str = ""
    local: Path | None = None

    @property
    def path(self) -> str:
        """Return the path of a local chart in the repository."""
        return f"{CHARTS_FOLDER}/{self.name}"


@dataclass(frozen=True)
class RenderedRelease:
    """A Helm release. ``argocd_values`` are further defaults that its chart needs with Argo CD."""

    name: str
    source: ChartSource
    values: Values
    argocd_values: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True)
class RenderedDatacenter:
    """A rendered datacenter. ``objects`` are managed by meshkit. ``resources`` are Consul's custom resources.

    ``secrets`` is None if the Secrets were not created yet. ``keys`` contains the keys of each Secret by its name.
    """

    datacenter: Datacenter
    releases: tuple[RenderedRelease, ...]
    objects: tuple[Manifest, ...]
    resources: tuple[Manifest, ...]
    keys: Mapping[str, tuple[str, ...]]
    secrets: tuple[Manifest, ...] | None


def render_datacenters(
    context: Context, given: Mapping[str, str], unread: Mapping[str, MeshkitError] | None = None
) -> tuple[RenderedDatacenter, ...]:
    """Render all datacenters. ``given`` are gateway addresses by datacenter. Read missing addresses from the clusters.

    ``unread`` has the errors of the clusters whose platform could not be detected.
    """
    services, unreachable = _read_services(context, given)
    addresses = _find_addresses(context, given, services)
    _report_unread(context, {**(unread or {}), **unreachable}, services)
    return tuple(
        _render_datacenter(context, dc, addresses, services.get(dc.name)) for dc in context.federation.datacenters
    )


def _read_services(
    context: Context, given: Mapping[str, str]
) -> tuple[dict[str, Manifest | None], dict[str, MeshkitError]]:
    """Return the gateways' Services, and the errors of unreachable clusters whose gateway address is configured."""
    asked = [dc for dc in context.federation.datacenters if dc.name not in given]
    services, errors = context.try_each(lambda dc: mesh_releases.get_gateway_service(context, dc), asked)
    configured = {dc.name for dc in asked if dc.gateway_address}
    fatal = {
        name: error
        for name, error in errors.items()
        if not (name in configured and isinstance(error, UnreachableError))
    }
    context.raise_errors(fatal, len(asked))
    return services, errors


def _report_unread(
    context: Context, errors: Mapping[str, MeshkitError], services: Mapping[str, Manifest | None]
) -> None:
    """Warn about each cluster that could not be read. Raise its error if its internal gateway could become public."""
    unread = [dc for dc in context.federation.datacenters if dc.name in errors]
    fatal = {
        dc.name: errors[dc.name]
        for dc in unread
        if not dc.load_balancer and gateway_service.find_internal_problem(dc, exists=services.get(dc.name) is not None)
    }
    for name, error in fatal.items():
        error.add_note(f"the annotations of the internal gateway of {name} depend on the cluster's cloud")
    context.raise_errors(fatal, len(context.clusters))
    for dc in unread:
        context.observe(Note(_describe_unread(dc, errors[dc.name]), dc.name))


def _describe_unread(datacenter: Datacenter, error: MeshkitError) -> str:
    problem = "the cluster is unreachable" if isinstance(error, UnreachableError) else "can't inspect the cluster"
    if datacenter.load_balancer:
        effect = "The output has the stored settings, and may differ from an existing load balancer"
        return f"{problem}: {error.text}. {effect}"
    unknown = "load balancer controller" if datacenter.platform else "cloud"
    effect = "The output lacks the annotations for its load balancer, and has the defaults for a single node"
    return f"{problem}, so its {unknown} is unknown: {error.text}. {effect}"


def _render_datacenter(
    context: Context, datacenter: Datacenter, addresses: Mapping[str, str], service: Manifest | None
) -> RenderedDatacenter:
    """Render a datacenter. ``service`` is the gateway's existing Service, which keeps its load balancer."""
    federation = context.federation.with_chart_of(datacenter)
    state = context.state
    consul = RenderedRelease(
        CONSUL_RELEASE,
        find_consul_chart(federation),
        datacenter_values.consul_values(federation, datacenter, addresses),
        argocd_values=get_chart(federation).argocd_values,
    )
    spec = mesh_releases.create_probe_spec(context, datacenter)
    probe = RenderedRelease(PROBE_RELEASE, ChartSource(PROBE_RELEASE, local=spec.chart), dict(spec.values))
    return RenderedDatacenter(
        datacenter,
        releases=(consul, probe),
        objects=tuple(_create_objects(context, datacenter, service)),
        resources=_create_config_resources(federation, datacenter) if datacenter.primary else (),
        keys=_list_secret_keys(federation, datacenter),
        secrets=create_secrets(state, federation, datacenter),
    )


def _create_objects(context: Context, datacenter: Datacenter, service: Manifest | None) -> Iterator[Manifest]:
    """Yield the objects that ``meshkit federate`` creates, except for Secrets."""
    certificate = context.state.ca_certificate()
    identity = context.state.identity()
    ca = certs.inspect(certificate).fingerprint if certificate else PENDING
    yield kubernetes.create_namespace(datacenter.namespace)
    yield mesh_manifests.create_marker(context.federation, datacenter, identity.id if identity else PENDING, ca)
    yield mesh_manifests.create_gateway_service(datacenter, service)
    yield from get_chart(context.federation).values.create_objects(datacenter, lambda _: None)
    if policy := server_policy.create_manifest(context.federation, datacenter):
        yield policy


def find_consul_chart(federation: Federation) -> ChartSource:
    """Return the source of the Consul chart."""
    source = get_chart(federation).source
    if download := source.find_download(federation):
        repository, version = download
        return ChartSource(CONSUL_RELEASE, repository=repository, version=version)
    return ChartSource(CONSUL_RELEASE, local=source.get_path(federation))


def create_secrets(state: State, federation: Federation, datacenter: Datacenter) -> tuple[Manifest, ...] | None:
    """Return a datacenter's Secrets, or None if the state directory lacks some of their values."""
    certificate = state.ca_certificate()
    held = state.secrets()
    server = state.server_certificate(datacenter.name)
    if certificate is None or held is None or server is None:
        return None
    return mesh_manifests.create_secrets(datacenter, certificate, server, held, get_chart(federation).tokens)


def _find_addresses(
    context: Context, given: Mapping[str, str], services: Mapping[str, Manifest | None]
) -> dict[str, str]:
    """Return all gateway addresses, or raise UsageError if an address is unknown."""
    names = [dc.name for dc in context.federation.datacenters]
    for name in given:
        if name not in names:
            raise UsageError(f"the federation has no datacenter {name}", hint=f"use one of: {', '.join(names)}")

    def read(dc: Datacenter) -> str:
        service = services.get(dc.name)
        return (
            mesh_components.read_gateway_address(context.kube[dc.name], dc, service) if service else dc.gateway_address
        )

    found = {dc.name: read(dc) for dc in context.federation.datacenters} | dict(given)
    unknown = [name for name in names if not found[name]]
    if unknown:
        raise UsageError(
            f"the addresses of these mesh gateways are unknown: {', '.join(unknown)}",
            hint="create the gateways' load balancers with meshkit federate --gitops, or add "
            f"--gateway-address {unknown[0]}=ADDRESS",
        )
    return {name: found[name] for name in names}


def _list_secret_keys(federation: Federation, datacenter: Datacenter) -> dict[str, tuple[str, ...]]:
    """Return the keys of a datacenter's Secrets by name."""
    nothing = FederationSecrets(GossipKey(""), {name: Token("") for name in TOKEN_NAMES})
    made = mesh_manifests.create_secrets(datacenter, "", ("", PrivateKey("")), nothing, get_chart(federation).tokens)
    return {secret["metadata"]["name"]: tuple(sorted(secret["data"])) for secret in made}


def _create_config_resources(federation: Federation, datacenter: Datacenter) -> tuple[Manifest, ...]:
    """Return the chart's objects for the proxy defaults, the default-deny intention and the gateways' limits."""
    entries = (
        config_entries.with_gateway_settings(None),
        config_entries.with_intention(None, DEFAULT_DENY),
        config_entries.with_gateway_limits(None),
    )
    return get_chart(federation).config_entries.create_manifests(datacenter, entries)


@dataclass(frozen=True)
class Repository:
    """The repository's URL, the revision to install, and the folder with the rendered files."""

    url: str
    folder: str = ""
    revision: str = "main"

    def inside(self, path: str) -> str:
        """Return a rendered file's path in the repository."""
        folder = self.folder.strip("/")
        return f"{folder}/{path}" if folder else path
