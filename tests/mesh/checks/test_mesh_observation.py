"""Test reading the state of a federation."""

from __future__ import annotations

import threading
from collections import Counter
from dataclasses import replace
from typing import Any

import pytest

from fakes.consul import FakeConsul
from fakes.federation import FakeFederation
from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.model.federation import Datacenter
from meshkit.base.model.federation_state import FederationState, LostNode, ServerState
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.diagnosis.health.health_evaluator import evaluate
from meshkit.diagnosis.health.health_observation import Observation
from meshkit.mesh.checks import health_check, link_checks
from meshkit.mesh.consul.consul_names import SERVER_CERT
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.drift import create_finder
from meshkit.mesh.federation.mesh_observation import find_link_problem, observe

CALLS = 32
"""Number of calls to one cluster, including the calls that find drift."""


def is_healthy(state):
    return evaluate(Observation(**vars(state))).healthy


@pytest.fixture
def mesh() -> FakeFederation:
    """Return a healthy federation."""
    made = FakeFederation()
    runner.run(made.context())
    return made


def test_observe_returns_state_of_healthy_federation(mesh: FakeFederation) -> None:
    context = mesh.context()
    seen = observe(context, create_finder(context))
    assert is_healthy(seen)
    assert [dc.consul_version for dc in seen.datacenters] == ["2.1.1", "2.1.1"]
    assert [dc.gateway.address for dc in seen.datacenters] == ["203.0.113.1", "203.0.113.2"]
    assert [[c.name for c in dc.certificates] for dc in seen.datacenters] == [["meshkit-ca", "meshkit-server-cert"]] * 2
    assert {(link.source, link.target, link.healthy) for link in seen.links} == {
        ("aks", "eks", True),
        ("eks", "aks", True),
    }


def test_link_names_lost_node_if_queries_fail(healthy: FederationState) -> None:
    aks, eks = healthy.datacenters
    assert aks.consul
    source = replace(aks, consul=replace(aks.consul, unavailable={"eks": "timed out"}))
    target = replace(eks, lost_nodes=(LostNode("eks-2", "b"),))

    assert find_link_problem(source, target) == "queries fail while node eks-2 in zone b doesn't respond"


def test_link_ignores_failed_server_on_lost_node_unless_it_is_the_only_one(healthy: FederationState) -> None:
    aks, eks = healthy.datacenters
    lost = ServerState("consul-server-1", "10.42.0.8", healthy=False, is_lost=True)

    assert find_link_problem(aks, replace(eks, servers=(*eks.servers, lost))) == ""
    assert find_link_problem(aks, replace(eks, servers=(lost,))) == "consul-server-1 is not in the WAN pool"


def test_observe_reports_unreachable_cluster(mesh: FakeFederation) -> None:
    mesh.clusters["eks"].faults.unreachable = True
    seen = observe(mesh.context())
    aks, eks = seen.datacenters
    assert not is_healthy(seen)
    assert (aks.error, eks.error) == ("", "eks: can't connect to the API server")
    assert aks.consul
    assert {link.reason for link in seen.links} == {"eks: can't connect to the API server"}


def test_observe_reads_other_clusters_if_one_is_unreachable(mesh: FakeFederation) -> None:
    mesh.clusters["eks"].faults.unreachable = True
    context = mesh.context()
    assert observe(context, create_finder(context)).datacenters[0].error == ""


def test_observe_reports_drift_as_unknown_if_helm_fails(mesh: FakeFederation) -> None:
    def no_helm(dc: Datacenter) -> tuple[str, ...]:
        raise MeshkitError("helm did not answer within 60 s", hint="try again", scope=dc.name)

    seen = observe(mesh.context(), no_helm)
    assert is_healthy(seen)
    assert [dc.error for dc in seen.datacenters] == ["", ""]
    assert [dc.drift_error for dc in seen.datacenters] == [
        "can't compare the cluster with the desired state: helm did not answer within 60 s"
    ] * 2


def test_observe_returns_contexts_and_namespaces(mesh: FakeFederation) -> None:
    assert [(dc.context, dc.namespace) for dc in observe(mesh.context()).datacenters] == [
        (dc.context, dc.namespace) for dc in mesh.context().federation.datacenters
    ]


def test_observe_reports_unreachable_servers(mesh: FakeFederation) -> None:
    mesh.clusters["eks"].remove(Ref("StatefulSet", "consul-server", "consul"))
    eks = observe(mesh.context()).datacenters[1]
    assert eks.error == ""
    assert eks.consul is None
    assert eks.consul_error == "eks: the Consul server did not respond"
    assert eks.certificates


def test_observe_reports_broken_links(mesh: FakeFederation) -> None:
    mesh.wan.cut("aks", "eks")
    seen = observe(mesh.context())
    assert not is_healthy(seen)
    assert [link.healthy for link in seen.links] == [False, False]
    assert all(link.reason for link in seen.links)
    assert not any(dc.error or dc.consul_error for dc in seen.datacenters)


@pytest.mark.parametrize(
    "data",
    [pytest.param({}, id="no certificate"), pytest.param({"tls.crt": "%"}, id="no base64")],
)
def test_observe_ignores_secret_without_certificate(mesh: FakeFederation, data: dict[str, str]) -> None:
    found = mesh.clusters["eks"].find(Ref("Secret", "meshkit-server-cert", "consul"))
    assert found
    mesh.clusters["eks"].put(found | {"data": data})
    assert [c.name for c in observe(mesh.context()).datacenters[1].certificates] == ["meshkit-ca"]


