"""Test the step that renews the certificates of running servers."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from fakes.federation import FakeFederation
from fakes.kube import FakeCluster
from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.events import Finished
from meshkit.base.kubernetes import secret_text
from meshkit.base.model.changes import Change
from meshkit.base.model.federation import Datacenter
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.consul import consul_names
from meshkit.mesh.federation import runner, secret_reload
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.steps import certificate_step
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.certs import CertificateInfo

HOUR, DAY = timedelta(hours=1), timedelta(days=1)


def read_certificate(mesh: FakeFederation, datacenter: str) -> CertificateInfo:
    """Return the server certificate in a cluster's Secret."""
    secret = mesh.clusters[datacenter].find(Ref("Secret", consul_names.SERVER_CERT, "consul"))
    return certs.inspect(secret_text(secret, "tls.crt"))


def list_generations(mesh: FakeFederation) -> dict[str, int]:
    """Return the generation of each datacenter's StatefulSet.

    If a generation changes, Kubernetes restarts the servers.
    """
    found = {
        name: cluster.find(Ref("StatefulSet", consul_names.SERVERS, "consul"))
        for name, cluster in mesh.clusters.items()
    }
    return {name: servers["metadata"]["generation"] for name, servers in found.items() if servers}


def test_new_federation_has_nothing_to_renew(world: FakeFederation) -> None:
    assert certificate_step.plan(world.context()) == ()
    runner.run(world.context())
    assert next(event for event in world.events if isinstance(event, Finished)).task == "preflight"


@pytest.mark.parametrize("days", [300, 400])
def test_renewal_restarts_no_server(mesh: FakeFederation, days: int) -> None:
    """The servers keep running, whether the old certificates have already expired or not."""
    before, generations = read_certificate(mesh, "eks"), list_generations(mesh)
    mesh.clock.advance(days * DAY.total_seconds())
    results = {result.name: result.changes for result in runner.run(mesh.context())}
    assert [(c.action, c.datacenter) for c in results["certificates"]] == [("replace", "aks"), ("replace", "eks")]
    assert results["trust"] == results["datacenters"] == ()
    assert read_certificate(mesh, "eks").not_after > before.not_after
    assert list_generations(mesh) == generations
    for dc in mesh.federation.datacenters:
        assert secret_reload.find_outdated_servers(mesh.context(), dc) == ()


def test_expired_certificate_of_stopped_servers_is_renewed_first(mesh: FakeFederation) -> None:
    """Servers that start during the run must not get the expired certificate."""
    cluster = mesh.clusters["eks"]
    cluster.delete(Ref("StatefulSet", consul_names.SERVERS, "consul"))
    mesh.clock.advance(400 * DAY.total_seconds())
    planned = certificate_step.plan(mesh.context())
    assert [(change.action, change.datacenter) for change in planned] == [("replace", "aks"), ("replace", "eks")]


def test_datacenters_are_renewed_one_after_the_other(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    mesh.clock.advance(300 * DAY.total_seconds())
    before, reload_servers = read_certificate(mesh, "eks"), secret_reload.reload_servers
    seen = {}

    def reload(context: Context, task: str, datacenter: Datacenter) -> None:
        reload_servers(context, task, datacenter)
        seen[datacenter.name] = read_certificate(mesh, "eks") == before

    monkeypatch.setattr(secret_reload, "reload_servers", reload)
    certificate_step.act(mesh.context())
    assert seen == {"aks": True, "eks": False}


def test_interrupted_renewal_continues(mesh: FakeFederation) -> None:
    """If a run is killed after it wrote the Secret, the next run reloads the servers."""
    certificate_step.replace_certificate(mesh.context(), mesh.federation.datacenters[1], mesh.clock.now())
    planned = certificate_step.plan(mesh.context())
    why = "consul-server-0 not using the new certificate yet"
    assert planned == (Change("update", "server certificate", "eks", why),)
    runner.run(mesh.context())
    assert certificate_step.plan(mesh.context()) == ()


@pytest.mark.parametrize("lost", ["aks", "eks"])
def test_unreachable_cluster_does_not_block_others(mesh: FakeFederation, lost: str) -> None:
    other = {"aks": "eks", "eks": "aks"}[lost]
    mesh.clock.advance(300 * DAY.total_seconds())
    mesh.clusters[lost].faults.unreachable = True
    before = read_certificate(mesh, other)
    with pytest.raises(UnreachableError, match=f"{lost}: can't connect"):
        runner.run(mesh.context())
    assert read_certificate(mesh, other).not_after > before.not_after
    assert secret_reload.find_outdated_servers(mesh.context(), mesh.federation.datacenters[other == "eks"]) == ()


def test_failed_reload_does_not_block_others(mesh: FakeFederation) -> None:
    mesh.clock.advance(300 * DAY.total_seconds())
    mesh.clusters["aks"].faults.forbid("patch", "secrets")
    before = read_certificate(mesh, "eks")
    with pytest.raises(MeshkitError, match="aks"):
        certificate_step.act(mesh.context())
    assert read_certificate(mesh, "eks").not_after > before.not_after


@pytest.mark.parametrize("skew", [HOUR, -HOUR, 200 * DAY, -200 * DAY], ids=str)
def test_clock_of_this_machine_does_not_matter(world: FakeFederation, skew: timedelta) -> None:
    """The validity depends on the clusters' clocks, which are ahead of this machine's clock by ``skew``."""
    for cluster in world.clusters.values():
        cluster.skew_s = skew.total_seconds()
    runner.run(world.context())
    authority = world.state.authority()
    assert authority
    now = world.clock.now() + skew
    for name in world.clusters:
        found = read_certificate(world, name)
        assert now - HOUR < found.not_before < now
    assert certificate_step.plan(world.context()) == ()


def test_certificates_are_not_renewed_early_by_a_fast_clock(mesh: FakeFederation) -> None:
    mesh.clock.advance(300 * DAY.total_seconds())
    for cluster in mesh.clusters.values():
        cluster.skew_s = -300 * DAY.total_seconds()
    assert certificate_step.plan(mesh.context()) == ()


@pytest.mark.parametrize(
    ("skews", "expected"),
    [
        pytest.param((0, 20), 0, id="the earlier of two"),
        pytest.param((5, 9000, 0), 5, id="the majority, one ahead"),
        pytest.param((5, -9000, 9), 5, id="the majority, one behind"),
    ],
)
def test_read_time_ignores_a_single_wrong_clock(skews: tuple[int, ...], expected: int) -> None:
    made = FakeFederation(tuple(f"dc{number}" for number in range(len(skews))))
    for cluster, skew_s in zip(made.clusters.values(), skews, strict=True):
        cluster.skew_s = skew_s
    assert certificate_step.read_time(made.context()) == made.clock.now() + timedelta(seconds=expected)


def test_read_time_without_reachable_clusters(world: FakeFederation) -> None:
    for cluster in world.clusters.values():
        cluster.faults.unreachable = True
    assert certificate_step.read_time(world.context()) == world.clock.now()
    assert world.clock.now() < datetime(2027, 1, 1, tzinfo=UTC)


def test_plan_reads_each_clock_once(monkeypatch: pytest.MonkeyPatch) -> None:
    made = FakeFederation(("aks", "eks", "gke"))
    runner.run(made.context())
    read = FakeCluster.clock
    calls: list[str] = []
    monkeypatch.setattr(FakeCluster, "clock", lambda self: calls.append(self.context) or read(self))
    certificate_step.plan(made.context())
    assert sorted(calls) == ["aks", "eks", "gke"]
