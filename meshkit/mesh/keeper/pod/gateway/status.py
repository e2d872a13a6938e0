"""Report the problems of a mesh gateway's address, with both charts."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from meshkit.base.pod import keeper_addresses
from meshkit.base.pod.prometheus import MetricFamily
from meshkit.mesh.consul.names import GATEWAY, GATEWAY_SERVICE
from meshkit.mesh.keeper.pod.objects import ClusterObjects
from meshkit.mesh.keeper.pod.settings import Settings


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