@pytest.mark.parametrize(("days", "faults"), [(300, 0), (400, 1)], ids=["due for renewal", "expired"])
def test_certificate_is_invalid_only_after_it_expired(mesh: FakeFederation, days: int, faults: int) -> None:
    mesh.clock.advance(days * 86_400)
    (found,) = (c for c in observe(mesh.context()).datacenters[1].certificates if c.name == SERVER_CERT)
    assert len(found.faults) == faults


@pytest.mark.parametrize(
    ("servers", "wan", "reason"),
    [
        pytest.param((), {}, "eks has no Consul server", id="no server"),
        pytest.param(("consul-server-0",), {}, "consul-server-0 is not in the WAN pool", id="an unregistered server"),
        pytest.param(
            ("consul-server-0",),
            {"consul-server-0.eks": "failed"},
            "consul-server-0 is marked as failed",
            id="a failed server",
        ),
        pytest.param(("consul-server-0",), {"consul-server-0.eks": "alive"}, "", id="a server that is alive"),
    ],
)
def test_find_link_problem(
    healthy: FederationState, servers: tuple[str, ...], wan: dict[str, str], reason: str
) -> None:
    aks, eks = healthy.datacenters
    assert aks.consul
    source = replace(aks, consul=replace(aks.consul, wan=wan))
    target = replace(eks, servers=tuple(ServerState(name, "", healthy=True) for name in servers))
    assert find_link_problem(source, target) == reason


def test_failed_catalog_query_breaks_link_before_gossip_notices(
    mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch
) -> None:
    services = FakeConsul.services

    def fail(self: FakeConsul, datacenter: str) -> Any:
        if datacenter != self._datacenter:
            raise UnreachableError("consul: rpc error", scope=datacenter)
        return services(self, datacenter)

    monkeypatch.setattr(FakeConsul, "services", fail)
    assert [link.reason for link in observe(mesh.context()).links] == ["consul: rpc error"] * 2


def test_link_without_query_is_broken_if_opposite_query_fails(healthy: FederationState) -> None:
    aks, eks = healthy.datacenters
    target = replace(eks, consul=replace(eks.consul, unavailable={"aks": "no response"}))
    assert find_link_problem(aks, target) == ""
    source = replace(aks, consul=replace(aks.consul, catalogs={"aks": frozenset()}))
    assert find_link_problem(source, target) == "queries in the opposite direction fail"


def test_number_of_calls_does_not_depend_on_other_clusters() -> None:
    assert count_calls(3) == count_calls(6)


def count_calls(clusters: int) -> int:
    """Return the highest number of calls to one cluster."""
    made = FakeFederation([f"dc{number}" for number in range(clusters)], name=f"mesh-of-{clusters}")
    runner.run(made.context())
    calls: Counter[str] = Counter()
    context = made.context()
    consul = {dc.name: _Counting(context.consul(dc.name), calls, dc.name) for dc in made.federation.datacenters}
    kube = {name: _Counting(cluster, calls, name) for name, cluster in context.kube.items()}
    context = replace(context, kube=kube, consul=consul.__getitem__)
    assert is_healthy(observe(context, create_finder(context)))
    return max(calls.values())


class _Counting:
    """A client that counts its calls."""

    def __init__(self, client: Any, calls: Counter[str], name: str) -> None:
        self._client, self._calls, self._name = client, calls, name

    def __getattr__(self, method: str) -> Any:
        found = getattr(self._client, method)
        if callable(found):
            self._calls[self._name] += 1
        return found


def test_drift_is_found_while_clusters_are_read(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    """An unreachable datacenter delays the result by only one timeout."""
    asked, found = threading.Event(), threading.Event()
    services = FakeConsul.services

    def wait_for_drift(self: FakeConsul, datacenter: str) -> Any:
        asked.set()
        assert found.wait(10)
        return services(self, datacenter)

    def find_drift(_: Datacenter) -> tuple[str, ...]:
        assert asked.wait(10)
        found.set()
        return ()

    monkeypatch.setattr(FakeConsul, "services", wait_for_drift)
    assert is_healthy(observe(mesh.context(), find_drift))


def test_observe_validates_certificates_by_clock_of_cluster(mesh: FakeFederation) -> None:
    """Certificates are valid although this machine's clock is 400 days ahead of the clusters' clocks."""
    mesh.clock.advance(400 * 86_400)
    assert [c.faults for dc in observe(mesh.context()).datacenters for c in dc.certificates if c.faults]
    for cluster in mesh.clusters.values():
        cluster.skew_s = -400 * 86_400
    assert [c.faults for dc in observe(mesh.context()).datacenters for c in dc.certificates if c.faults] == []


def test_link_of_unreachable_cluster_is_unknown_instead_of_broken(mesh: FakeFederation) -> None:
    mesh.clusters["eks"].faults.unreachable = True
    seen = observe(mesh.context())
    assert [(link.healthy, link.is_known) for link in seen.links] == [(False, False)] * 2
    assert {result.verdict for result in health_check.run(seen, link_checks.WAN_CHECKS)} == {"skip"}
