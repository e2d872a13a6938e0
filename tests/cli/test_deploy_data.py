"""Test that meshkit deploy deletes only the data that its plan names."""

import base64
import json
from dataclasses import replace

import pytest

from fakes.releases import FakeReleases, edit
from fakes.workloads import Rollout
from meshkit import Fleet
from meshkit.base.errors import MeshkitError
from meshkit.clusters.backends.client_protocols import Installation, Ref, ReleaseName
from meshkit.deploy import release_records
from meshkit.deploy.helm_revisions import Revisions

AKS = ReleaseName("aks", "shop", "backend")
ROLLBACK = "deploy rollback backend --yes"
CLAIM = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}}
DATA = Ref("PersistentVolumeClaim", "data", "shop")
KEYS = Ref("Secret", "keys", "shop")
KEEP = {"metadata": {"annotations": {"helm.sh/resource-policy": "keep"}}}


@pytest.fixture
def fleet(world, meshkit, monkeypatch, tmp_path):
    return FakeReleases(world, meshkit, monkeypatch, tmp_path)


@pytest.fixture
def kube(fleet):
    return fleet.world.clusters["aks"]


def deploy(fleet, tag, *objects, options="", code=0):
    return fleet.deploy(tag, f"--context aks {options}", code, values={"more": objects})


def create_secret(**texts):
    data = {key: base64.b64encode(text.encode()).decode() for key, text in texts.items()}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "keys"}, "data": data}


def fill(kube, manager="kubectl-patch", **texts):
    edit(kube, KEYS, {"data": create_secret(**texts)["data"]}, manager)


def read_keys(kube):
    return {key: base64.b64decode(value).decode() for key, value in kube.find(KEYS)["data"].items()}


def recover(kube):
    kube.rollouts["Deployment", "shop", "backend"] = Rollout()


def run_helm(fleet, tag, *objects):
    fleet.helm.upgrade(AKS, Installation("", {"image": {"tag": tag}, "more": objects}), None)


def list_statuses(kube):
    return Revisions(kube, "shop", "backend").list_statuses()


def test_failed_upgrade_after_failed_install_keeps_release(fleet, kube):
    deploy(fleet, "missing", CLAIM, code=1)
    recover(kube)
    claim = kube.find(DATA)
    deploy(fleet, "missing2", CLAIM, options="--on-failure rollback", code=1)
    assert (fleet.read_tags(), kube.find(DATA)) == ("missing - -", claim)


def test_rollback_refuses_revision_that_never_worked(fleet):
    deploy(fleet, "missing", code=1)
    deploy(fleet, "2")
    assert "had no working revision" in fleet.run(ROLLBACK, 1)
    assert fleet.read_tags() == "2 - -"


def test_rollback_returns_to_revision_that_recovered(fleet, kube):
    deploy(fleet, "1")
    deploy(fleet, "missing", code=1)
    recover(kube)
    deploy(fleet, "3")
    assert "to revision 2" in fleet.run(f"{ROLLBACK} --dry-run")


@pytest.mark.parametrize("is_released", [False, True])
@pytest.mark.parametrize("is_installed", [False, True])
def test_rollback_returns_to_later_revision_of_helm(fleet, kube, is_released, is_installed):
    """Commit 011abee6 has stored the failed run's ``before`` in the last entry."""
    if is_installed:
        deploy(fleet, "1", CLAIM)
    deploy(fleet, "missing", CLAIM, code=1)
    run_helm(fleet, "2", CLAIM)
    deploy(fleet, "3", CLAIM)
    if is_released:
        record = release_records.read(kube, "shop", "backend")
        *earlier, last = record.entries
        release_records.write(kube, replace(record, entries=(*earlier, replace(last, before=earlier[-1].before))))
    fleet.run(ROLLBACK)
    assert fleet.read_tags() == "2 - -"


def test_repeated_install_is_not_uninstalled_automatically(fleet, kube):
    deploy(fleet, "missing", CLAIM, code=1)
    said = deploy(fleet, "missing", CLAIM, options="--on-failure rollback", code=1)
    assert "it would delete Helm release backend in namespace shop, persistentvolumeclaim/data" in said
    assert kube.find(DATA)
    assert "persistentvolumeclaim/data in namespace shop" in fleet.run(f"{ROLLBACK} --dry-run")
    fleet.run(ROLLBACK)
    assert not kube.find(DATA)


