"""Test restoring a datacenter with the official chart."""

from __future__ import annotations

import threading
from dataclasses import replace
from typing import Any

import pytest

from fakes import plans
from fakes import workloads as fake_workloads
from fakes.applications import inject
from fakes.consul import FakeConsul
from fakes.faults import Killed
from fakes.federation import FakeFederation, officially
from fakes.helm import FakeHelm
from fakes.kube import FakeCluster, Rollout
from meshkit.base.errors import MeshkitError
from meshkit.base.events import Note
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.mesh.consul.config_entries import Intention
from meshkit.mesh.consul.consul_names import ENDPOINTS_CONTROLLER, LOCAL_AUTH_METHOD, auth_method
from meshkit.mesh.federation import federation_lock, runner, user_intentions
from meshkit.mesh.federation.backup_archive import Backup
from meshkit.mesh.federation.backup_creation import create_backup
from meshkit.mesh.federation.charts.official import official_restore
from meshkit.mesh.federation.removal import datacenter_removal
from meshkit.mesh.federation.restore_steps import create_steps
from meshkit.mesh.federation.steps import datacenter_step

SERVERS, GATEWAY = ("StatefulSet", "consul", "consul-server"), Ref("Deployment", "consul-mesh-gateway", "consul")


@pytest.fixture(autouse=True)
def jobs(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Add the Job that sets up ACLs to the fake chart. Return the clusters in which it has run."""
    template, create, clusters = FakeHelm.template, FakeCluster.create, list[str]()
    metadata = {"name": official_restore.ACL_JOB, "namespace": "consul"}
    spec = {"template": {"spec": {"containers": [{"name": "server-acl-init"}]}}}
    job = {"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": spec}

    def complete(cluster: FakeCluster, manifest: Manifest) -> Manifest:
        if (manifest["kind"], manifest["metadata"]["name"]) == ("Job", official_restore.ACL_JOB):
            clusters.append(cluster.context)
            manifest = manifest | {"status": {"conditions": [{"type": "Complete", "status": "True"}]}}
        return create(cluster, manifest)

    monkeypatch.setattr(FakeHelm, "template", lambda *arguments: [*template(*arguments), job])
    monkeypatch.setattr(FakeCluster, "create", complete)
    return clusters


@pytest.fixture
def backup(official: FakeFederation) -> Backup:
    """Return a backup of a federation with an intention."""
    user_intentions.write(official.context(), Intention("web", "api", "allow"))
    return create_backup(official.context())[0]


def restore(mesh: FakeFederation, backup: Backup, name: str = "aks") -> None:
    with federation_lock.held(mesh.context()) as locked:
        runner.run(locked, create_steps(mesh.federation, name, backup))


def can_connect(mesh: FakeFederation, source: str = "web", destination: str = "api") -> bool:
    return mesh.context().consul("eks").allowed(source, destination)


def lose_primary(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    """Replace the primary's cluster, and interrupt its recovery before the data is restored."""

    def die(*_: object) -> None:
        raise Killed

    backup = create_backup(mesh.context())[0]
    mesh.add_cluster("aks")
    with monkeypatch.context() as patched:
        patched.setattr(FakeConsul, "restore_snapshot", die)
        with pytest.raises(Killed):
            restore(mesh, backup)


def test_secondaries_can_not_replicate_from_empty_primary(
    official: FakeFederation, backup: Backup, jobs: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    assert can_connect(official)
    lose_primary(official, monkeypatch)
    official.clusters["aks"].settle("Deployment", "consul", "")
    assert not official.wan.replicates("eks")
    restore(official, backup)
    assert official.wan.replicates("eks")
    assert can_connect(official)
    assert jobs == ["aks", "eks"]


@pytest.mark.usefixtures("backup")
@pytest.mark.parametrize("has_servers", [False, True])
def test_federate_does_not_install_empty_primary(
    official: FakeFederation, monkeypatch: pytest.MonkeyPatch, *, has_servers: bool
) -> None:
    assert can_connect(official)
    _ = lose_primary(official, monkeypatch) if has_servers else official.add_cluster("aks")
    with (
        pytest.raises(MeshkitError, match="the primary has lost its tokens"),
        federation_lock.held(official.context()) as locked,
    ):
        runner.run(locked)
    official.clusters["aks"].settle("Deployment", "consul", "")
    assert can_connect(official)


@pytest.mark.usefixtures("backup")
def test_federate_does_not_start_gateway_of_empty_primary_that_is_down(
    official: FakeFederation, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert can_connect(official)
    lose_primary(official, monkeypatch)
    official.clusters["aks"].rollouts[SERVERS] = Rollout(polls=10**6)
    official.clusters["aks"].settle(*SERVERS)
    with pytest.raises(MeshkitError, match="the primary has lost its tokens"):
        datacenter_step.act(official.context())
    assert official.wan.values("aks")["meshGateway"]["replicas"] == 0


def test_federate_repairs_primary_that_has_data_and_is_down(official: FakeFederation) -> None:
    official.clusters["aks"].rollouts[SERVERS] = Rollout(polls=20)
    official.clusters["aks"].settle(*SERVERS)
    assert not official.wan.serving("aks")
    datacenter_step.act(official.context())
    assert official.wan.serving("aks")


@pytest.mark.usefixtures("backup")
def test_federate_protects_secondary_that_is_partly_ready(
    official: FakeFederation, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert can_connect(official)
    official.add_cluster("aks")
    status = fake_workloads.status
    monkeypatch.setattr(fake_workloads, "status", lambda *arguments: status(*arguments) | {"updatedReplicas": 0})
    with (
        pytest.raises(MeshkitError, match="the primary has lost its tokens"),
        federation_lock.held(official.context()) as locked,
    ):
        runner.run(locked)
    assert official.clusters["aks"].find(GATEWAY) is None


@pytest.mark.parametrize("replicas", [None, 1])
def test_recovery_with_gitops_requires_primary_without_gateways(
    official: FakeFederation, backup: Backup, replicas: int | None
) -> None:
    official.federation = replace(official.federation, gitops=True)
    steps, gateway = create_steps(official.federation, "aks", backup), official.clusters["aks"].find(GATEWAY)
    assert gateway
    runner.run(official.context(), steps[:1])  # the old cluster can be restored
    cluster = official.add_cluster("aks")
    if replicas:
        cluster.put(gateway)
    with pytest.raises(MeshkitError, match="GitOps would start its mesh gateway"):
        runner.run(official.context(), steps)
    assert not cluster.every("Secret")
    cluster.put(gateway | {"spec": gateway["spec"] | {"replicas": 0}})
    runner.run(official.context(), steps[:1])


def test_secondaries_log_in_one_after_the_other(monkeypatch: pytest.MonkeyPatch) -> None:
    mesh = FakeFederation(("aks", "eks", "gke"), polls=0)
    mesh.federation = officially(mesh.federation)
    runner.run(mesh.context())
    steps = create_steps(mesh.federation, "aks", create_backup(mesh.context())[0])
    barrier, overlaps = threading.Barrier(2), list[bool]()

    def log_in(*_: object) -> None:
        try:
            barrier.wait(0.2)
        except threading.BrokenBarrierError:
            overlaps.append(False)
        else:
            overlaps.append(True)

    monkeypatch.setattr(official_restore, "log_in", log_in)
    runner.run(mesh.context(), [step for step in steps if step.name == "logins"])
    assert overlaps == [False, False]


def test_restore_resets_resources_of_meshkit(official: FakeFederation, backup: Backup, jobs: list[str]) -> None:
    user_intentions.write(official.context(), Intention("web", "api", "deny"))
    user_intentions.write(official.context(), Intention("web", "db", "allow"))
    # The real controller compares unchanged resources with Consul only when it starts, which is after the Job.
    controllers = official.clusters["aks"].controllers
    look = controllers.pop()
    controllers.append(lambda: look() if jobs else None)
    restore(official, backup)
    assert can_connect(official)
    assert not can_connect(official, "web", "db")


def test_restoring_secondary_leaves_other_datacenters_alone(
    official: FakeFederation, backup: Backup, jobs: list[str]
) -> None:
    before = [each["spec"] for each in official.clusters["aks"].every("Deployment")]
    restore(official, backup, "eks")
    assert jobs == ["eks"]
    assert [each["spec"] for each in official.clusters["aks"].every("Deployment")] == before


def test_restore_revokes_logins_that_removed_cluster_knows(official: FakeFederation) -> None:
    store, methods = official.wan.store("aks"), (LOCAL_AUTH_METHOD, auth_method("eks"), "users-method")
    store.tokens |= {method: {"AccessorID": method, "AuthMethod": method} for method in methods}
    backup = create_backup(official.context())[0]
    context = official.context()
    plan = datacenter_removal.plan_removal(context, ["eks"])
    official.federation = replace(official.federation, datacenters=(official.federation.primary,))
    datacenter_removal.remove_from_federation(plans.for_removal(context, plan.datacenters), plan, keep_secrets=True)
    store.auth_methods.add(auth_method("eks"))  # the fake's snapshots contain no auth methods
    restore(official, backup)
    assert store.auth_methods == set()
    assert {LOCAL_AUTH_METHOD, "token of consul-server-0", "users-method"} & store.tokens.keys() == {"users-method"}


def test_gateway_of_secondary_keeps_newer_token_until_it_is_replaced(official: FakeFederation, backup: Backup) -> None:
    """Without its token, the gateway would never get the address of the new primary."""
    login = {"AccessorID": "gateway", "AuthMethod": auth_method("eks"), "Roles": [{"ID": "1", "Name": "gateway"}]}
    official.wan.store("aks").tokens["secret"] = login
    assert "secret" in official.wan.store("eks").tokens
    official.add_cluster("aks")
    steps = create_steps(official.federation, "aks", backup)
    place = [step.name for step in steps].index("logins")
    with federation_lock.held(official.context()) as locked:
        runner.run(locked, steps[:place])
    assert official.wan.store("eks").tokens["secret"]["Roles"] == [{"Name": "gateway"}]
    runner.run(official.context(), steps[place:])
    assert "secret" not in official.wan.store("eks").tokens


def test_pods_that_no_longer_exist_are_removed(official: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    def instances(_: FakeConsul, service: str, __: str) -> list[Any]:
        meta = {"managed-by": ENDPOINTS_CONTROLLER, "k8s-namespace": "shop"}
        found = [{"Node": "node", "ServiceID": uid, "ServiceMeta": meta | {"pod-uid": uid}} for uid in uids]
        return found if service == "consul" else [{"Node": "vm", "ServiceID": service, "ServiceMeta": None}]

    store, uids = official.wan.store("aks"), (inject(official.clusters["aks"], "web")["metadata"]["uid"], "gone")
    for uid in uids:
        description = f'token created via login: {{"pod":"shop/web","pod-uid":"{uid}"}}'
        store.tokens[uid] = {"AccessorID": uid, "AuthMethod": "pods", "Local": True, "Description": description}
    monkeypatch.setattr(FakeConsul, "instances", instances)
    official_restore.deregister_missing_pods(official.context(), official.federation.primary)
    assert store.deregistered == ["gone"]
    assert [uid for uid in uids if uid in store.tokens] == [uids[0]]


def test_restore_lists_pods_that_started_after_backup(official: FakeFederation) -> None:
    inject(official.clusters["aks"], "old-0", owner="StatefulSet/old")
    official.clock.sleep(60)
    backup = create_backup(official.context())[0]
    official.clock.sleep(60)
    inject(official.clusters["aks"], "new-0", owner="StatefulSet/new")
    restore(official, backup)
    (note,) = (event.text for event in official.events if isinstance(event, Note) and "restart" in event.text)
    command = "kubectl --context aks -n shop rollout restart statefulset/new"
    assert note.splitlines()[1:] == ["aks: pod shop/new-0", command]
