"""Follow the changing addresses of mesh gateways.

With the light chart, each keeper keeps its gateway registered with the current addresses of its two Services. The
entry comes from the chart's ConfigMap, like that of a starting gateway. So a Helm upgrade changes both at once.

Consul copies all addresses through the primary. So if the primary's address changes, no secondary gets it. But the
primary still reaches the secondaries, so its keeper writes the address into their catalogs. Their keepers then relay
the servers' connections to that address, and Consul does the rest.

With both charts, the keeper stores all addresses for scheduled probes, and reports an outdated address.
"""

from __future__ import annotations

import json
import time
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from meshkit.base.pod import keeper_addresses
from meshkit.base.pod.keeper_addresses import Address, format_addresses, parse_addresses
from meshkit.base.pod.log import ProgramError, log_event
from meshkit.base.pod.pod_consul import ConsulClient
from meshkit.base.pod.pod_kubernetes import Object
from meshkit.base.pod.prometheus import MetricFamily
from meshkit.mesh.consul.capabilities import UNLIMITED_XDS_STREAMS
from meshkit.mesh.consul.consul_names import GATEWAY, GATEWAY_SERVICE
from meshkit.mesh.keeper.pod.gateway_relay import Relay
from meshkit.mesh.keeper.pod.keeper_tasks import ClusterObjects, KeeperWork, Settings, is_wrongly_public

SERVICE_ID = "mesh-gateway"
MOVE_CHECK = "meshkit-primary-gateway"
"""A passing check of the gateway's node. The gateway's token may write it, and a gateway's start keeps it."""


@dataclass(frozen=True)
class Move:
    """The primary's address that a secondary still uses, and the current one."""

    old: Address
    new: Address


@dataclass(frozen=True)
class GatewayCatalog:
    """The catalog of the keeper's ``datacenter``, and those of the others. All methods can raise ProgramError."""

    consul: ConsulClient
    datacenter: str

    def read_addresses(self, datacenter: str) -> dict[str, Address]:
        """Return each datacenter's public address, as it is in one datacenter's copy of the primary's list."""
        found = self._request("GET", "internal/federation-states/mesh-gateways", datacenter) or {}
        return {name: _get_newest_address(entries) for name, entries in found.items() if entries}

    def read_service(self) -> Object:
        """Return the registered service of the light chart's gateways, or an empty object."""
        node = self._request("GET", f"catalog/node/{GATEWAY}", self.datacenter) or {}
        return (node.get("Services") or {}).get(SERVICE_ID) or {}

    def register(self, entry: Object) -> None:
        """Write a node and its service."""
        self._request("PUT", "catalog/register", self.datacenter, entry)

    def needs_spare_entries(self) -> bool:
        """Return whether the servers lack the setting ``enable_xds_load_balancing``. See the chart's gateway.sh."""
        version = self._request("GET", "agent/self", self.datacenter)["Config"]["Version"]
        return UNLIMITED_XDS_STREAMS.is_missing_in(version)

    def read_move(self, datacenter: str) -> Move | None:
        """Return the move that the primary's keeper has written into a datacenter, or None."""
        for check in self._request("GET", f"health/node/{GATEWAY}", datacenter) or ():
            found = parse_addresses(check["Output"]) if check["CheckID"] == MOVE_CHECK else {}
            if found.keys() == {"old", "new"}:
                return Move(**found)
        return None

    def write_move(self, datacenter: str, move: Move | None) -> None:
        """Write a move into a datacenter. None deletes it."""
        node = {"Datacenter": datacenter, "Node": GATEWAY}
        if move is None:
            self._request("PUT", "catalog/deregister", datacenter, node | {"CheckID": MOVE_CHECK})
            return
        check = {
            "CheckID": MOVE_CHECK,
            "Name": "New address of the primary's mesh gateway",
            "Status": "passing",
            "Output": format_addresses({"old": move.old, "new": move.new}),
        }
        self._request("PUT", "catalog/register", datacenter, {**node, "SkipNodeUpdate": True, "Check": check})

    def prompt_connection(self, datacenter: str) -> None:
        """Make the servers try to connect to a datacenter now. Their own attempts become minutes apart."""
        with suppress(ProgramError):
            self._request("GET", "status/leader", datacenter)

    def _request(self, method: str, path: str, datacenter: str, item: Object | None = None) -> Any:
        return self.consul.request(method, f"/v1/{path}?dc={datacenter}", item)


def _get_newest_address(entries: list[Object]) -> Address:
    """Return the address of the last registration. The official chart's old and new pods differ during a rollout."""
    service = max((entry["Service"] for entry in entries), key=lambda each: int(each.get("CreateIndex", 0)))
    wan = (service.get("TaggedAddresses") or {}).get("wan") or service
    return Address(wan["Address"], wan["Port"])


MOVED = "moved"
"""The key with the host of the Helm values and the current host, if they differ. gateway.sh reads it."""


