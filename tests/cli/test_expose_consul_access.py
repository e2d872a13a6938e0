"""Test that exposures decide which proxies may connect to Consul's servers."""

from fakes import saved_federations
from fakes.proxies import FakeProxies
from fakes.server_access import DNS, find_open_ports, read_policy
from meshkit.base.model.exposure import PROXY_LABELS
from meshkit.mesh.federation import server_policy


def test_proxies_are_admitted_only_while_their_namespace_has_an_exposure(world, meshkit):
    saved_federations.federate(world)
    FakeProxies(world)

    planned = meshkit("expose", "eks/shop/backend", "--to", "aks/web", "--dry-run")
    assert f"NetworkPolicy {server_policy.NAME}" in planned.out
    assert find_open_ports(read_policy(world, "aks"), "web", PROXY_LABELS) == DNS

    assert meshkit("expose", "eks/shop/backend", "--to", "aks/web").code == 0
    assert find_open_ports(read_policy(world, "aks"), "web", PROXY_LABELS) == {8501, 8600}
    assert find_open_ports(read_policy(world, "eks"), "shop", PROXY_LABELS) == {8501, 8600}
    assert find_open_ports(read_policy(world, "aks"), "web") == DNS
    assert find_open_ports(read_policy(world, "aks"), "shop", PROXY_LABELS) == DNS

    assert meshkit("expose", "delete", "backend", "--yes").code == 0
    assert find_open_ports(read_policy(world, "aks"), "web", PROXY_LABELS) == DNS
