"""Read and write the mesh gateways' entries in Consul's catalog."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from meshkit.base.pod.keeper_addresses import Address, format_addresses, parse_addresses
from meshkit.base.pod.log import ProgramError
from meshkit.base.pod.pod_consul import ConsulClient
from meshkit.base.pod.pod_kubernetes import Object
from meshkit.mesh.consul.capabilities import UNLIMITED_XDS_STREAMS
from meshkit.mesh.consul.names import GATEWAY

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
