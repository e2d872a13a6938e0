"""Test installing the official chart, whose hooks run in the background."""

from __future__ import annotations

import threading
from dataclasses import replace

import pytest

from fakes.federation import FakeFederation, officially
from fakes.kube import FakeCluster
from meshkit.base.errors import DeadlineError, MeshkitError, UnreachableError
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.charts.official import official_installation
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.install import mesh_releases
from meshkit.mesh.federation.steps import datacenter_step, gateway_step, trust_step

LEASE = Ref("Lease", "consul-controller-lock", "consul")
LABELS = {"app": "consul", "release": "consul"}


@pytest.fixture
def world() -> FakeFederation:
    """Return two clusters in which everything except Consul is installed."""
    made = FakeFederation()
    made.federation = officially(made.federation)
    trust_step.act(made.context())
    gateway_step.act(made.context())
    return made


def add_job(cluster: FakeCluster, name: str, **status: object) -> None:
    """Add a Job of the release with a failed pod and its log."""
    meta = {"name": name, "namespace": "consul", "labels": LABELS}
    cluster.put({"kind": "Job", "metadata": meta, "status": status})
    state = {"terminated": {"exitCode": 1}}
    pod = {"phase": "Failed", "containerStatuses": [{"name": "job", "ready": False, "state": state}]}
    cluster.put(
        {
            "kind": "Pod",
            "metadata": {**meta, "name": f"{name}-x", "labels": {**LABELS, "job-name": name}},
            "status": pod,
        }
    )
    cluster.pod_logs[f"{name}-x", "job"] = "ACL login: 403"


def wait_until_stopped(stop: threading.Event | None) -> None:
    """Wait until meshkit stops helm, like a Helm hook that never ends."""
    assert stop is not None
    assert stop.wait(10)


def end_hooks_on_sleep(world: FakeFederation, context: Context, release: threading.Event) -> None:
    """Let helm finish the next time that meshkit waits."""
    sleep = world.clock.sleep

    def end_hooks(seconds: float) -> None:
        release.set()
        for thread in context.installs._threads.values():
            thread.join(10)
        sleep(seconds)

    world.clock.sleep = end_hooks  # type: ignore[method-assign]


def wait_for_jobs(context: Context, name: str = "eks") -> None:
    official_installation.wait_for_jobs(
        context, "proxies", next(dc for dc in context.federation.datacenters if dc.name == name)
    )


def test_step_ends_while_hooks_are_running(world: FakeFederation) -> None:
    release = threading.Event()

    def hook(_: object) -> None:
        assert release.wait(10)

    for helm in world.wan.helms.values():
        helm.hooks = hook
    context = world.context()
    datacenter_step.act(context)
    assert [context.installs.is_running(name) for name in ("aks", "eks")] == [True, True]
    found = world.wan.helms["eks"].release("consul", "consul")
    assert found is not None
    assert found.status == "pending-install"
    end_hooks_on_sleep(world, context, release)
    context.each(lambda dc: official_installation.wait_for_jobs(context, "proxies", dc))
    assert datacenter_step.plan(world.context()) == ()


def test_error_contains_log_of_deleted_hook(world: FakeFederation) -> None:
    cluster, name = world.clusters["eks"], "consul-gateway-resources"
    begun, release = threading.Event(), threading.Event()

    def hook(_: object) -> None:
        add_job(cluster, name, failed=1)
        begun.set()
        assert release.wait(10)
        for ref in (Ref("Job", name, "consul"), Ref("Pod", f"{name}-x", "consul")):
            cluster.remove(ref)
        raise MeshkitError("helm: failed post-install: job failed: BackoffLimitExceeded", scope="eks")

    world.wan.helms["eks"].hooks = hook
    context = world.context()
    datacenter_step.act(context)
    assert begun.wait(10)
    end_hooks_on_sleep(world, context, release)
    with pytest.raises(MeshkitError, match="BackoffLimitExceeded") as raised:
        wait_for_jobs(context)
    assert "job | ACL login: 403" in raised.value.detail
    assert "--context eks" in raised.value.hint


def test_failed_job_ends_wait(world: FakeFederation) -> None:
    world.wan.helms["eks"].hooks = wait_until_stopped
    context = world.context()
    datacenter_step.act(context)
    failed = {"type": "Failed", "status": "True"}
    add_job(world.clusters["eks"], "consul-server-acl-init", failed=7, conditions=[failed])
    with pytest.raises(MeshkitError, match="eks: Job consul-server-acl-init failed") as raised:
        wait_for_jobs(context)
    assert "ACL login: 403" in raised.value.detail
    context.installs.stop()
    assert not context.installs.is_running("eks")


