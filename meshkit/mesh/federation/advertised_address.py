"""Read the address that a datacenter's mesh gateways should advertise."""

from __future__ import annotations

from meshkit.base.kubernetes import Manifest
from meshkit.base.model.federation import Datacenter
from meshkit.base.pod import keeper_addresses
from meshkit.clusters.backends.client_protocols import Kube, Ref
from meshkit.mesh.consul import gateway_service


def read(kube: Kube, datacenter: Datacenter, service: Manifest | None) -> str:
    """Return the public address. Among several addresses, keep the advertised one, as the keeper does."""
    if datacenter.gateway_address or service is None or len(keeper_addresses.list_hosts(service)) <= 1:
        return gateway_service.get_address(datacenter, service)
    stored = kube.get(Ref("ConfigMap", keeper_addresses.CONFIG_MAP, datacenter.namespace))
    advertised = keeper_addresses.get_addresses(stored or {}).get(datacenter.name)
    return keeper_addresses.choose_host(service, advertised.host if advertised else "")
