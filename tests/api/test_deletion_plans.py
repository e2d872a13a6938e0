"""Test that operations name their deletions first, and keep the user's objects."""

from __future__ import annotations

from contextlib import nullcontext
from dataclasses import replace
from typing import Any

import pytest

from fakes.definitions import DEFINITION, definition
from fakes.federation import FakeFederation
from fakes.kube import FakeCluster
from fakes.proxies import FakeProxies
from meshkit.api import backups, digits, federations, health_reports, removals
from meshkit.base.errors import MeshkitError
from meshkit.base.events import Message, Note, ignore
from meshkit.base.kubernetes import MANAGED
from meshkit.clusters import clients, deletion_plans
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation import consul_connections, runner
from meshkit.mesh.federation.backup_creation import create_backup, store
from meshkit.mesh.federation.caller import Caller
from meshkit.mesh.federation.desired.desired_state import DesiredState
from meshkit.mesh.federation.install import mesh_releases
from meshkit.mesh.federation.probe_targets import mesh_schedules
from meshkit.mesh.federation.rotation import rotation_plans
from meshkit.mesh.federation.state_files import GOSSIP
from meshkit.probes.probe_spec import ProbeSpec, ScheduleSpec
from meshkit.report import status_output

CALLER = Caller(ignore, lambda _: None, bytes, None, 60)
CLAIM = Ref("PersistentVolumeClaim", "data-consul-consul-server-0", "consul")


def put(cluster: FakeCluster, ref: Ref, **metadata: Any) -> Ref:
    cluster.put({"kind": ref.kind, "metadata": {"name": ref.name, "namespace": ref.namespace, **metadata}})
    return ref


def read_plan(world: FakeFederation) -> list[str]:
    return next(event.text for event in world.events if isinstance(event, Message)).splitlines()


def refuse(question: str) -> None:
    raise MeshkitError(f"canceled: {question}")


def test_destroy_names_data_before_it_asks(mesh: FakeFederation) -> None:
    context = mesh.context()
    with pytest.raises(MeshkitError, match="canceled"):
        removals.destroy(context, (), refuse)
    assert read_plan(mesh) == [
        "deletes:",
        "  aks, eks, this machine: the federation's CA, keys and tokens (can't be undone)",
        "  aks, eks: Helm release consul in namespace consul (can't be undone)",
        "  aks, eks: Helm release mesh-probe in namespace consul (can't be undone)",
        f"  aks, eks: {CLAIM} in namespace consul (Consul's data; can't be undone)",
        "  aks, eks: namespace/consul (unless it contains your objects; can be undone)",
    ]
    with pytest.raises(MeshkitError, match="refusing to delete"):
        context.kube["aks"].delete(CLAIM)


def test_destroy_names_automatic_backups(mesh: FakeFederation) -> None:
    context = mesh.context()
    for _ in range(2):
        store(context, create_backup(context)[0])
    planned = removals.destroy(context, (), refuse, dry_run=True)
    assert "2 automatic backups on this machine" in [each.what for step in planned.steps for each in step.changes]
    with pytest.raises(MeshkitError, match="canceled"):
        removals.destroy(context, (), refuse)
    assert "  this machine: 2 automatic backups (can't be undone)" in read_plan(mesh)


def test_destroy_keeps_claim_that_appears_after_plan(mesh: FakeFederation) -> None:
    cluster, late = mesh.clusters["eks"], replace(CLAIM, name="late")

    def confirm(_: str) -> None:
        put(cluster, late, labels={"app": "consul", "component": "server"})

    with pytest.raises(MeshkitError, match="eks: refusing to delete persistentvolumeclaim/late"):
        removals.destroy(mesh.context(), (), confirm)
    assert cluster.find(late)