def test_failed_install_does_not_stop_others(world: FakeFederation) -> None:
    world.wan.helms["eks"].hooks = wait_until_stopped
    world.wan.helms["aks"].fails_with = "boom"
    context = world.context()
    addresses = mesh_releases.get_gateway_addresses(context)
    assert addresses
    aks, eks = context.federation.datacenters
    mesh_releases.start_install(context, "upgrade", eks, mesh_releases.create_consul_spec(context, eks, addresses))
    with pytest.raises(MeshkitError, match="aks: helm: boom"):
        mesh_releases.install(context, "upgrade", aks, mesh_releases.create_consul_spec(context, aks, addresses))
    assert context.installs.is_running("eks")
    context.installs.stop()
    assert not context.installs.is_running("eks")


def test_pod_that_cannot_start_ends_wait(world: FakeFederation) -> None:
    world.wan.helms["eks"].hooks = wait_until_stopped
    context = world.context()
    datacenter_step.act(context)
    waiting = {"name": "job", "ready": False, "state": {"waiting": {"reason": "ErrImageNeverPull"}}}
    meta = {"name": "consul-gateway-resources-y", "namespace": "consul", "labels": LABELS}
    world.clusters["eks"].put({"kind": "Pod", "metadata": meta, "status": {"containerStatuses": [waiting]}})
    with pytest.raises(MeshkitError, match="can't pull image of container job: ErrImageNeverPull"):
        wait_for_jobs(context)
    context.installs.stop()


def test_timeout_error_names_unfinished_hooks(world: FakeFederation) -> None:
    world.wan.helms["eks"].hooks = wait_until_stopped
    context = world.context()
    datacenter_step.act(context)
    add_job(world.clusters["eks"], "consul-server-acl-init")
    world.clusters["eks"].remove(Ref("Pod", "consul-server-acl-init-x", "consul"))
    with pytest.raises(DeadlineError, match="eks: timed out after 60 s: helm is waiting for consul-server-acl-init"):
        wait_for_jobs(context)
    context.installs.stop()


def test_unreachable_api_server_ends_wait(world: FakeFederation) -> None:
    """Check that helm's UnreachableError is converted, because waits would retry it."""
    error = UnreachableError("helm can't reach the API server", scope="eks")

    def hook(_: object) -> None:
        raise error

    world.wan.helms["eks"].hooks = hook
    with pytest.raises(MeshkitError, match="can't reach the API server") as raised:
        runner.run(world.context())
    assert type(raised.value) is MeshkitError


def test_install_deletes_earlier_jobs_and_lease(world: FakeFederation) -> None:
    cluster = world.clusters["eks"]
    for name in ("consul-server-acl-init", "consul-gateway-resources"):
        add_job(cluster, name)
    cluster.put({"kind": "Lease", "metadata": {"name": LEASE.name, "namespace": "consul"}})
    datacenter_step.act(world.context())
    assert cluster.find(LEASE) is None
    assert not cluster.list("Job", "consul")


def test_install_deletes_jobs_after_repairing_release(world: FakeFederation) -> None:
    # The repair of an interrupted release can create the Jobs again, so meshkit deletes them afterwards.
    cluster, helm, done = world.clusters["eks"], world.wan.helms["eks"], []
    helm.leave("consul", "consul", "pending-upgrade")

    def repair(name: str, namespace: str, **_: object) -> None:
        done.append((name, namespace))
        add_job(cluster, "consul-server-acl-init")

    helm.repair = repair  # type: ignore[method-assign]
    datacenter_step.act(world.context())
    assert done == [("consul", "consul")]
    assert not cluster.list("Job", "consul")


def test_upgrade_keeps_lease_of_running_injector(world: FakeFederation) -> None:
    datacenter_step.act(world.context())
    cluster = world.clusters["eks"]
    cluster.put({"kind": "Lease", "metadata": {"name": LEASE.name, "namespace": "consul"}})
    world.wan.helms["eks"].leave("consul", "consul", "failed")
    context = world.context()
    datacenter_step.act(context)
    wait_for_jobs(context)
    assert cluster.find(LEASE) is not None
    assert world.wan.helms["eks"].installs == ["consul", "consul"]