def test_failed_install_deletes_only_what_it_has_created(fleet, kube):
    plan = deploy(fleet, "missing", CLAIM, options="--on-failure rollback --dry-run")
    assert "creates, and deletes again if the rollout fails:\n  aks: Helm release backend" in plan
    assert "rolled back aks" in deploy(fleet, "missing", CLAIM, options="--on-failure rollback", code=1)
    assert (kube.find(DATA), list_statuses(kube)) == (None, {})


def test_automatic_rollback_keeps_claim_of_earlier_run(fleet, kube):
    deploy(fleet, "1")
    deploy(fleet, "missing", CLAIM, code=1)
    said = deploy(fleet, "missing2", CLAIM, options="--on-failure rollback", code=1)
    assert "the rollback keeps persistentvolumeclaim/data" in said
    assert (fleet.read_tags(), bool(kube.find(DATA))) == ("1 - -", True)


def test_automatic_rollback_replaces_only_values_that_its_run_has_written(fleet, kube):
    """A chart that looks up its password renders the value that a person has set."""
    deploy(fleet, "1", create_secret(key="first"))
    deploy(fleet, "missing", create_secret(key="second"), options="--on-failure rollback", code=1)
    assert read_keys(kube) == {"key": "first"}
    fill(kube, key="rotated")
    said = deploy(fleet, "missing", create_secret(key="rotated"), options="--on-failure rollback", code=1)
    assert "it would delete key key of secret/keys" in said
    assert read_keys(kube) == {"key": "rotated"}


def test_twelve_failures_keep_working_revision(fleet, kube):
    deploy(fleet, "1")
    for number in range(12):
        deploy(fleet, f"missing{number}", code=1)
    assert list_statuses(kube) == {1: "deployed", **dict.fromkeys(range(5, 14), "failed")}
    fleet.run(ROLLBACK)
    assert fleet.read_tags() == "1 - -"


def test_revision_that_passes_later_is_deployed(fleet, kube):
    deploy(fleet, "1")
    deploy(fleet, "missing", code=1)
    recover(kube)
    assert "verified in aks" in deploy(fleet, "missing")
    assert list_statuses(kube) == {1: "superseded", 2: "deployed"}


def test_upgrade_removes_objects_of_failed_revision(fleet, kube):
    deploy(fleet, "1")
    deploy(fleet, "missing", CLAIM, code=1)
    assert "deletes:\n  aks: persistentvolumeclaim/data" in deploy(fleet, "2", options="--dry-run")
    deploy(fleet, "2")
    assert (kube.find(DATA), list_statuses(kube)) == (None, {1: "superseded", 2: "failed", 3: "deployed"})


def test_protection_survives_heal_upgrade_and_rollback(fleet, kube):
    deploy(fleet, "1", CLAIM)
    edit(kube, DATA, KEEP)
    fleet.run("deploy status")
    assert "nothing to change" in fleet.run("deploy --heal --yes")
    plan = deploy(fleet, "1", options="--dry-run")
    assert "= persistentvolumeclaim/data: stays" in plan
    assert "deletes" not in plan
    deploy(fleet, "1")
    fleet.run(ROLLBACK)
    assert kube.find(DATA)
    assert len(Revisions(kube, "shop", "backend").read(2).objects) == 2
    assert "keeps it only if the chart sets" in fleet.run("deploy delete backend --dry-run")


def test_delete_names_release_and_what_stays(fleet):
    deploy(fleet, "1", CLAIM | {"metadata": CLAIM["metadata"] | KEEP["metadata"]}, create_secret(key="a"))
    plan = fleet.run("deploy delete backend --dry-run").splitlines()
    assert plan[1:4] == [
        "deletes:",
        "  aks: Helm release backend in namespace shop (with all revisions and their values; can't be undone)",
        "  aks: secret/keys in namespace shop (can't be undone)",
    ]
    assert "  = persistentvolumeclaim/data: stays in the cluster, because it is marked keep" in plan


def test_heal_discards_values_of_secret_only_if_asked(fleet, kube):
    deploy(fleet, "1", create_secret(key="placeholder", lost="a"))
    kube.patch(KEYS, {"data": {"lost": None}})
    fill(kube, key="real", added="b")
    fleet.run("deploy --heal --yes")
    assert read_keys(kube) == {"key": "real", "added": "b", "lost": "a"}
    assert "meshkit deploy --heal-secrets --name backend" in fleet.run("deploy status", 1)
    (plan,) = json.loads(fleet.run("deploy --heal-secrets --dry-run -ojson"))
    assert {(each["key"], each["is_final"]) for each in plan["deletions"]} == {("key", True), ("added", True)}
    fleet.run("deploy --heal-secrets --yes")
    assert read_keys(kube) == {"key": "placeholder", "lost": "a"}


