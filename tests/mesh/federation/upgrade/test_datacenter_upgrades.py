"""Test upgrading a federation."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

import pytest

from fakes.faults import Killed, Killer
from fakes.federation import NAMES, FakeFederation
from fakes.kube import FakeCluster
from meshkit.base.errors import CombinedError, MeshkitError, UnreachableError
from meshkit.base.events import Finished, Progress
from meshkit.base.model.changes import DatacenterUpgrade, UpgradeTarget
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.mesh.federation import drift, runner
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.desired import settings_merge
from meshkit.mesh.federation.install import mesh_releases
from meshkit.mesh.federation.steps import datacenter_step
from meshkit.mesh.federation.upgrade import datacenter_upgrades, upgrade_plan

NEW = UpgradeTarget("1.22.8")


def create_mesh(names: Sequence[str] = NAMES, **options: Any) -> FakeFederation:
    """Return a federation with Consul 1.22.7."""
    made = FakeFederation(names, **options)
    made.federation = replace(made.federation, default_consul="1.22.7")
    runner.run(made.context())
    made.events.clear()
    return made


@pytest.fixture
def mesh() -> FakeFederation:
    return create_mesh()


def image(cluster: FakeCluster) -> str:
    """Return the version of a cluster's servers."""
    found = cluster.find(Ref("StatefulSet", "consul-server", "consul"))
    assert found
    return str(found["spec"]["template"]["spec"]["containers"][0]["image"]).rpartition(":")[2]


def versions(mesh: FakeFederation) -> dict[str, str]:
    return {name: image(cluster) for name, cluster in mesh.clusters.items()}


def context(mesh: FakeFederation, **options: Any) -> Context:
    """Return the context with the federation in the state directory."""
    identity = mesh.state.identity()
    assert identity
    mesh.federation = identity.federation
    return mesh.context(**options)


def upgrade(mesh: FakeFederation, target: UpgradeTarget = NEW, **options: Any) -> tuple[DatacenterUpgrade, ...]:
    opened = context(mesh, **options)
    moves = upgrade_plan.create_plan(opened, target)
    datacenter_upgrades.upgrade_all(opened, moves)
    return moves


def test_plan_starts_with_primary_and_changes_nothing(mesh: FakeFederation) -> None:
    before = {name: cluster.everything() for name, cluster in mesh.clusters.items()}
    moves = upgrade_plan.create_plan(context(mesh), NEW)
    assert [(m.datacenter.name, m.before.consul, m.target.consul, m.is_done) for m in moves] == [
        ("aks", "1.22.7", "1.22.8", False),
        ("eks", "1.22.7", "1.22.8", False),
    ]
    assert {name: cluster.everything() for name, cluster in mesh.clusters.items()} == before
    assert versions(mesh) == {"aks": "1.22.7", "eks": "1.22.7"}


def test_upgrade_verifies_each_datacenter(monkeypatch: pytest.MonkeyPatch) -> None:
    mesh = create_mesh(("aks", "eks", "gke"))
    seen: list[tuple[str, dict[str, str]]] = []
    prove = datacenter_upgrades.verify_step.verify_pairs

    def watched(opened: Context, pairs: Any, working: Any) -> None:
        seen.append(("+".join(sorted({dc.name for pair in pairs for dc in pair})), versions(mesh)))
        assert len(pairs) == 4
        prove(opened, pairs, working)

    monkeypatch.setattr(datacenter_upgrades.verify_step, "verify_pairs", watched)
    upgrade(mesh)
    assert [set(at.values()) for _, at in seen] == [{"1.22.7", "1.22.8"}, {"1.22.7", "1.22.8"}, {"1.22.8"}]
    assert [at["aks"] for _, at in seen] == ["1.22.8"] * 3
    assert seen[0][1]["eks"] == "1.22.7"