def test_upgrade_waits_for_helm_although_workloads_are_ready(world: FakeFederation) -> None:
    # Until helm changes the workloads, those of the old release are ready.
    runner.run(world.context())
    aks, eks = world.federation.datacenters
    changed = replace(eks, values={"server": {"logLevel": "debug"}})
    world.federation = replace(world.federation, datacenters=(aks, changed))
    context, release = world.context(), threading.Event()

    def hook(stop: threading.Event | None) -> None:
        while not release.wait(0.01):
            if stop is None or stop.is_set():
                raise MeshkitError("helm was stopped", scope="eks")

    world.wan.helms["eks"].begins = hook
    end_hooks_on_sleep(world, context, release)
    runner.run(context)
    assert datacenter_step.plan(world.context()) == ()
    found = world.wan.helms["eks"].release("consul", "consul")
    assert found is not None
    assert (found.status, found.revision) == ("deployed", 2)


def test_failed_run_stops_helm_and_next_run_continues(world: FakeFederation) -> None:
    ended = threading.Event()

    def stopped(stop: threading.Event | None) -> None:
        wait_until_stopped(stop)
        ended.set()

    world.wan.helms["eks"].hooks = stopped

    def boom(_: object) -> None:
        raise MeshkitError("helm: boom", scope="aks")

    world.wan.helms["aks"].hooks = boom
    with pytest.raises(MeshkitError, match="boom"):
        runner.run(world.context())
    assert ended.is_set()
    for helm in world.wan.helms.values():
        helm.hooks = lambda _: None
    runner.run(world.context())
    for dc in world.federation.datacenters:
        context = world.context()
        addresses = mesh_releases.get_gateway_addresses(context) or {}
        assert mesh_releases.find_change(context, dc, mesh_releases.create_consul_spec(context, dc, addresses)) is None


def test_install_waits_for_hooks(world: FakeFederation) -> None:
    context, release = world.context(), threading.Event()

    def hook(_: object) -> None:
        assert release.wait(10)

    world.wan.helms["aks"].hooks = hook
    end_hooks_on_sleep(world, context, release)
    primary = world.federation.primary
    addresses = mesh_releases.get_gateway_addresses(context) or {}
    mesh_releases.install(context, "upgrade", primary, mesh_releases.create_consul_spec(context, primary, addresses))
    assert release.is_set()
    assert not context.installs.is_running("aks")


def add_lease(cluster: FakeCluster, holder: str) -> None:
    """Add the Lease of the injector's controller. ``holder`` is the name of the pod that holds the Lease."""
    meta = {"name": LEASE.name, "namespace": "consul"}
    cluster.put({"kind": "Lease", "metadata": meta, "spec": {"holderIdentity": f"{holder}_0f3c"}})


def add_injector_pod(cluster: FakeCluster, name: str, **meta: str) -> None:
    cluster.put({"kind": "Pod", "metadata": {"name": name, "namespace": "consul", **meta}, "status": {}})


def upgrade(world: FakeFederation) -> None:
    """Change a value of the secondary, and run all steps."""
    aks, eks = world.federation.datacenters
    changed = replace(eks, values={"connectInject": {"logLevel": "debug"}})
    world.federation = replace(world.federation, datacenters=(aks, changed))
    runner.run(world.context())


def test_upgrade_deletes_lease_of_replaced_injector(world: FakeFederation) -> None:
    # If the Lease of the old pod existed, the new injector would wait for 90 s.
    runner.run(world.context())
    cluster = world.clusters["eks"]
    add_lease(cluster, "consul-connect-injector-old")
    add_injector_pod(cluster, "consul-connect-injector-old", deletionTimestamp="2026-01-01T00:00:00Z")
    world.clock.at(world.clock.slept_s + 3, lambda: cluster.remove(Ref("Pod", "consul-connect-injector-old", "consul")))
    upgrade(world)
    assert cluster.find(LEASE) is None


def test_upgrade_keeps_lease_of_new_injector(world: FakeFederation) -> None:
    runner.run(world.context())
    cluster = world.clusters["eks"]
    add_lease(cluster, "consul-connect-injector-new")
    add_injector_pod(cluster, "consul-connect-injector-new")
    upgrade(world)
    assert cluster.find(LEASE) is not None