@dataclass
class GatewayRegistration:
    """The task that repairs the gateway's entry in the catalog."""

    objects: ClusterObjects
    catalog: GatewayCatalog
    name = "gateway-registration"

    def run(self) -> Iterator[MetricFamily]:
        """Register the gateway if its entry is missing or differs. An alert reports missing Kubernetes objects."""
        chart = self.objects.read_data(GATEWAY)
        local = self.objects.find("services", GATEWAY)
        if chart and local:
            address = local["spec"]["clusterIP"]
            self._reconcile({key: text.replace("@LAN_ADDRESS@", address) for key, text in chart.items()})
        yield from ()

    def _reconcile(self, chart: Mapping[str, str]) -> None:
        entry = json.loads(chart["registration.json"])
        wan = entry["Service"]["TaggedAddresses"]["wan"]
        configured = wan["Address"]
        current = self._find_host(configured) if chart.get("follow-service") == "true" else configured
        wan["Address"] = current
        self.objects.store(MOVED, "" if current == configured else f"{configured} {current}\n")
        if _is_part(entry["Service"], self.catalog.read_service()):
            return
        # The gateway's own entry is the last one, so that the next run repeats an interrupted one.
        if self.catalog.needs_spare_entries():
            for number in range(1, int(chart["spare-entries"]) + 1):
                self.catalog.register(json.loads(chart["spare.json"].replace("@NUMBER@", str(number))))
        self.catalog.register(entry)
        log_event("gateway_registered", lan=entry["Address"], wan=current)

    def _find_host(self, configured: str) -> str:
        """Return the load balancer's host, or the last one while it has none that the mesh may use."""
        old, _, new = self.objects.read_data(keeper_addresses.CONFIG_MAP).get(MOVED, "").strip().partition(" ")
        last = new if old == configured and new else configured
        service = self.objects.find("services", GATEWAY_SERVICE)
        host = keeper_addresses.choose_host(service, last)
        return last if host in ("", last) or is_wrongly_public(service, host) else host


def _is_part(wanted: Object, found: Object) -> bool:
    """Return whether ``found`` has all values of ``wanted``. Consul adds defaults."""
    return all(
        _is_part(value, found.get(key) or {}) if isinstance(value, dict) else value == found.get(key)
        for key, value in wanted.items()
    )


THREADS = 8
"""Secondaries that the primary calls at the same time. An unreachable one takes 5 s."""

CONFIRMED_S = 600.0
"""Seconds until the primary asks a secondary with the current address again. A restore can bring back an old one."""

CONFIRMED = "confirmed"
"""The key with the address that each secondary has confirmed after a move. A restarted keeper reads it."""


@dataclass
class MoveAnnouncement:
    """The primary's task that writes its address into each secondary that has another one."""

    objects: ClusterObjects
    catalog: GatewayCatalog
    _confirmed: dict[str, Address] = field(default_factory=dict)
    _due: dict[str, float] = field(default_factory=dict)
    _unavailable: set[str] = field(default_factory=set)
    name = "gateway-announcement"

    def run(self) -> Iterator[MetricFamily]:
        """Update all reachable secondaries, and report which of them still have an old address."""
        primary = self.catalog.datacenter
        others = self.catalog.read_addresses(primary)
        current = others.pop(primary, None)
        if current is None:
            return
        stored = self.objects.read_data(keeper_addresses.CONFIG_MAP)
        self._confirmed = self._confirmed or keeper_addresses.parse_addresses(stored.get(CONFIRMED, ""))
        has_moved = bool(stored.get(MOVED))
        announce = partial(self._announce, current, has_moved=has_moved)
        with ThreadPoolExecutor(THREADS) as pool:
            results = dict(zip(others, pool.map(announce, others), strict=True))
        yield MetricFamily(
            "meshkit_gateway_move_pending",
            "gauge",
            "Whether a secondary has not confirmed the new address of the primary's mesh gateway.",
            [((("dst_cluster", name),), int(is_pending)) for name, is_pending in results.items()],
        )
        confirmed = keeper_addresses.format_addresses(self._confirmed) if has_moved else ""
        if confirmed != stored.get(CONFIRMED, ""):
            self.objects.store(CONFIRMED, confirmed)

    def _announce(self, current: Address, secondary: str, *, has_moved: bool) -> bool:
        """Write or delete the move in a secondary. Return whether the secondary may have an old address.

        ``has_moved`` is whether the primary's address differs from that in the Helm values.
        """
        confirmed = self._confirmed.get(secondary)
        if confirmed == current and time.monotonic() < self._due.get(secondary, 0.0):
            return False
        move = None
        try:
            known = self.catalog.read_addresses(secondary).get(self.catalog.datacenter, current)
            move = None if known == current else Move(old=known, new=current)
            if move:
                self._confirmed.pop(secondary, None)
            if move != self.catalog.read_move(secondary):
                self.catalog.write_move(secondary, move)
                log_event("move_announced" if move else "move_ended", datacenter=secondary, address=str(current))
        except ProgramError as error:  # the probes' alerts report an unreachable datacenter
            if secondary not in self._unavailable:
                log_event("secondary_unavailable", datacenter=secondary, error=str(error))
            self._unavailable.add(secondary)
            # Restarted servers of the primary reach no secondary until it calls them, which needs the new address.
            return move is not None or (confirmed != current and has_moved)
        self._unavailable.discard(secondary)
        if move is None:
            self._confirmed[secondary] = current
            self._due[secondary] = time.monotonic() + CONFIRMED_S
        return move is not None


