"""Test removing a whole federation."""

from __future__ import annotations

from typing import Any

import pytest

from fakes import plans
from fakes.faults import Killed, Killer
from fakes.federation import FakeFederation, described
from fakes.kube import FakeCluster
from meshkit.base.errors import DeadlineError, UnreachableError, UsageError
from meshkit.base.events import Finished, Note
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.removal import teardown

MARKER = Ref("ConfigMap", "meshkit-federation", "consul")


def pristine(name: str) -> list[str]:
    """Return the objects of a new cluster."""
    return FakeCluster(name).everything()


def destroy(world: FakeFederation, **options: Any) -> None:
    teardown.remove_datacenters(
        plans.for_removal(world.context(**options)), world.federation.datacenters, lambda dc: f"without {dc.name}"
    )


def test_destroy_leaves_nothing(mesh: FakeFederation) -> None:
    destroy(mesh)
    for name, cluster in mesh.clusters.items():
        assert cluster.everything() == pristine(name)
    assert sorted(e.scope for e in mesh.events if isinstance(e, Finished)) == ["aks", "eks"]


def test_destroy_can_be_repeated(mesh: FakeFederation) -> None:
    destroy(mesh)
    destroy(mesh)
    assert mesh.clusters["aks"].everything() == pristine("aks")


def test_marker_is_deleted_last(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    """Only the namespace is deleted after the marker. An interrupted removal can therefore continue."""
    deleted: list[str] = []
    cluster, helm = mesh.clusters["eks"], mesh.wan.helms["eks"]
    plain, uninstall = cluster.delete, helm.uninstall

    def delete(ref: Ref, *, version: str = "") -> bool:
        deleted.append(ref.kind)
        return plain(ref, version=version)

    def uninstalled(name: str, namespace: str, *, hooks: bool = True) -> None:
        deleted.append(f"release {name}")
        uninstall(name, namespace, hooks=hooks)

    monkeypatch.setattr(cluster, "delete", delete)
    monkeypatch.setattr(helm, "uninstall", uninstalled)
    destroy(mesh)
    assert list(dict.fromkeys(deleted)) == [
        "release mesh-probe",
        "release consul",
        "PersistentVolumeClaim",
        "Secret",
        "Service",
        "ConfigMap",
        "NetworkPolicy",
        "Namespace",
    ]


@pytest.mark.parametrize("place", [1, 3, 6, 10, 15, 20])
def test_interrupted_removal_can_be_repeated(mesh: FakeFederation, place: int) -> None:
    with pytest.raises(Killed):
        destroy(mesh, killer=Killer(place))
    for name, cluster in mesh.clusters.items():
        left = set(cluster.everything()) - set(pristine(name)) - {"Namespace /consul"}
        assert not left or cluster.find(MARKER)
    destroy(mesh)
    for name, cluster in mesh.clusters.items():
        assert cluster.everything() == pristine(name)


def test_existing_namespace_is_kept(world: FakeFederation) -> None:
    world.clusters["aks"].put({"kind": "Namespace", "metadata": {"name": "consul"}})
    world.clusters["aks"].put({"kind": "Secret", "metadata": {"name": "theirs", "namespace": "consul"}, "data": {}})
    runner.run(world.context())
    destroy(world)
    expected = [*pristine("aks"), "Namespace /consul", "Secret consul/theirs"]
    assert world.clusters["aks"].everything() == sorted(expected)
    assert world.clusters["eks"].everything() == pristine("eks")


def test_namespace_with_other_workloads_is_kept(mesh: FakeFederation) -> None:
    labels = {"app": "shop"}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "shop"}]}}
    metadata = {"name": "shop", "namespace": "consul", "labels": labels}
    mesh.clusters["eks"].put({"kind": "Deployment", "metadata": metadata, "spec": {"template": template}})
    destroy(mesh)
    assert mesh.clusters["eks"].find(Ref("Namespace", "consul"))
    assert mesh.clusters["eks"].find(Ref("Deployment", "shop", "consul"))
    assert mesh.clusters["eks"].find(MARKER) is None
    (note,) = [e for e in mesh.events if isinstance(e, Note)]
    assert note.scope == "eks"
    assert note.text.startswith("keeping namespace consul, which contains deployment/shop")


def slow_down_pod(cluster: FakeCluster) -> None:
    """Add a server pod that takes long to end."""
    metadata = {"name": "consul-server-0", "namespace": "consul", "labels": {"app": "consul", "component": "server"}}
    cluster.remove(Ref("StatefulSet", "consul-server", "consul"))
    cluster.put({"kind": "Pod", "metadata": metadata, "status": {"phase": "Running"}})


def test_destroy_waits_for_pods(mesh: FakeFederation) -> None:
    eks = mesh.clusters["eks"]
    slow_down_pod(eks)
    seen = []

    def end() -> None:
        seen.append(eks.find(MARKER))
        eks.remove(Ref("Pod", "consul-server-0", "consul"))

    mesh.clock.at(mesh.clock.slept_s + 30, end)
    destroy(mesh)
    assert seen[0] is not None
    assert eks.everything() == pristine("eks")


def test_timeout_names_pod_and_keeps_marker(mesh: FakeFederation) -> None:
    slow_down_pod(mesh.clusters["eks"])
    with pytest.raises(DeadlineError, match=r"^eks: timed out after 180 s: not deleted yet: pod/consul-server-0$"):
        destroy(mesh)
    assert mesh.clusters["eks"].find(MARKER)
    assert mesh.clusters["aks"].everything() == pristine("aks")


def test_unreachable_cluster_doesnt_block_others(mesh: FakeFederation) -> None:
    mesh.clusters["eks"].faults.unreachable = True
    with pytest.raises(UnreachableError, match="eks: can't connect to the API server") as raised:
        destroy(mesh)
    assert raised.value.hint == "check the connection, or skip the cluster if it no longer exists: without eks"
    assert mesh.clusters["aks"].everything() == pristine("aks")


def test_clusters_can_be_federated_again(mesh: FakeFederation) -> None:
    before = mesh.state.authority()
    destroy(mesh)
    mesh.state.remove()
    runner.run(mesh.context())
    after = mesh.state.authority()
    assert before
    assert after
    assert after.fingerprint != before.fingerprint


def test_skipped_cluster_is_unchanged(mesh: FakeFederation) -> None:
    eks = mesh.clusters["eks"]
    eks.faults.unreachable = True
    with pytest.raises(UnreachableError) as raised:
        teardown.destroy_federation(plans.for_removal(mesh.context()), mesh.federation.datacenters)
    assert raised.value.hint == ("check the connection, or skip the cluster if it no longer exists: add --skip eks")
    assert mesh.state.identity()
    asked = eks.faults.calls
    removed = teardown.exclude_skipped(mesh.federation, ["eks"], mesh.federation)
    teardown.destroy_federation(plans.for_removal(mesh.context(), removed), removed)
    assert eks.faults.calls == asked
    assert mesh.clusters["aks"].everything() == pristine("aks")
    assert mesh.state.identity() is None


@pytest.mark.parametrize(
    ("found", "lost", "error"),
    [
        pytest.param(("aks", "eks"), ["gke"], "federation mesh has no datacenter gke", id="unknown name"),
        pytest.param(("aks",), [], "federation mesh also has these datacenters: eks", id="missing datacenter"),
    ],
)
def test_invalid_selection_is_refused(found: tuple[str, ...], lost: list[str], error: str) -> None:
    with pytest.raises(UsageError, match=error) as raised:
        teardown.exclude_skipped(described(found), lost, described(("aks", "eks")))
    assert raised.value.hint
