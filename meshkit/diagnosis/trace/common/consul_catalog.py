"""Parse what traces read from the Consul API: health, discovery chains, intentions, gateways and CA roots.

The values keep only the fields that decide where a request goes and whether it may. Consul leaves out empty fields
or sends null for them, so the parsers accept both.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from meshkit.mesh.consul import config_entries
from meshkit.mesh.consul.gateway_service import get_registered_address


@dataclass(frozen=True)
class HealthCheck:
    """A health check in the Consul catalog. ``status`` is passing, warning or critical."""

    name: str
    status: str
    output: str = ""


@dataclass(frozen=True)
class Upstream:
    """An upstream of a sidecar. The service connects to the upstream at the local ``port``."""

    service: str
    datacenter: str
    port: int
    mode: str = ""
    config: Mapping[str, Any] = field(default_factory=dict, repr=False)


@dataclass(frozen=True)
class Instance:
    """A service or sidecar in the Consul catalog. ``local`` is the address to which a sidecar forwards requests.

    Sidecars in ``transparent`` mode need no upstreams within their datacenter.
    """

    id: str
    node: str
    address: str
    port: int
    checks: tuple[HealthCheck, ...] = ()
    local: tuple[str, int] = ("", 0)
    upstreams: tuple[Upstream, ...] = ()
    transparent: bool = False
    service: str = ""
    config: Mapping[str, Any] = field(default_factory=dict, repr=False)

    @property
    def critical(self) -> tuple[HealthCheck, ...]:
        """The critical health checks. Consul sends no requests to an instance with a critical check."""
        return tuple(check for check in self.checks if check.status == "critical")


@dataclass(frozen=True)
class Rule:
    """The intention that applies. ``action`` is allow, deny or permissions.

    ``source`` and ``destination`` are empty for the ACL default. ``target`` is set if the path's destination is
    redirected to another service, whose intentions apply.
    """

    action: str
    source: str = ""
    destination: str = ""
    target: str = ""

    @property
    def exact(self) -> bool:
        """Whether the intention names both services without a wildcard."""
        return bool(self.source and self.destination) and "*" not in (self.source, self.destination)


@dataclass(frozen=True)
class ChainTarget:
    """A service in a datacenter to which a discovery chain leads, perhaps only a subset of its instances.

    ``passing`` is the number of healthy instances, or None if it could not be determined. ``allowed`` is False if
    intentions deny all requests of the source.
    """

    service: str
    subset: str
    datacenter: str
    failover: bool = False
    filter: str = ""
    passing: int | None = None
    allowed: bool = True


@dataclass(frozen=True)
class Chain:
    """The destination's discovery chain in the source's datacenter. ``error`` is set if Consul can't compile it."""

    protocol: str = "tcp"
    targets: tuple[ChainTarget, ...] = ()
    error: str = ""


Document = Mapping[str, Any]
PERMISSIONS = "permissions"


def parse_instances(entries: Sequence[Document]) -> tuple[Instance, ...]:
    """Parse ``/v1/health/service`` or ``/v1/health/connect``."""
    return tuple(_parse_instance(entry) for entry in entries)


def _parse_instance(entry: Document) -> Instance:
    service = entry["Service"]
    node = entry["Node"]
    proxy = service.get("Proxy") or {}
    local = str(proxy.get("LocalServiceAddress") or "127.0.0.1"), int(proxy.get("LocalServicePort") or 0)
    return Instance(
        id=str(service["ID"]),
        node=str(node["Node"]),
        address=str(service.get("Address") or node.get("Address") or ""),
        port=int(service.get("Port") or 0),
        checks=tuple(_parse_checks(entry.get("Checks") or ())),
        local=local if proxy else ("", 0),
        upstreams=tuple(
            _parse_upstream(upstream) for upstream in proxy.get("Upstreams") or () if _has_datacenter(upstream)
        ),
        transparent=proxy.get("Mode") == "transparent",
        service=str(service.get("Service") or ""),
        config=proxy.get("Config") or {},
    )


def _parse_checks(checks: Iterable[Document]) -> Iterator[HealthCheck]:
    for check in checks:
        name = str(check.get("Name") or check.get("CheckID") or "")
        yield HealthCheck(name, str(check.get("Status", "")), str(check.get("Output") or "").strip())


