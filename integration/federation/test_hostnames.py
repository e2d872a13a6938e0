"""Test gateways that have a host name instead of an IP address, as on EKS.

Consul and Envoy resolve the host name and notice when its address changes. Only pods can resolve the host names,
because only the clusters' own DNS contains them.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping

import pytest
import yaml
from federation.mesh import Mesh, wait_for

from meshkit.lab import cluster_registry

pytestmark = [pytest.mark.lab, pytest.mark.slow]

NOWHERE = "192.0.2.1"
"""An address in TEST-NET-1 (RFC 5737), which never responds."""


@pytest.fixture(scope="module")
def named(unfederated: Mesh, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Mesh]:
    """Create a federation whose gateways have host names."""
    mesh, lab = unfederated, unfederated.lab
    corefiles = {name: lab.get(name, "-n", "kube-system", "configmap", "coredns") for name in mesh.names}
    resolve(mesh, {host(name): cluster_registry.find(name).address for name in mesh.names})
    datacenters = {name: {"context": name, "gatewayAddress": host(name)} for name in mesh.names}
    path = tmp_path_factory.mktemp("named") / "mesh.yaml"
    path.write_text(yaml.safe_dump({"federation": "mesh", "datacenters": datacenters}))
    mesh.meshkit("federate", "-f", str(path))
    yield mesh
    for name, before in corefiles.items():
        _serve(mesh, name, before["data"]["Corefile"])


def host(datacenter: str) -> str:
    """Return the host name of a datacenter's gateway."""
    return f"{datacenter}.mesh.example"


def resolve(mesh: Mesh, hosts: Mapping[str, str]) -> None:
    """Set the addresses of host names in the DNS of all clusters."""
    lines = "".join(f"       {address} {name}\n" for name, address in hosts.items())
    block = f"    hosts {{\n{lines}       ttl 1\n       fallthrough\n    }}\n    ready\n"
    for name in mesh.names:
        corefile = mesh.lab.get(name, "-n", "kube-system", "configmap", "coredns")["data"]["Corefile"]
        head, _, rest = corefile.partition("    ready\n")
        _serve(mesh, name, head.partition("    hosts {")[0] + block + rest)


def _serve(mesh: Mesh, name: str, corefile: str) -> None:
    """Configure CoreDNS and restart it, because the kubelet takes up to a minute to update a mounted ConfigMap."""
    patch = json.dumps({"data": {"Corefile": corefile}})
    system = ("-n", "kube-system")
    mesh.lab.kubectl(name, *system, "patch", "configmap", "coredns", "--type=merge", "-p", patch)
    mesh.lab.kubectl(name, *system, "rollout", "restart", "deployment", "coredns")
    mesh.lab.kubectl(name, *system, "rollout", "status", "deployment", "coredns", "--timeout=60s")


def test_consul_only_gets_host_names(named: Mesh) -> None:
    # All checks pass except one, because this machine can't resolve the names.
    named.wait_until_healthy()
    first, second = named.names
    assert [dc["gateway"]["address"] for dc in named.status()["datacenters"]] == [host(first), host(second)]
    failed = {check["code"]: check["verdict"] for check in named.checks() if check["verdict"] != "pass"}
    assert failed == {"gateway_name_unresolved": "warn"}


def test_changed_address_is_used_without_meshkit(named: Mesh) -> None:
    """Requests fail while the name has a wrong address, and then succeed again."""
    first, second = named.names
    named.meshkit("allow", f"mesh-probe-{first}", f"mesh-probe-{second}")
    there = {host(name): cluster_registry.find(name).address for name in named.names}
    wait_for(lambda: named.request(first, second) == second, "a request across")
    resolve(named, there | {host(second): NOWHERE})
    wait_for(lambda: named.request(first, second) == "", "requests that end when the name leads nowhere")
    resolve(named, there)
    wait_for(lambda: named.request(first, second) == second, "requests that come back with the name")
    named.wait_until_healthy()