def test_failed_canary_stops_upgrade(monkeypatch: pytest.MonkeyPatch) -> None:
    """If the first datacenter is unhealthy after its upgrade, no other datacenter is upgraded until the next run."""
    mesh = create_mesh(("aks", "eks", "gke", "k3s"))
    opened = replace(context(mesh), canary="gke", parallel=2)
    with monkeypatch.context() as patch:
        patch.setattr(mesh.clusters["gke"], "answer", lambda *_: (503, ""))
        with pytest.raises(MeshkitError, match=r"upgrade to Consul 1\.22\.8 stopped at gke: "):
            datacenter_upgrades.upgrade_all(opened, upgrade_plan.create_plan(opened, NEW))
    assert versions(mesh) == {"aks": "1.22.7", "eks": "1.22.7", "gke": "1.22.8", "k3s": "1.22.7"}
    datacenter_upgrades.upgrade_all(opened, upgrade_plan.create_plan(opened, NEW))
    assert set(versions(mesh).values()) == {"1.22.8"}


def test_failed_verification_of_group_names_all_its_datacenters(monkeypatch: pytest.MonkeyPatch) -> None:
    mesh = create_mesh(("aks", "eks", "gke", "k3s"))
    opened = replace(context(mesh), canary="eks", parallel=2)
    k3s = mesh.clusters["k3s"]
    answer = k3s.answer
    monkeypatch.setattr(k3s, "answer", lambda *call: (503, "") if image(k3s) == "1.22.8" else answer(*call))
    with pytest.raises(MeshkitError, match=r"stopped at gke, k3s \(finished: eks, aks\): k3s to aks: ") as raised:
        datacenter_upgrades.upgrade_all(opened, upgrade_plan.create_plan(opened, NEW))
    assert raised.value.hint == (
        "fix the problem and continue: meshkit upgrade --consul-version 1.22.8 --canary eks --parallel 2. "
        "You can also go back: meshkit upgrade --consul-version 1.22.7 --force"
    )


def test_federate_keeps_new_version(mesh: FakeFederation) -> None:
    upgrade(mesh)
    assert versions(mesh) == {"aks": "1.22.8", "eks": "1.22.8"}
    assert drift.list_differences(context(mesh), mesh.federation.primary) == ()
    runner.run(context(mesh))
    assert versions(mesh) == {"aks": "1.22.8", "eks": "1.22.8"}


def test_upgrade_keeps_variant_of_image(mesh: FakeFederation) -> None:
    upgrade(mesh, UpgradeTarget("1.22.7-ent-ubi"))
    upgrade(mesh)
    assert versions(mesh) == {"aks": "1.22.8-ent-ubi", "eks": "1.22.8-ent-ubi"}
    assert all(move.is_done for move in upgrade(mesh))
    known = context(mesh).federation
    assert settings_merge.resolve(known, known, None).datacenters == known.datacenters


def test_repeated_upgrade_only_verifies(mesh: FakeFederation) -> None:
    upgrade(mesh)
    for helm in mesh.wan.helms.values():
        helm.installs.clear()
    moves = upgrade(mesh)
    assert all(move.is_done for move in moves)
    assert [helm.installs for helm in mesh.wan.helms.values()] == [[], []]
    texts = [e.text for e in mesh.events if isinstance(e, Finished)][-2:]
    assert texts == ["Consul 1.22.8 was already installed"] * 2


def test_upgrade_stops_at_unhealthy_datacenter(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mesh.clusters["eks"], "answer", lambda *_: (503, ""))
    with pytest.raises(MeshkitError, match=r"upgrade to Consul 1\.22\.8 stopped at aks: ") as raised:
        upgrade(mesh)
    assert versions(mesh) == {"aks": "1.22.8", "eks": "1.22.7"}
    assert raised.value.hint == (
        "fix the problem and continue: meshkit upgrade --consul-version 1.22.8. "
        "You can also go back: meshkit upgrade --consul-version 1.22.7 --force"
    )