def _has_datacenter(upstream: Document) -> bool:
    """Return whether an upstream leads to a service in a datacenter, and not to a cluster peer or a prepared query."""
    return not upstream.get("DestinationPeer") and upstream.get("DestinationType") != "prepared_query"


def _parse_upstream(upstream: Document) -> Upstream:
    return Upstream(
        service=str(upstream.get("DestinationName", "")),
        datacenter=str(upstream.get("Datacenter") or ""),
        port=int(upstream.get("LocalBindPort") or 0),
        mode=str((upstream.get("MeshGateway") or {}).get("Mode") or ""),
        config=upstream.get("Config") or {},
    )


def count_passing(entries: Sequence[Document]) -> int:
    """Return the number of instances without a critical check."""
    return sum(all(check.get("Status") != "critical" for check in entry.get("Checks") or ()) for entry in entries)


def parse_chain(response: Document) -> Chain:
    """Parse ``/v1/discovery-chain``. Failover targets come last, in the configured order."""
    found = response["Chain"]
    failovers: list[str] = []
    for node in (found.get("Nodes") or {}).values():
        resolver = node.get("Resolver") or {}
        failover = resolver.get("Failover") or {}
        failovers += failover.get("Targets") or ()
    targets = found.get("Targets") or {}
    names = sorted(targets, key=lambda name: failovers.index(name) if name in failovers else -1)
    parsed = tuple(_parse_target(targets[name], is_failover=name in failovers) for name in names)
    return Chain(str(found.get("Protocol", "tcp")), parsed)


def _parse_target(target: Document, *, is_failover: bool) -> ChainTarget:
    return ChainTarget(
        service=str(target["Service"]),
        subset=str(target.get("ServiceSubset") or ""),
        datacenter=str(target["Datacenter"]),
        failover=is_failover,
        filter=str((target.get("Subset") or {}).get("Filter") or ""),
    )


def find_rule(entries: Sequence[dict[str, Any]], source: str, destination: str, *, allowed: bool | None) -> Rule | None:
    """Return the intention that applies, or else a rule for the default. Return None if the default is unknown.

    The action is ``permissions`` if the intention has HTTP permissions or requires a JWT.
    """
    pairs = ((s, d) for d in (destination, config_entries.ANY) for s in (source, config_entries.ANY))
    for from_name, to_name in pairs:
        for entry in entries:
            for rule in entry.get("Sources") or ():
                if entry["Name"] == to_name and rule["Name"] == from_name and not rule.get("Peer"):
                    action = str(rule.get("Action") or "deny")
                    if rule.get("Permissions") or (entry.get("JWT") and action == "allow"):
                        action = PERMISSIONS
                    return Rule(action, from_name, to_name)
    if allowed is None:
        return None
    return Rule("allow" if allowed else "deny")


def get_wan_addresses(states: Mapping[str, Sequence[Document]]) -> dict[str, tuple[tuple[str, int], ...]]:
    """Return the public addresses of each datacenter's gateways from the federation states."""
    return {name: tuple(get_registered_address(entry) for entry in entries or ()) for name, entries in states.items()}


def get_lan_addresses(entries: Sequence[Document]) -> tuple[tuple[str, int], ...]:
    """Return the addresses at which sidecars in the same datacenter reach the gateways."""
    return tuple(get_registered_address(entry, "lan") for entry in entries)


def find_critical_checks(entries: Sequence[Document]) -> tuple[HealthCheck, ...]:
    """Return one critical check of each instance, or an empty tuple if at least one instance is healthy."""
    found = []
    for entry in entries:
        checks = _parse_checks(entry.get("Checks") or ())
        found.append([check for check in checks if check.status == "critical"])
    return tuple(critical[0] for critical in found) if all(found) else ()


def get_root_serials(roots: Document) -> frozenset[str]:
    """Return the serial numbers of the mesh's CA roots, in hexadecimal, as Envoy reports them."""
    return frozenset(f"{int(root.get('SerialNumber') or 0):x}" for root in roots.get("Roots") or ())


def get_root_end(roots: Document) -> datetime | None:
    """Return the time at which the active CA root expires, or None if there is no valid date."""
    for root in roots.get("Roots") or ():
        if root.get("Active"):
            try:
                return datetime.fromisoformat(str(root.get("NotAfter")))
            except ValueError:
                return None
    return None
