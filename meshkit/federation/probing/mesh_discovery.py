"""Read data that probes need: gateway addresses, the mesh's trust domain and root certificates, services and regions.

If a cluster is unreachable, the gateway's address and the catalog come from the other datacenters.
"""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache, partial
from importlib import resources
from typing import Any, TypeVar

from meshkit.backends.base import Consul, Manifest, Ref
from meshkit.consul import gateway
from meshkit.consul.names import GATEWAY_SERVICE
from meshkit.errors import MeshkitError, UnreachableError, UsageError
from meshkit.federation import consul_access
from meshkit.federation.concurrent_calls import call_all
from meshkit.federation.context import Context
from meshkit.model import Datacenter
from meshkit.platforms import platform_detection
from meshkit.platforms.catalog import get_platform

T = TypeVar("T")
Address = tuple[str, int]
TIMEOUT_S = 8.0
"""The timeout in seconds for reading data from a cluster.

It allows 5 s for the connection and 3 s for the response of a distant cluster.
"""

EARTH_RADIUS_KM = 6371.0
MIN_RTT_S_PER_KM = 9.8e-6
"""The minimum round-trip time for each kilometer, in seconds. Light travels 204,000 km/s in fiber."""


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
        names = ", ".join(sorted(s for s in catalog if not s.endswith("-sidecar-proxy")))
        hint = f"use one of these services: {names}"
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
            partial(consul_access.read_ca_certificate, context.state, dc, context.kube) for dc in datacenters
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
    gateways = {name: gateway.get_registered_address(entries[0]) for name, entries in mesh.gateways.items() if entries}
    return MeshView(
        gateways | {name: found for (what, name), found in known.items() if what == "gateway" and found},
        {name: frozenset(found) for (what, name), found in known.items() if what == "catalog"},
        {entry["Name"]: entry.get("Protocol") or "tcp" for entry in mesh.defaults},
        str(mesh.roots.get("TrustDomain", "")),
        "".join(root["RootCert"] for root in mesh.roots.get("Roots") or ()),
        known.get(("certificate", ""), ""),
        get_min_rtts({name: found for (what, name), found in known.items() if what == "region" and found}),
        {name: _create_note("gateway", name, error) for name, error in unreachable.items()},
        tuple(dict.fromkeys(_create_note(what, name, error) for (what, name), error in noted.items())),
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


def detect_region(context: Context, dc: Datacenter) -> str:
    """Return a cluster's region according to its nodes, or an empty string."""
    nodes = context.kube[dc.name].list("Node", only=("metadata.labels",))
    return platform_detection.detect_region(nodes, get_platform(dc.platform))


def _read_mesh(consul: Consul) -> _Mesh:
    return _Mesh(consul.gateways(), consul.ca_roots(), consul.config_entries("service-defaults"))


def _get_gateway_address(context: Context, dc: Datacenter) -> Address | None:
    service = context.kube[dc.name].get(Ref("Service", GATEWAY_SERVICE, dc.namespace))
    address = gateway.address(dc, service)
    return (address, dc.gateway_port) if address else None


def _create_note(what: str, name: str, error: MeshkitError) -> str:
    """Describe unavailable data. The text is the same for all data of a datacenter, so that callers report it once."""
    if name:
        return f"{name}: {error.text}"
    subject = "the Consul servers of all datacenters are" if what == "mesh" else "the CA certificate is"
    return f"{subject} unavailable: {error.message}"


@cache
def load_coordinates() -> Mapping[str, tuple[float, float]]:
    """Return latitude and longitude in degrees by region. No two providers use the same region name."""
    text = (resources.files(__package__) / "regions.json").read_text()
    return {name: (lat, lon) for places in json.loads(text).values() for name, (lat, lon) in places.items()}


def get_distance_km(a: tuple[float, float], b: tuple[float, float]) -> float:
    """Return the great-circle distance in km between two points (haversine formula).

    A point is a pair of latitude and longitude in degrees.
    """
    (lat_a, lon_a), (lat_b, lon_b) = ((math.radians(lat), math.radians(lon)) for lat, lon in (a, b))
    half = math.sin((lat_b - lat_a) / 2) ** 2
    half += math.cos(lat_a) * math.cos(lat_b) * math.sin((lon_b - lon_a) / 2) ** 2
    return 2 * EARTH_RADIUS_KM * math.asin(min(1.0, math.sqrt(half)))


def get_min_rtts(regions: Mapping[str, str]) -> dict[tuple[str, str], float]:
    """Return the minimum round-trip time in seconds for each ordered pair of datacenters in known regions."""
    known = {name: load_coordinates()[region] for name, region in regions.items() if region in load_coordinates()}
    return {
        (a, b): get_distance_km(known[a], known[b]) * MIN_RTT_S_PER_KM
        for a in known
        for b in known
        if a != b and known[a] != known[b]
    }