def test_added_keys_and_fields_of_controllers_are_no_drift(fleet, kube):
    deploy(fleet, "1", create_secret(key="placeholder"))
    fill(kube, added="b")
    fleet.run("deploy status")
    fill(kube, "cainjector", key="real")
    edit(kube, Ref("Deployment", "backend", "shop"), {"spec": {"replicas": 3}}, "operator")
    fleet.run("deploy status")


def test_upgrade_names_values_of_secret_that_it_overwrites(fleet, kube):
    deploy(fleet, "1", create_secret(key="placeholder", old="a", same="b"))
    fill(kube, key="real-value", added="c")
    plan = deploy(fleet, "2", create_secret(key="placeholder", same="b"), options="--dry-run")
    assert plan.splitlines()[2:4] == [
        "  aks: key key of secret/keys in namespace shop (overwritten, and its value is not from the chart; can't be undone)",  # noqa: E501
        "  aks: key old of secret/keys in namespace shop (removed; can be undone)",
    ]
    assert "real-value" not in plan
    assert "added" not in plan


def test_value_that_appears_after_plan_stops_upgrade(fleet, kube):
    secret = create_secret(key="placeholder")
    deploy(fleet, "1", secret)
    fleet.write("2", values={"more": [secret]})
    with pytest.raises(MeshkitError, match="refusing to delete key key of secret/keys"):
        Fleet(confirm=lambda _: fill(kube, key="real") or True).deploy("app.yaml", contexts=["aks"])
    assert (read_keys(kube), fleet.read_tags()) == ({"key": "real"}, "1 - -")


def test_chart_that_renders_differently_than_in_plan_deletes_nothing(fleet, kube, monkeypatch):
    deploy(fleet, "1", CLAIM)
    upgrade = fleet.helm.upgrade

    def upgrade_without_claim(release, wanted, stop):
        upgrade(release, replace(wanted, values={}), stop)

    monkeypatch.setattr(fleet.helm, "upgrade", upgrade_without_claim)
    assert "refusing to delete persistentvolumeclaim/data" in deploy(fleet, "2", CLAIM, code=1)
    assert kube.find(DATA)


def create_database(replicas):
    spec = {
        "replicas": replicas,
        "selector": {"matchLabels": {"app": "db"}},
        "template": {"metadata": {"labels": {"app": "db"}}, "spec": {"containers": [{"name": "db", "image": "db"}]}},
        "volumeClaimTemplates": [{"metadata": {"name": "disk"}}],
        "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete", "whenDeleted": "Delete"},
    }
    return {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": spec}


def test_plan_names_claims_that_statefulset_deletes(fleet, kube):
    deploy(fleet, "1", create_database(2))
    database = kube.find(Ref("StatefulSet", "db", "shop"))
    owner = {"kind": "StatefulSet", "name": "db", "uid": database["metadata"]["uid"]}
    for name in ("disk-db-0", "disk-db-1"):
        kube.put(CLAIM | {"metadata": {"name": name, "namespace": "shop", "ownerReferences": [owner]}})

    def list_deleted(*objects):
        (plan,) = json.loads(deploy(fleet, "1", *objects, options="--dry-run -ojson"))
        return [each["name"] for each in plan["deletions"]]

    assert list_deleted(create_database(1)) == ["disk-db-1"]
    moved = create_database(2)
    moved["spec"]["ordinals"] = {"start": 1}
    assert list_deleted(moved) == ["disk-db-0"]
    scaled_by_others = create_database(2)
    del scaled_by_others["spec"]["replicas"]
    assert list_deleted(scaled_by_others) == ["disk-db-1"]
    assert list_deleted() == ["disk-db-0", "disk-db-1"]
    edit(kube, Ref("StatefulSet", "db", "shop"), {"spec": {"replicas": 3}})
    assert "nothing to change" in fleet.run("deploy --heal --yes")


def test_plan_names_claim_that_is_a_hook(fleet, kube):
    deploy(fleet, "1")
    kube.put(CLAIM | {"metadata": {"name": "data", "namespace": "shop"}})
    hook = CLAIM | {"metadata": {"name": "data", "annotations": {"helm.sh/hook": "pre-install, pre-upgrade"}}}
    assert "a hook, which Helm deletes and creates again" in deploy(fleet, "2", hook, options="--dry-run")


def test_dry_run_with_heal_does_not_deny_its_plan(fleet):
    deploy(fleet, "1", CLAIM)
    assert "nothing to change" not in deploy(fleet, "1", options="--heal --dry-run")
