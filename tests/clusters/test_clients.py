"""Test the clients for Kubernetes and Consul."""

from __future__ import annotations

import os
import threading
from concurrent.futures import Future
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from fakes.federation import FakeFederation
from meshkit.base.errors import MeshkitError, UnreachableError, UsageError
from meshkit.base.model.federation import Datacenter
from meshkit.clusters import clients, concurrent_calls
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.concurrent_calls import Once
from meshkit.mesh.federation import consul_connections, runner
from meshkit.mesh.federation.state_directory import State
from meshkit.mesh.federation.steps import datacenter_step, gateway_step, trust_step

KUBECONFIG = """\
apiVersion: v1
kind: Config
clusters: [{name: c, cluster: {server: "https://192.0.2.1:6443"}}]
users: [{name: u, user: {token: t}}]
contexts: [{name: aks, context: {cluster: c, user: u}}]
"""


class FakeClient:
    """A fake Consul client that records its creation and closing.

    ``answers`` are the leaders that the servers report.
    """

    made: list[tuple[Any, ...]]
    answers: list[str | MeshkitError]
    closed: int

    def __init__(self, *arguments: Any) -> None:
        type(self).made.append(arguments)

    def leader(self) -> str:
        answer = self.answers.pop(0)
        if isinstance(answer, MeshkitError):
            raise answer
        return answer

    def close(self) -> None:
        type(self).closed += 1


@pytest.fixture
def consul_clients(monkeypatch: pytest.MonkeyPatch) -> type[FakeClient]:
    """Replace the Consul client with FakeClient."""
    monkeypatch.setattr(FakeClient, "made", [], raising=False)
    monkeypatch.setattr(FakeClient, "closed", 0, raising=False)
    monkeypatch.setattr(FakeClient, "answers", ["10.42.0.9:8300"], raising=False)
    monkeypatch.setattr(consul_connections, "ConsulClient", FakeClient)
    return FakeClient


def test_error_lists_all_unknown_contexts(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    (tmp_path / "config").write_text(KUBECONFIG)
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "config"))
    datacenters = tuple(Datacenter(name, name) for name in ("aks", "eks", "gke"))
    with pytest.raises(UsageError, match="can't use 2 contexts") as raised:
        clients.open_clusters(datacenters)
    assert "eks" in raised.value.detail.splitlines()[0]
    assert "gke" in raised.value.detail.splitlines()[1]


