"""Spread the new address of a mesh gateway.

Consul copies all addresses through the primary. So if the primary's address changes, no secondary gets it. But the
primary still reaches the secondaries, so its keeper writes the address into their catalogs. Their keepers then relay
the servers' connections to that address, and Consul does the rest.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial

from meshkit.base.pod import keeper_addresses
from meshkit.base.pod.keeper_addresses import Address
from meshkit.base.pod.log import ProgramError, log_event
from meshkit.base.pod.prometheus import MetricFamily
from meshkit.mesh.consul.names import GATEWAY
from meshkit.mesh.keeper.pod.gateway.catalog import GatewayCatalog, Move
from meshkit.mesh.keeper.pod.gateway.registration import MOVED
from meshkit.mesh.keeper.pod.gateway.relay import Relay
from meshkit.mesh.keeper.pod.objects import ClusterObjects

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
