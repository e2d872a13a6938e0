"""Test finding and importing existing installations."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from fakes.federation import FakeFederation
from fakes.installations import Made, install, secret, values
from meshkit.base.errors import MeshkitError
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation.charts.official.adopt import adoption_checks, adoption_import, existing_consul
from meshkit.mesh.federation.charts.official.adopt.adoption_import import ChartOptions
from meshkit.mesh.federation.charts.official.adopt.existing_consul import Installation
from meshkit.mesh.federation.datacenter_values import consul_values


@pytest.fixture
def world() -> FakeFederation:
    """Install the official chart in two clusters, with the same CA and gossip key."""
    made, theirs = FakeFederation(), Made()
    for name in ("aks", "eks"):
        install(made.clusters[name], made.wan.helms[name], theirs, values(name), with_key=name == "aks")
    return made


def find_all(world: FakeFederation) -> tuple[Installation, ...]:
    return tuple(
        existing_consul.find_installation(world.clusters[name], world.wan.helms[name]) for name in ("aks", "eks")
    )


def test_find_installation_reads_chart_and_secrets(world: FakeFederation) -> None:
    aks, eks = find_all(world)
    assert (aks.datacenter, aks.version, aks.release, aks.prefix) == ("aks", "2.1.0", "consul", "consul")
    assert aks.chart
    assert aks.chart.version == "2.1.0"
    assert aks.secrets.key_from == "secret consul-ca-key"
    assert eks.secrets.key is None
    assert aks.secrets.gossip == eks.secrets.gossip is not None
    assert list(adoption_checks.find_problems((aks, eks), "aks")) == []


@pytest.mark.parametrize(
    ("theirs", "is_transparent", "service"),
    [
        ({"meshGateway": {"enabled": True}}, True, "LoadBalancer"),
        ({"meshGateway": {"enabled": True, "service": {"type": "NodePort"}}}, True, "NodePort"),
        ({"connectInject": {"transparentProxy": {"defaultEnabled": False}}}, False, "ClusterIP"),
    ],
)
def test_adoption_keeps_transparent_proxies_and_gateway_service(
    world: FakeFederation, theirs: dict[str, Any], *, is_transparent: bool, service: str
) -> None:
    found = [replace(one, values=values(one.datacenter, **theirs)) for one in find_all(world)]
    federation = adoption_import.create_federation(found, "mesh", "aks", ChartOptions())
    after = consul_values(federation, federation.primary, {"aks": "203.0.113.1"})
    assert after["connectInject"]["transparentProxy"]["defaultEnabled"] is is_transparent
    assert after["meshGateway"]["service"]["type"] == service


def test_find_installation_reads_secrets_named_by_values(world: FakeFederation) -> None:
    # In Consul's documented setup, one Secret in the secondary contains the CA, the gossip key and the token.
    theirs = Made()
    held = {"caCert": theirs.authority.certificate_pem, "caKey": theirs.key_pem, "gossip": theirs.gossip.reveal()}
    secret(world.clusters["eks"], "consul-federation", held | {"replicationToken": theirs.bootstrap.reveal()})
    given = {
        "tls": {
            "caCert": {"secretName": "consul-federation", "secretKey": "caCert"},
            "caKey": {"secretName": "consul-federation", "secretKey": "caKey"},
        },
        "gossipEncryption": {"autoGenerate": False, "secretName": "consul-federation", "secretKey": "gossip"},
        "acls": {"replicationToken": {"secretName": "consul-federation", "secretKey": "replicationToken"}},
        "federation": {"enabled": True, "primaryDatacenter": "aks", "k8sAuthMethodHost": "https://10.0.0.1:6443"},
    }
    install(world.clusters["eks"], world.wan.helms["eks"], Made(), values("eks", **{"global": given}))
    _, eks = find_all(world)
    assert eks.secrets.fingerprint == theirs.authority.fingerprint
    assert (eks.secrets.gossip, eks.secrets.replication) == (theirs.gossip, theirs.bootstrap)
    assert eks.primary_datacenter == "aks"
    assert adoption_import.choose_primary(find_all(world), "") == "aks"
    assert (
        adoption_import.create_federation(find_all(world), "mesh", "aks", ChartOptions()).datacenters[1].api_server
        == "https://10.0.0.1:6443"
    )


@pytest.mark.parametrize(
    ("spoil", "says"),
    [
        pytest.param("none", "eks: the cluster has no Consul installation to adopt", id="no Consul"),
        pytest.param(
            "two", "eks: the cluster has 2 installations of Consul: consul/consul-server, other/consul-server", id="2"
        ),
    ],
)
def test_find_installation_requires_exactly_one(world: FakeFederation, spoil: str, says: str) -> None:
    ref = Ref("StatefulSet", "consul-server", "consul")
    found = world.clusters["eks"].find(ref)
    assert found
    if spoil == "none":
        world.clusters["eks"].remove(ref)
    else:
        other: Any = {"name": "consul-server", "namespace": "other", "labels": found["metadata"]["labels"]}
        world.clusters["eks"].put(found | {"metadata": other})
    with pytest.raises(MeshkitError, match=says):
        find_all(world)
