"""Read data that probes need: gateway addresses, the mesh's trust domain and root certificates, services and regions.

If a cluster is unreachable, the gateway's address and the catalog come from the other datacenters.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, TypeVar

from meshkit.base.errors import MeshkitError, UnreachableError, UsageError
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Consul, Manifest, Ref
from meshkit.clusters.concurrent_calls import call_all
from meshkit.mesh.consul import gateway_service
from meshkit.mesh.consul.consul_names import GATEWAY_SERVICE
from meshkit.mesh.federation import consul_connections, mesh_components
from meshkit.mesh.federation.context import Context
from meshkit.probes.control.regions import detect_region, get_min_rtts

T = TypeVar("T")
Address = tuple[str, int]
PROXIES_PREFIX = "meshkit-ns-"
"""The start of the generated services of exposures' proxies."""
TIMEOUT_S = 8.0
"""The timeout in seconds for reading data from a cluster.

It allows 5 s for the connection and 3 s for the response of a distant cluster.
"""


@dataclass(frozen=True)
class MeshView:
    """Data about the mesh. Unavailable data is empty and listed in ``notes``.

    ``gateways`` maps datacenters to addresses, ``catalogs`` to services, and ``unreachable`` to the reason.
    ``protocols`` maps services to their protocol from service-defaults. ``floors`` maps pairs of datacenters to the
    minimum possible round-trip time in seconds.
    """

    gateways: Mapping[str, Address] = field(default_factory=dict)
    catalogs: Mapping[str, frozenset[str]] = field(default_factory=dict)
    protocols: Mapping[str, str] = field(default_factory=dict)
    trust_domain: str = ""
    mesh_roots: str = ""
    ca_certificate: str = ""
    floors: Mapping[tuple[str, str], float] = field(default_factory=dict)
    unreachable: Mapping[str, str] = field(default_factory=dict)
    notes: tuple[str, ...] = ()

    def require(self, service: str, datacenter: str) -> None:
        """Raise UsageError if a datacenter's catalog is known and does not contain the service."""
        catalog = self.catalogs.get(datacenter)
        if catalog is None or service in catalog:
            return
        elsewhere = sorted(name for name, services in self.catalogs.items() if service in services)
        proxies = {name for name in catalog if name.startswith(PROXIES_PREFIX)}
        names = ", ".join(sorted(name for name in catalog - proxies if not name.endswith("-sidecar-proxy")))
        hint = f"use one of these services: {names}"
        if proxies:
            hint += f". For an exposure, use {datacenter}/NAMESPACE/{service} as the destination, or in the key to"
        if elsewhere:
            hint = f"use a datacenter that has the service: {', '.join(elsewhere)}"
        raise UsageError(f"the catalog of {datacenter} has no service {service}", hint=hint)


@dataclass(frozen=True)
class _Mesh:
    """Data about the whole mesh, which the servers of every datacenter store."""

    gateways: Mapping[str, Sequence[Manifest]] = field(default_factory=dict)
    roots: Manifest = field(default_factory=dict)
    defaults: Sequence[Manifest] = ()


def discover_mesh(context: Context, *, catalogs: bool = True) -> MeshView:
    """Read the mesh's data from all clusters at the same time. ``catalogs`` is whether to read service catalogs."""
    datacenters = context.federation.datacenters
    calls: dict[tuple[str, str], Sequence[Callable[[], Any]]] = {
        ("mesh", ""): create_calls(context, _read_mesh),
        ("certificate", ""): [
            partial(consul_connections.read_ca_certificate, context.state, dc, context.kube) for dc in datacenters
        ],
        **{("gateway", dc.name): [partial(_get_gateway_address, context, dc)] for dc in datacenters},
        **{("region", dc.name): [partial(detect_region, context, dc)] for dc in datacenters},
    }
    if catalogs:
        calls |= {("catalog", dc.name): create_catalog_calls(context, dc) for dc in datacenters}
    return _create_view(*call_all(calls, TIMEOUT_S))


def _create_view(known: Mapping[tuple[str, str], Any], errors: Mapping[tuple[str, str], MeshkitError]) -> MeshView:
    unreachable = {
        name: error
        for (what, name), error in errors.items()
        if what == "gateway" and isinstance(error, UnreachableError)
    }
    # Report an unreachable cluster once.
    noted = {key: error for key, error in errors.items() if key[0] == "gateway" or key[1] not in unreachable}
    mesh: _Mesh = known.get(("mesh", ""), _Mesh())
    gateways = {
        name: gateway_service.get_registered_address(entries[0]) for name, entries in mesh.gateways.items() if entries
    }
    return MeshView(
        gateways=gateways | {name: found for (what, name), found in known.items() if what == "gateway" and found},
        catalogs={name: frozenset(found) for (what, name), found in known.items() if what == "catalog"},
        protocols={entry["Name"]: entry.get("Protocol") or "tcp" for entry in mesh.defaults},
        trust_domain=str(mesh.roots.get("TrustDomain", "")),
        mesh_roots="".join(root["RootCert"] for root in mesh.roots.get("Roots") or ()),
        ca_certificate=known.get(("certificate", ""), ""),
        floors=get_min_rtts({name: found for (what, name), found in known.items() if what == "region" and found}),
        unreachable={name: _create_note("gateway", name, error) for name, error in unreachable.items()},
        notes=tuple(dict.fromkeys(_create_note(what, name, error) for (what, name), error in noted.items())),
    )


def create_calls(
    context: Context, question: Callable[[Consul], T], first: Datacenter | None = None
) -> list[Callable[[], T]]:
    """Return calls to the servers of each datacenter.

    The datacenter ``first`` comes first, then the primary, then the secondaries.
    """
    federation = context.federation
    order = dict.fromkeys((first or federation.primary, federation.primary, *federation.secondaries))
    return [lambda name=dc.name: question(context.consul(name)) for dc in order]  # type: ignore[misc]


def create_catalog_calls(context: Context, dc: Datacenter) -> list[Callable[[], Mapping[str, Sequence[str]]]]:
    """Return calls that read a datacenter's services, first from its own servers and then from other datacenters."""
    return create_calls(context, lambda consul: consul.services(dc.name), dc)


def _read_mesh(consul: Consul) -> _Mesh:
    return _Mesh(consul.gateways(), consul.ca_roots(), consul.config_entries("service-defaults"))


def _get_gateway_address(context: Context, dc: Datacenter) -> Address | None:
    service = context.kube[dc.name].get(Ref("Service", GATEWAY_SERVICE, dc.namespace))
    address = mesh_components.read_gateway_address(context.kube[dc.name], dc, service)
    return (address, dc.gateway_port) if address else None


def _create_note(what: str, name: str, error: MeshkitError) -> str:
    """Describe unavailable data. The text is the same for all data of a datacenter, so that callers report it once."""
    if name:
        return f"{name}: {error.text}"
    subject = "the Consul servers of all datacenters are" if what == "mesh" else "the CA certificate is"
    return f"{subject} unavailable: {error.message}"