def test_destroy_keeps_users_objects_that_look_like_meshkits(mesh: FakeFederation) -> None:
    cluster, helm = mesh.clusters["eks"], mesh.wan.helms["eks"]
    labels = {"app": "consul", "component": "server", "release": "other"}
    copy = put(cluster, Ref("Secret", "meshkit-server-cert-copy", "consul"), labels=MANAGED)
    claim = put(cluster, replace(CLAIM, name="data-of-other"), labels=labels)
    helm.install("mesh-probe-schedule", "consul", mesh_releases.get_digits_chart(), {}, "Install complete")
    removals.destroy(mesh.context(), (), lambda _: None)
    assert cluster.find(copy)
    assert cluster.find(claim)
    assert helm.release("mesh-probe-schedule", "consul")
    assert cluster.find(CLAIM) is None


def test_destroy_keeps_namespace_with_objects_of_any_kind(mesh: FakeFederation) -> None:
    put(mesh.clusters["aks"], Ref("CronJob", "backup", "consul"))
    mesh.clusters["eks"].put(definition("Certificate"))
    put(mesh.clusters["eks"], Ref("Certificate", "web", "consul"))
    removals.destroy(mesh.context(), (), lambda _: None)
    assert {event.scope: event.text for event in mesh.events if isinstance(event, Note)} == {
        "aks": "keeping namespace consul, which contains cronjob/backup",
        "eks": "keeping namespace consul, which contains certificates/web",
    }
    assert all(cluster.find(Ref("Namespace", "consul")) for cluster in mesh.clusters.values())


def test_destroy_keeps_namespace_with_object_of_extension_api_server(mesh: FakeFederation) -> None:
    routes = "routes.v1.route.openshift.io"
    spec = {"group": "route.openshift.io", "version": "v1", "service": {"name": "api"}}
    for cluster in mesh.clusters.values():
        cluster.put({"kind": "APIService", "metadata": {"name": "v1.route.openshift.io"}, "spec": spec})
        cluster.extension_kinds.append(routes)
    mesh.clusters["aks"].put({"kind": routes, "metadata": {"name": "web", "namespace": "consul"}})
    removals.destroy(mesh.context(), (), lambda _: None)
    notes = {event.scope: event.text for event in mesh.events if isinstance(event, Note)}
    assert notes == {"aks": "keeping namespace consul, which contains routes/web"}
    assert [name for name, cluster in mesh.clusters.items() if cluster.find(Ref("Namespace", "consul"))] == ["aks"]


def test_federate_keeps_release_of_other_chart(mesh: FakeFederation) -> None:
    helm = mesh.wan.helms["eks"]
    helm.install("mesh-probe", "consul", mesh_releases.get_digits_chart(), {}, "Install complete")
    context = mesh.context()
    dc = context.get_cluster("eks")
    with pytest.raises(MeshkitError, match="mesh-probe in namespace consul already exists with another chart, digits"):
        mesh_releases.install(context, "test", dc, mesh_releases.create_probe_spec(context, dc))
    assert helm.chart("mesh-probe", "consul").name == "digits"


