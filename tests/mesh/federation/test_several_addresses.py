"""Test load balancers that list several addresses, as that of k3s does."""

from __future__ import annotations

from fakes.federation import FakeFederation
from meshkit.base.pod import keeper_addresses
from meshkit.mesh.consul.consul_names import GATEWAY_SERVICE
from meshkit.mesh.federation.install import mesh_releases


def test_commands_keep_the_advertised_address_while_it_is_listed() -> None:
    world = FakeFederation()

    def put(kind: str, name: str, **fields: object) -> None:
        world.clusters["aks"].put({"kind": kind, "metadata": {"name": name, "namespace": "consul"}, **fields})

    def choose(*hosts: str) -> str:
        put("Service", GATEWAY_SERVICE, spec={}, status={"loadBalancer": {"ingress": [{"ip": ip} for ip in hosts]}})
        return mesh_releases.get_gateway_address(world.context(), world.federation.primary)

    assert choose("192.0.2.2", "192.0.2.3") == "192.0.2.2"
    advertised = keeper_addresses.format_addresses({"aks": keeper_addresses.Address("192.0.2.2", 443)})
    put("ConfigMap", keeper_addresses.CONFIG_MAP, data={keeper_addresses.KEY: advertised})
    assert choose("192.0.2.10", "192.0.2.2") == "192.0.2.2"
    assert choose("192.0.2.10", "192.0.2.3") == "192.0.2.10"