def test_callers_share_client_until_kubeconfig_changes(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """A changed kubeconfig can have another CA, for example for a cluster that was created again."""
    file = tmp_path / "config"
    file.write_text(KUBECONFIG)
    monkeypatch.setenv("KUBECONFIG", str(file))
    first, second = (clients.open_clusters((Datacenter("aks", "aks"),))["aks"] for _ in range(2))
    assert first is second
    os.utime(file, ns=(1, 1))
    assert clients.open_clusters((Datacenter("aks", "aks"),))["aks"] is not first


def test_changed_kubeconfig_replaces_clients(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    # If the user logs in again on the terminal, a page that has been open for days also uses the new credentials.
    file = tmp_path / "config"
    file.write_text(KUBECONFIG)
    monkeypatch.setenv("KUBECONFIG", str(file))
    found = clients.open_on_use((Datacenter("aks", "aks"),))
    first = found["aks"]
    assert found["aks"] is first
    os.utime(file, ns=(1, 1))
    assert found["aks"] is not first


def test_consul_client_uses_ready_server_and_closes_connection(consul_clients: type[FakeClient]) -> None:
    mesh = FakeFederation()
    runner.run(mesh.context())
    with ExitStack() as stack:
        consul_connections._ConsulConnections(mesh.federation, mesh.state, mesh.clusters, stack).open("eks")
        name, port, token, ca_file = consul_clients.made[0]
        held, authority = mesh.state.secrets(), mesh.state.authority()
        assert held
        assert authority
        assert (name, port, token) == ("eks", 18501, held.tokens["bootstrap"].reveal())
        assert Path(ca_file).read_text() == authority.certificate_pem
    assert consul_clients.closed == 1
    assert not Path(ca_file).exists()


def _started() -> FakeFederation:
    """Return a federation with two servers in each datacenter."""
    mesh = FakeFederation(servers=2)
    for step in (trust_step, gateway_step, datacenter_step):
        step.act(mesh.context())
    for cluster in mesh.clusters.values():
        for _ in range(3):  # looks until the pods run
            cluster.get(Ref("StatefulSet", "consul-server", "consul"))
    return mesh


@pytest.mark.parametrize(
    ("answers", "closed"),
    [
        pytest.param(["", "10.42.0.9:8300"], 1, id="the first knows no leader"),
        pytest.param([UnreachableError("refused", scope="eks"), "10.42.0.9:8300"], 1, id="the first does not answer"),
        pytest.param(["10.42.0.9:8300"], 0, id="the first will do"),
    ],
)
def test_consul_client_tries_next_server(
    consul_clients: type[FakeClient], answers: list[str | MeshkitError], closed: int
) -> None:
    mesh = _started()
    consul_clients.answers = answers
    with ExitStack() as stack:
        consul_connections._ConsulConnections(mesh.federation, mesh.state, mesh.clusters, stack).open("aks")
        assert consul_clients.closed == closed


@pytest.mark.parametrize("answers", [pytest.param([""], id="no leader"), pytest.param([], id="no server")])
def test_missing_leader_is_unreachable_error(
    consul_clients: type[FakeClient], answers: list[str | MeshkitError]
) -> None:
    mesh = FakeFederation()
    runner.run(mesh.context())
    consul_clients.answers = answers
    if not answers:
        mesh.clusters["eks"].remove(Ref("StatefulSet", "consul-server", "consul"))
    message = "eks: no reachable Consul server has a leader yet"
    with ExitStack() as stack, pytest.raises(UnreachableError, match=message):
        consul_connections._ConsulConnections(mesh.federation, mesh.state, mesh.clusters, stack).open("eks")
    assert consul_clients.closed == len(consul_clients.made)


def test_timeout_is_not_reported_as_missing_leader(consul_clients: type[FakeClient]) -> None:
    mesh = FakeFederation()
    runner.run(mesh.context())
    consul_clients.answers = [UnreachableError("the request timed out")]
    with ExitStack() as stack, pytest.raises(UnreachableError, match="server responds: the request timed out"):
        consul_connections._ConsulConnections(mesh.federation, mesh.state, mesh.clusters, stack).open("eks")


def test_unreadable_token_is_read_only_once(consul_clients: type[FakeClient]) -> None:
    mesh = _started()
    away = mesh.clusters["aks"].faults
    away.unreachable, away.calls = True, 0
    with ExitStack() as stack, pytest.raises(UnreachableError, match="aks: can't connect to the API server") as raised:
        consul_connections._ConsulConnections(mesh.federation, State("elsewhere"), mesh.clusters, stack).open("eks")
    assert "the connection to the primary's cluster" in raised.value.hint
    assert (away.calls, consul_clients.made) == (1, [])


def test_concurrent_callers_share_error(monkeypatch: pytest.MonkeyPatch) -> None:
    asked, barrier, made = threading.Semaphore(0), threading.Barrier(4), []
    failures: list[str] = []

    class Watched(Future[str]):
        def result(self, timeout: float | None = None) -> str:
            asked.release()
            return super().result(timeout)

    def make(name: str) -> str:
        made.append(name)
        for _ in range(3):
            assert asked.acquire(timeout=10)
        raise UnreachableError("hangs", scope=name)

    monkeypatch.setattr(concurrent_calls, "Future", Watched)
    once = Once(make)

    def ask() -> None:
        barrier.wait()
        with pytest.raises(UnreachableError) as raised:
            once("aks")
        failures.append(raised.value.message)

    threads = [threading.Thread(target=ask) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert (made, failures) == (["aks"], ["aks: hangs"] * 4)


def test_concurrent_callers_share_client() -> None:
    made: list[str] = []
    barrier = threading.Barrier(4)
    once = Once(lambda name: made.append(name) or name)

    def ask() -> None:
        barrier.wait()
        assert once("aks") == "aks"

    threads = [threading.Thread(target=ask) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert made == ["aks"]


def test_next_call_tries_again_after_error() -> None:
    answers = [MeshkitError("not yet"), None]

    def make(name: str) -> str:
        answer = answers.pop(0)
        if answer:
            raise answer
        return name

    once = Once(make)
    with pytest.raises(MeshkitError, match="not yet"):
        once("aks")
    assert once("aks") == "aks"