def test_federate_names_crd_that_chart_drops(official: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    crd = Ref(DEFINITION, "servicedefaults.consul.hashicorp.com")
    cluster = official.clusters["eks"]
    resource = put(cluster, Ref("ServiceDefaults", "cart", "default"))
    official.wan.helms["eks"].dropped_crds = {crd.name}
    primary, secondary = official.federation.datacenters
    changed = replace(secondary, values={"server": {"storage": "20Gi"}})
    official.federation = replace(official.federation, datacenters=(primary, changed))
    with pytest.raises(MeshkitError, match=f"refusing to delete {crd}, servicedefaults/cart in namespace default"):
        runner.run(official.context())

    monkeypatch.setattr(consul_connections, "connect", lambda *_, **__: nullcontext(official.context()))
    found = DesiredState(official.federation, official.state, frozenset(official.clusters))
    options: dict[str, Any] = {"canary": "", "parallel": 1, "shared": None, "is_ambiguous": False}
    planned = federations.federate(replace(CALLER, confirm=refuse), found, dry_run=True, **options)
    assert [each.what for each in planned.steps[0].changes] == [str(crd), "servicedefaults/cart in namespace default"]
    assert read_plan(official)[1] == f"  eks: {crd} (no longer part of Helm release consul; can't be undone)"
    with pytest.raises(MeshkitError, match="canceled: update federation mesh, and delete these objects"):
        federations.federate(replace(CALLER, confirm=refuse), found, dry_run=False, **options)
    assert cluster.find(resource)

    federations.federate(CALLER, found, dry_run=False, **options)
    assert cluster.find(resource) is None


def test_demo_removal_keeps_users_objects(mesh: FakeFederation) -> None:
    FakeProxies(mesh)
    digits.install(CALLER, mesh.context(), *mesh.federation.datacenters)
    cluster = mesh.clusters["eks"]
    claim = put(cluster, Ref("PersistentVolumeClaim", "drawings", "digits"))
    labels = cluster.find(Ref("Secret", "meshkit-proxy", "digits"))["metadata"]["labels"]
    copy = put(cluster, Ref("Secret", "proxy-copy", "digits"), labels=labels)
    mesh.events.clear()

    assert digits.remove(CALLER, replace(mesh.context(), federation=mesh.state.identity().federation))

    assert read_plan(mesh) == [
        "deletes:",
        "  aks, eks: Helm release digits-backend in namespace digits (can be undone)",
        "  aks: Helm release digits-frontend in namespace digits (can be undone)",
        "  aks, eks: namespace/digits (unless it contains your objects; can be undone)",
    ]
    assert cluster.find(claim)
    assert cluster.find(copy)
    assert mesh.clusters["aks"].find(Ref("Namespace", "digits"))["status"]["phase"] == "Terminating"


def test_schedule_names_release_of_cluster_without_probes(mesh: FakeFederation) -> None:
    mesh_schedules.deploy_schedule(mesh.context(), ScheduleSpec([ProbeSpec("links")]))
    context = mesh.context()
    one_way = [ProbeSpec("links", sources=("aks",))]
    with pytest.raises(MeshkitError, match="eks: refusing to delete Helm release mesh-probe-schedule"):
        mesh_schedules.deploy_schedule(context, ScheduleSpec(one_way))
    deletion_plans.approve(context, mesh_schedules.list_unused(context, one_way))
    mesh_schedules.deploy_schedule(context, ScheduleSpec(one_way))
    assert read_plan(mesh)[1:] == ["  eks: Helm release mesh-probe-schedule in namespace consul (can be undone)"]


def test_restore_names_replaced_data_before_it_asks(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(clients, "open_clusters", lambda chosen: {dc.name: mesh.clusters[dc.name] for dc in chosen})
    backup, _ = create_backup(mesh.context())
    with pytest.raises(MeshkitError, match="canceled: replace all data"):
        backups.restore(replace(CALLER, observe=mesh.events.append, confirm=refuse), backup, None, "", "")
    _, primary, secondary = read_plan(mesh)
    assert primary.startswith(f"  aks: all changes to Consul's data since {backup.created_at:%Y-%m-%d %H:%M} UTC")
    assert primary.endswith("(can't be undone)")
    assert secondary.startswith("  eks: all changes to global ACL tokens")


def test_status_reports_unfinished_rotations(mesh: FakeFederation) -> None:
    assert health_reports.read_status(mesh.context()).unfinished_rotations == ()
    state = mesh.state
    state.save_secrets(state.secrets().prepare([GOSSIP, "probe"]))
    steps = rotation_plans.get_steps(mesh.federation, ["ca"])
    runner.run(mesh.context(), [step for step in steps if step.name == "trust"])

    seen = health_reports.read_status(mesh.context())

    assert status_output.as_json(seen)["unfinished_rotations"] == ["gossip-key", "tokens", "ca"]
    assert list(status_output.remarks(seen))[-3].endswith("run: meshkit rotate gossip-key tokens ca --federation mesh")