def test_hint_names_helm_rollback_across_series(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    """Downgrades between these versions are not supported, so the hint contains a Helm command."""
    monkeypatch.setattr(mesh.clusters["eks"], "answer", lambda *_: (503, ""))
    with pytest.raises(MeshkitError) as raised:
        upgrade(mesh, UpgradeTarget("2.0.3"))
    assert raised.value.hint.endswith(
        "If no server with Consul 2.0.3 has started, you can go back: "
        "helm --kube-context aks -n consul rollback consul 1"
    )


def test_downgrade_within_series(mesh: FakeFederation) -> None:
    upgrade(mesh)
    upgrade(mesh, UpgradeTarget("1.22.7"))
    assert versions(mesh) == {"aks": "1.22.7", "eks": "1.22.7"}


def test_force_verifies_after_last_datacenter(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    # With --force, the primary is downgraded although a secondary can't start with the new version.
    upgrade(mesh)
    answer = mesh.clusters["eks"].answer
    monkeypatch.setattr(
        mesh.clusters["eks"],
        "answer",
        lambda *call: (503, "") if image(mesh.clusters["eks"]) == "1.22.8" else answer(*call),
    )
    with pytest.raises(MeshkitError, match="stopped at aks: eks to aks: "):
        upgrade(mesh, UpgradeTarget("1.22.7"))
    opened = context(mesh)
    datacenter_upgrades.upgrade_all(opened, upgrade_plan.create_plan(opened, UpgradeTarget("1.22.7")), force=True)
    assert versions(mesh) == {"aks": "1.22.7", "eks": "1.22.7"}


def test_hint_repeats_force(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mesh.clusters["eks"], "answer", lambda *_: (503, ""))
    opened = context(mesh)
    with pytest.raises(MeshkitError) as raised:
        datacenter_upgrades.upgrade_all(opened, upgrade_plan.create_plan(opened, NEW), force=True)
    assert "continue: meshkit upgrade --consul-version 1.22.8 --force. " in raised.value.hint


def _writes(make: Callable[[], FakeFederation]) -> int:
    killer = Killer(at_write=10_000)
    upgrade(make(), killer=killer)
    return killer.writes


@pytest.fixture
def made(tmp_path: Any, monkeypatch: pytest.MonkeyPatch) -> Callable[[], FakeFederation]:
    """Return a function that creates federated clusters with their own state directory."""
    count = iter(range(1000))

    def make() -> FakeFederation:
        monkeypatch.setenv("MESHKIT_STATE_DIR", str(tmp_path / f"state-{next(count)}"))
        return create_mesh(polls=0)

    return make


@pytest.mark.long
@pytest.mark.parametrize("moment", ["before", "after"])
def test_upgrade_continues_after_interruption_at_any_write(made: Callable[[], FakeFederation], moment: Any) -> None:
    writes = _writes(made)
    assert writes > 4
    for place in range(1, writes + 1):
        mesh = made()
        with pytest.raises(Killed):
            upgrade(mesh, killer=Killer(place, moment))
        upgrade(mesh)
        assert versions(mesh) == {"aks": "1.22.8", "eks": "1.22.8"}, f"killed {moment} write {place}"
        assert drift.list_differences(context(mesh), mesh.federation.primary) == ()


@pytest.mark.parametrize(
    ("target", "says"),
    [
        pytest.param(UpgradeTarget("1.21.5"), "can't downgrade Consul from 1.22.7 to 1.21.5", id="a series back"),
        pytest.param(UpgradeTarget("1.23.0"), "does not support Consul 1.23.0", id="an unknown series"),
    ],
)
def test_unsupported_version_is_refused(mesh: FakeFederation, target: UpgradeTarget, says: str) -> None:
    with pytest.raises(CombinedError, match="no changes were made") as raised:
        upgrade_plan.create_plan(context(mesh), target)
    assert [says in error.message for error in raised.value.errors] == [True, True]
    assert "developer.hashicorp.com" in raised.value.hint


def test_installed_version_decides_about_upgrade(mesh: FakeFederation) -> None:
    # The state directory may contain another version than the servers run.
    servers = mesh.clusters["eks"].find(Ref("StatefulSet", "consul-server", "consul"))
    assert servers
    servers["spec"]["template"]["spec"]["containers"][0]["image"] = "hashicorp/consul:1.19.2"
    mesh.clusters["eks"].put(servers)
    moves = upgrade_plan.create_plan(context(mesh), UpgradeTarget("2.1.1"))
    assert [[stop.consul for stop in move.stops] for move in moves] == [["2.0.4"], ["1.21.5", "2.0.4"]]


def test_servers_finish_their_rollout_before_the_next_series(mesh: FakeFederation, monkeypatch: Any) -> None:
    upgrade(mesh, UpgradeTarget("2.0.4"))
    get = mesh.clusters["eks"].get

    def get_unfinished(ref: Ref) -> Any:
        found = get(ref)
        return found | {"status": found["status"] | {"updatedReplicas": 0}} if ref.kind == "StatefulSet" else found

    monkeypatch.setattr(mesh.clusters["eks"], "get", get_unfinished)
    with pytest.raises(MeshkitError, match="eks: "):
        upgrade(mesh, UpgradeTarget("2.1.1"))
    assert versions(mesh) == {"aks": "2.0.4", "eks": "2.0.4"}


def test_missing_servers_are_reported(mesh: FakeFederation) -> None:
    mesh.clusters["eks"].remove(Ref("StatefulSet", "consul-server", "consul"))
    with pytest.raises(MeshkitError, match="eks: the cluster has no Consul servers"):
        upgrade_plan.create_plan(context(mesh), NEW)


def test_upgrade_requires_state_directory(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch, tmp_path: Any) -> None:
    opened = context(mesh)
    monkeypatch.setenv("MESHKIT_STATE_DIR", str(tmp_path / "empty"))
    elsewhere = mesh.context()
    assert elsewhere.federation == opened.federation
    with pytest.raises(MeshkitError, match="state directory is missing"):
        upgrade_plan.create_plan(elsewhere, NEW)


def test_unhealthy_federation_is_not_upgraded(mesh: FakeFederation) -> None:
    mesh.wan.cut("aks", "eks")
    with pytest.raises(MeshkitError, match="can't start the upgrade: the federation is unhealthy: ") as raised:
        datacenter_upgrades.check_health(context(mesh))
    assert "--force" in raised.value.hint
    assert versions(mesh) == {"aks": "1.22.7", "eks": "1.22.7"}


def test_new_cluster_gets_new_version(mesh: FakeFederation) -> None:
    upgrade(mesh)
    mesh.add_cluster("gke")
    known = context(mesh).federation
    named = FakeFederation(("aks", "eks", "gke")).federation
    mesh.federation = settings_merge.resolve(named, known, {})
    runner.run(mesh.context())
    assert versions(mesh) == {"aks": "1.22.8", "eks": "1.22.8", "gke": "1.22.8"}


def test_plan_works_without_unreachable_cluster(mesh: FakeFederation) -> None:
    mesh.clusters["eks"].faults.unreachable = True
    with pytest.raises(UnreachableError) as raised:
        upgrade_plan.create_plan(context(mesh), NEW)
    assert "meshkit leave eks --skip-unreachable" in raised.value.hint
    aks, eks = upgrade_plan.create_plan(context(mesh), NEW, partial=True)
    assert (aks.before.consul, aks.before.error) == ("1.22.7", "")
    assert (eks.before.consul, eks.before.error) == ("", "can't connect to the API server")


def test_error_does_not_suggest_removing_unreachable_primary(mesh: FakeFederation) -> None:
    mesh.clusters["aks"].faults.unreachable = True
    with pytest.raises(UnreachableError) as raised:
        upgrade_plan.create_plan(context(mesh), NEW)
    assert "meshkit leave" not in raised.value.hint


def test_progress_of_updated_datacenter_ends(mesh: FakeFederation) -> None:
    events: list[object] = []
    context = replace(mesh.context(), observe=events.append)
    addresses = mesh_releases.get_gateway_addresses(context) or {}
    datacenter_step.update_consul(context, "datacenters", context.federation.primary, addresses)
    assert events[-1] == Progress("datacenters", "", "aks")
