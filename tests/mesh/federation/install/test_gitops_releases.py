"""Test waiting for releases that GitOps installs."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fakes import plans
from fakes.federation import FakeFederation, officially
from meshkit.base.errors import CombinedError, DeadlineError, MeshkitError
from meshkit.base.events import Progress
from meshkit.base.model.changes import UpgradeTarget
from meshkit.clusters.backends.client_protocols import Manifest, Ref
from meshkit.mesh.federation import drift, runner
from meshkit.mesh.federation.desired import federation_lookup, settings_merge
from meshkit.mesh.federation.install import mesh_releases
from meshkit.mesh.federation.removal import teardown
from meshkit.mesh.federation.runner import STEPS
from meshkit.mesh.federation.upgrade import upgrade_plan


@pytest.fixture(params=["light", "official"])
def world(request: pytest.FixtureRequest) -> FakeFederation:
    """Return two clusters in which GitOps installs the releases, with the light chart or the official chart."""
    made = FakeFederation()
    described = officially(made.federation) if request.param == "official" else made.federation
    made.federation = replace(described, gitops=True)
    return made


def apply_rendered(world: FakeFederation, *names: str) -> None:
    """Apply the rendered objects in these datacenters, like Argo CD."""
    context = world.context()
    addresses = mesh_releases.get_gateway_addresses(context) or {}
    for dc in world.federation.datacenters:
        if dc.name in names:
            for wanted in (
                mesh_releases.create_consul_spec(context, dc, addresses),
                mesh_releases.create_probe_spec(context, dc),
            ):
                world.wan.helms[dc.name].deliver(wanted.name, dc.namespace, wanted.chart, wanted.values)


def run_first_steps(world: FakeFederation) -> None:
    """Run the steps before those that wait for GitOps."""
    runner.run(world.context(), [step for step in STEPS if step.name in ("preflight", "trust", "gateways")])


def test_federate_waits_for_gitops_and_installs_nothing(world: FakeFederation) -> None:
    run_first_steps(world)
    world.clock.at(20, lambda: apply_rendered(world, "aks", "eks"))
    runner.run(world.context())
    assert world.clock.slept_s >= 20
    for helm in world.wan.helms.values():
        assert helm.release("consul", "consul") is None
        assert helm.release("mesh-probe", "consul") is None
    awaited = {e.text for e in world.events if isinstance(e, Progress) and e.task == "datacenters"}
    assert "statefulset/consul-server not created yet" in awaited


def test_timeout_names_missing_object(world: FakeFederation) -> None:
    run_first_steps(world)
    apply_rendered(world, "aks")
    with pytest.raises(
        DeadlineError, match="eks: timed out after 60 s: statefulset/consul-server not created yet"
    ) as raised:
        runner.run(world.context())
    assert "meshkit render is committed" in raised.value.hint


def test_waits_for_all_datacenters_at_the_same_time(world: FakeFederation) -> None:
    run_first_steps(world)
    with pytest.raises(CombinedError) as raised:
        runner.run(world.context())
    assert [error.message.partition(":")[0] for error in raised.value.errors] == ["aks", "eks"]


def test_plan_lists_missing_objects(world: FakeFederation) -> None:
    (before,) = (changes for step, changes in runner.plan(world.context()) if step.name == "datacenters")
    assert [(c.action, c.what, c.datacenter) for c in before] == [
        ("await", "consul, by GitOps", "aks"),
        ("await", "consul, by GitOps", "eks"),
    ]
    run_first_steps(world)
    apply_rendered(world, "aks")
    (after,) = (changes for step, changes in runner.plan(world.context()) if step.name == "datacenters")
    assert [(c.datacenter, c.why) for c in after] == [("eks", "statefulset/consul-server not created yet")]


def test_objects_applied_before_first_run_are_accepted(world: FakeFederation) -> None:
    run_first_steps(world)
    apply_rendered(world, "aks", "eks")
    for cluster in world.clusters.values():
        cluster.remove(Ref("ConfigMap", "meshkit-federation", "consul"))
    runner.run(world.context())


def test_later_runs_use_gitops_without_option(world: FakeFederation) -> None:
    run_first_steps(world)
    apply_rendered(world, "aks", "eks")
    runner.run(world.context())
    identity = world.state.identity()
    assert identity
    assert settings_merge.resolve(replace(identity.federation, gitops=False), identity.federation, {}).gitops
    assert drift.list_differences(world.context(), world.federation.primary) == ()


def test_different_object_is_named_without_its_value(world: FakeFederation) -> None:
    run_first_steps(world)
    apply_rendered(world, "aks", "eks")
    runner.run(world.context())
    servers = world.clusters["eks"].find(Ref("StatefulSet", "consul-server", "consul"))
    assert servers
    servers["spec"]["replicas"] = 5
    world.clusters["eks"].put(servers)
    (found,) = drift.list_differences(world.context(), world.federation.secondaries[0])
    assert found == "consul, by GitOps: statefulset/consul-server not updated yet: replicas differs"


def test_upgrade_is_refused(world: FakeFederation) -> None:
    run_first_steps(world)
    apply_rendered(world, "aks", "eks")
    with pytest.raises(MeshkitError, match="GitOps installs the releases") as raised:
        upgrade_plan.create_plan(world.context(), UpgradeTarget("1.22.8"))
    assert "meshkit render" in raised.value.hint


def test_destroy_waits_for_gitops(world: FakeFederation) -> None:
    run_first_steps(world)
    apply_rendered(world, "aks", "eks")
    runner.run(world.context())
    with pytest.raises(CombinedError) as raised:
        teardown.destroy_federation(plans.for_removal(world.context()), world.federation.datacenters)
    first = raised.value.errors[0]
    assert "not deleted by GitOps yet: statefulset/consul-server, deployment/consul-mesh-gateway" in first.message
    assert "remove the releases consul and mesh-probe from Git" in first.hint
    for helm in world.wan.helms.values():
        for release in ("mesh-probe", "consul"):
            helm.withdraw(release, "consul")
    teardown.destroy_federation(plans.for_removal(world.context()), world.federation.datacenters)
    assert not world.state.path.exists()


def test_destroy_requires_marker(world: FakeFederation) -> None:
    # Without Helm releases, only the marker shows that a cluster belongs to the federation.
    run_first_steps(world)
    apply_rendered(world, "aks", "eks")
    world.clusters["eks"].remove(Ref("ConfigMap", "meshkit-federation", "consul"))
    with pytest.raises(MeshkitError, match="eks: the cluster has a Consul installation without a marker") as raised:
        teardown.destroy_federation(plans.for_removal(world.context()), world.federation.datacenters)
    assert raised.value.hint.startswith(
        "mark this Consul if it belongs to the federation: meshkit federate aks=aks eks=eks --federation mesh. "
    )
    runner.run(world.context())
    with pytest.raises(CombinedError, match="datacenters failed") as waited:
        teardown.destroy_federation(plans.for_removal(world.context()), world.federation.datacenters)
    assert "not deleted by GitOps yet" in waited.value.errors[1].message


def test_marker_stores_gitops_option(world: FakeFederation) -> None:
    run_first_steps(world)
    kube = {dc.context: world.clusters[dc.name] for dc in world.federation.datacenters}
    assert federation_lookup.discover(kube, "consul").federation.gitops


def deployment(**pod: object) -> Manifest:
    container = {"name": "a", "image": "i:1", "env": [{"name": "A", "value": "1"}], "resources": {"limits": {"cpu": 1}}}
    labels = {"app": "d"}
    meta = {"annotations": {"x": "1"}, "labels": labels}
    template = {"metadata": meta, "spec": {"containers": [container | pod]}}
    metadata = {"name": "d", "namespace": "consul"}
    return {"kind": "Deployment", "metadata": metadata, "spec": {"replicas": 1, "template": template}}


@pytest.mark.parametrize(
    ("found", "says"),
    [
        pytest.param(deployment(), "", id="the same"),
        pytest.param(deployment(resources={"limits": {"cpu": "1"}}), "", id="another field"),
        pytest.param(deployment(imagePullPolicy="Always"), "", id="a default of the API server"),
        pytest.param(deployment(image="i:2"), "containers.0.image", id="another image"),
        pytest.param(deployment(env=[{"name": "A", "value": "2"}]), "containers.0.env.0.value", id="another variable"),
        pytest.param(deployment(env=[]), "containers.0.env", id="no variable"),
    ],
)
def test_comparison_ignores_defaults_of_api_server(world: FakeFederation, found: Manifest, says: str) -> None:
    world.clusters["aks"].put(found | {"metadata": dict(found["metadata"])})
    context, aks = world.context(), world.federation.primary
    told = mesh_releases.create_condition(context, aks, [deployment()])()
    assert told == (f"deployment/d not updated yet: {says} differs" if says else "")


def test_hooks_are_ignored(world: FakeFederation) -> None:
    hook = deployment()
    hook["metadata"] = {"name": "hook", "annotations": {"helm.sh/hook": "pre-install"}}
    job = {"kind": "Job", "metadata": {"name": "job"}}
    assert mesh_releases.create_condition(world.context(), world.federation.primary, [hook, job])() == ""