@dataclass
class AddressList:
    """The task that stores all addresses for scheduled probes. Only the light chart's secondaries have a relay."""

    objects: ClusterObjects
    catalog: GatewayCatalog
    primary: str
    relay: Relay | None = None
    _known: dict[str, Address] = field(default_factory=dict)
    name = "gateway-addresses"

    def run(self) -> Iterator[MetricFamily]:
        """Update the addresses. Keep those that Consul lacks, because servers without data need the primary's."""
        self._known = self._known or keeper_addresses.get_addresses(
            self.objects.find("configmaps", keeper_addresses.CONFIG_MAP)
        )
        try:
            is_moving = self._read_addresses()
        finally:
            self._update_relay()
            self.objects.store(keeper_addresses.KEY, keeper_addresses.format_addresses(self._known))
        if is_moving:  # each attempt picks the old address or the relay at random
            self.catalog.prompt_connection(self.primary)
        yield from ()

    def _read_addresses(self) -> bool:
        """Add Consul's addresses to the known ones. Return whether the servers lack the primary's new address."""
        # In the other order, a move that ends between the two requests would bring back the old address.
        move = self.catalog.read_move(self.catalog.datacenter) if self.relay else None
        found = self.catalog.read_addresses(self.catalog.datacenter)
        self._known |= found
        if move is None or found.get(self.primary) != move.old:
            return False
        self._known[self.primary] = move.new
        return True

    def _update_relay(self) -> None:
        """Relay only if the servers' configuration has no current address, so that they normally need no keeper.

        During a promotion, it has the address of the new primary before this keeper is replaced.
        """
        if self.relay:
            configured = self.objects.read_data(GATEWAY).get("primary-gateways", "").split()
            is_current = any(str(address) in configured for address in self._known.values())
            self.relay.target = None if is_current else self._known.get(self.primary)


@dataclass
class GatewayStatus:
    """The task that compares the load balancer's address with the stored list, so it also works without Consul."""

    objects: ClusterObjects
    settings: Settings
    name = "gateway-status"

    def run(self) -> Iterator[MetricFamily]:
        """Yield the missing objects, and whether the other datacenters have an old address."""
        service = self.objects.find("services", GATEWAY_SERVICE)
        stored = self.objects.find("configmaps", keeper_addresses.CONFIG_MAP)
        host = keeper_addresses.choose_host(service) if self.settings.follows_service else ""
        found: dict[str, object] = {
            f"Service {GATEWAY_SERVICE}": service,
            f"ConfigMap {keeper_addresses.CONFIG_MAP}": stored,
        }
        if self.settings.follows_service and service:
            found[f"address of Service {GATEWAY_SERVICE}"] = host
        if self.settings.registers_gateway:
            found[f"Service {GATEWAY}"] = self.objects.find("services", GATEWAY)
            found[f"ConfigMap {GATEWAY}"] = self.objects.find("configmaps", GATEWAY)
        yield MetricFamily(
            "meshkit_gateway_object_missing",
            "gauge",
            "Whether an object that the mesh gateway needs is missing.",
            [((("object", name),), int(not value)) for name, value in found.items()],
        )
        # A secondary's own address in the list comes from the primary, so it changes only if the primary has got it.
        listed = keeper_addresses.get_addresses(stored).get(self.settings.datacenter)
        if host and listed:
            yield MetricFamily(
                "meshkit_gateway_address_outdated",
                "gauge",
                "Whether Consul advertises another address than that of the mesh gateway's load balancer.",
                [((), int(listed.host not in keeper_addresses.list_hosts(service)))],
            )


TOKEN_FILE = "/secrets/gateway/value"  # noqa: S105 - a path


def create_gateway_tasks(settings: Settings, objects: ClusterObjects) -> list[KeeperWork]:
    """Return the tasks, and start the relay in a secondary of the light chart."""
    catalog = GatewayCatalog(settings.create_consul_client(TOKEN_FILE), settings.datacenter)
    tasks: list[KeeperWork] = [GatewayStatus(objects, settings)]
    relay = None
    if settings.registers_gateway:
        tasks.append(GatewayRegistration(objects, catalog))
        if settings.datacenter == settings.primary:
            tasks.append(MoveAnnouncement(objects, catalog))
        else:
            relay = Relay()
            relay.start()
    return [*tasks, AddressList(objects, catalog, settings.primary, relay)]
