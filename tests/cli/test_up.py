"""Test the decisions of ``meshkit up`` and ``down`` with fake clouds. integration/provision runs the real OpenTofu."""

import json
from dataclasses import replace
from functools import partial

import pytest
import yaml

from fakes import read_only
from fakes.cloud_programs import install_programs
from meshkit import Fleet
from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.events import ignore
from meshkit.base.model.changes import Change
from meshkit.clusters import clients
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.cluster import PlainCluster
from meshkit.mesh.consul.consul_names import SERVER_SELECTOR
from meshkit.mesh.federation.state_directory import State
from meshkit.provision import cloud_provider, cluster_losses, provisioned_contexts
from meshkit.provision.cluster_records import Access, Plan

AKS, EKS = {"cloud": "azure", "region": "swedencentral"}, {"cloud": "aws", "region": "eu-west-1"}


class FakeClouds:
    """The records of existing clusters by their names in the clouds, and the failures that tests select."""

    def __init__(self, world):
        self.world, self.existing, self.leftovers, self.is_stuck = world, {}, (), False
        self.logged_out = set()
        self.programs = None


class FakeCluster:
    """Replaces ``CloudCluster``."""

    def __init__(self, clouds, inventory, record, _):
        self.clouds, self.inventory, self.record = clouds, inventory, record

    def plan(self):
        account = self.record.spec.account or "1"
        self.record = replace(self.record, spec=self.record.spec.model_copy(update={"account": account}))
        old = self.clouds.existing.get(self.record.cloud_name)
        if old and (old.spec, old.peers) == (self.record.spec, self.record.peers):
            return Plan("keep", self.record)
        action = "update" if old else "create"
        return Plan(action, self.record, (Change(action, "resources", self.record.name),))

    def apply(self):
        self.clouds.existing[self.record.cloud_name] = self.record
        provisioned_contexts.add(
            self.inventory, replace(self.record, access=Access("https://127.0.0.1", "", ["x"], ["192.0.2.1"]))
        )

    def check_access(self):
        if self.record.name in self.clouds.logged_out:
            raise MeshkitError("the login has expired")

    def delete(self, named, *, force):
        if self.clouds.is_stuck:
            raise MeshkitError("stuck")
        session = provisioned_contexts.connect(self.inventory, self.record, self.record.access, 60)
        session.approvals.add(named)
        left = () if force else cluster_losses.empty_cluster(session, self.record, force=force)
        del self.clouds.existing[self.record.cloud_name]
        self.clouds.world.add_cluster(self.record.name)  # the next cluster with this name is empty
        provisioned_contexts.remove(self.inventory.federation, self.record)
        self.inventory.forget(self.record)
        return (*left, *self.clouds.leftovers)


@pytest.fixture(autouse=True)
def clouds(monkeypatch, tmp_path, world):
    made = FakeClouds(world)
    made.programs = install_programs(tmp_path, monkeypatch)

    def connect(_inventory, record, _access, timeout_s):
        if record.name not in world.clusters:
            world.add_cluster(record.name)
        session = clients.connect([PlainCluster(record.name, record.name)], ignore, timeout_s)
        return replace(session, clock=world.clock)

    monkeypatch.setattr(provisioned_contexts, "connect", connect)
    monkeypatch.setattr(cloud_provider, "CloudCluster", lambda *arguments: FakeCluster(made, *arguments))
    monkeypatch.chdir(tmp_path)
    return made


@pytest.fixture
def run(meshkit, tmp_path):
    """Return a function that writes mesh.yaml, runs a command and checks its exit code."""

    def call(command, code=0, more=None, **datacenters):
        listed = {name: each for name, each in ({"aks": AKS, "eks": EKS} | datacenters).items() if each}
        (tmp_path / "mesh.yaml").write_text(json.dumps({"chart": "light", "datacenters": listed, **(more or {})}))
        result = meshkit(*command.split())
        assert result.code == code, result.err
        return result.err if code else result.out

    return call


def test_nothing_is_created_without_confirmation(run, clouds, state_root):
    assert "estimated cost: $0.66 per hour" in run("up --dry-run")
    assert list(state_root.iterdir()) == []
    assert "$0.66 per hour" in run("up", 2)
    assert clouds.existing == {}


def test_second_up_changes_nothing_and_down_leaves_nothing(run, clouds, state_root):
    assert "verified: requests cross" in run("up --yes")
    for command in ("up -o json", "up -o json --dry-run"):
        again = json.loads(run(command))
        assert ([each["action"] for each in again["clusters"]], again["changes"]) == (["keep", "keep"], [])
    run("down", 2)
    assert "delete" in run("down --dry-run")
    assert len(clouds.existing) == 2
    run("down --yes")
    assert (clouds.existing, list(state_root.iterdir())) == ({}, [])
    assert run("down") == "nothing to delete\n"


@pytest.mark.parametrize("eks", [None, EKS | {"region": "us-east-1"}, EKS | {"network": "192.168.0.0/16"}])
def test_cluster_is_deleted_only_if_named(run, clouds, eks):
    run("up --yes")
    old = max(clouds.existing)
    assert "--allow-delete eks" in run("up --yes --allow-delete aks", 2, eks=eks)
    assert "lose its data" in run("up --dry-run", eks=eks)
    assert old in clouds.existing
    run("up --yes --allow-delete eks", eks=eks)
    assert old not in clouds.existing
    assert len(State("mesh").identity().federation.datacenters) == len(clouds.existing) == (2 if eks else 1)


def test_python_api_uses_its_own_kubeconfig(run, clouds, tmp_path):
    run("up --dry-run")
    (tmp_path / "other").touch()
    fleet = Fleet(tmp_path / "other")
    assert fleet.provision("mesh.yaml", clusters_only=True).usd_per_hour == 0.66
    assert "eks" in (tmp_path / "other").read_text()
    assert (len(fleet.deprovision("mesh.yaml").clusters), clouds.existing) == (2, {})


def test_primary_is_never_replaced(run):
    run("up --yes")
    assert "primary's cluster" in run("up --yes --allow-delete aks", 2, aks=AKS | {"region": "eastus"})


def test_restricted_api_server_admits_primary(run, clouds):
    run("up --yes --clusters-only", eks=EKS | {"allowedRanges": ["203.0.113.0/24"]})
    assert {each.name: each.peers for each in clouds.existing.values()} == {"aks": (), "eks": ("192.0.2.1",)}


def test_api_server_opens_only_by_listed_choice(run, clouds, meshkit):
    def list_ranges():
        return [each.spec.allowed_ranges for each in clouds.existing.values()]

    office = {"allowedRanges": ["203.0.113.0/24"]}
    run("up --yes --clusters-only", aks=AKS | office, eks=EKS | office)
    run("up --yes --clusters-only", other=EKS)
    assert list_ranges() == [office["allowedRanges"]] * 3
    wider = EKS | {"allowedRanges": ["0.0.0.0/0"], "admins": ["arn:aws:iam::123456789012:role/all"]}
    for plan in (run("up --clusters-only --dry-run", eks=wider, other=EKS), meshkit("up", "--clusters-only").err):
        assert "eks: update the API server (allowedRanges admits 0.0.0.0/0)" in plan
        assert "admins adds arn:aws:iam::123456789012:role/all" in plan
    assert list_ranges() == [office["allowedRanges"]] * 3


@pytest.mark.parametrize("own", ["aks", "eks"])
def test_down_removes_its_federation_from_cluster_of_user(run, world, own):
    run("up --yes", **{own: {"context": own}})
    assert f"removed federation mesh from {own}" in run("down --yes", **{own: {"context": own}})
    assert world.wan.helms[own].release("consul", "consul") is None


def test_down_keeps_federation_of_user(run, world, clouds):
    world.add_cluster("gke")
    run("federate aks gke --chart light")
    assert run("down --yes") == "nothing to delete\n"
    assert "already has this datacenter" in run("up --yes", 2)
    run("up --yes", aks={"context": "aks"})
    run("down --yes", aks={"context": "aks"})
    assert (list(State("mesh").identity().federation.contexts), clouds.existing) == (["aks", "gke"], {})


def test_entries_of_user_stay_in_kubeconfig(run, clouds, tmp_path):
    own = {"current-context": "eks", "contexts": [{"name": "eks", "context": {}}], "clusters": [], "users": []}
    (tmp_path / "kubeconfig").write_text(json.dumps(own))
    assert "already has an entry 'eks'" in run("up --yes", 2)
    assert clouds.existing == {}
    run("up --yes --clusters-only", eks=None, other=EKS)
    run("down --yes", eks=None, other=EKS)
    assert (yaml.safe_load((tmp_path / "kubeconfig").read_text()), clouds.existing) == (own, {})


def test_down_lists_what_stays(run, clouds):
    run("up --yes --clusters-only")
    clouds.leftovers = ("volume vol-1",)
    assert "in aws eu-west-1: volume vol-1" in run("down --yes", 1)


def test_up_does_not_use_half_deleted_clusters(run, clouds):
    run("up --yes")
    old, clouds.is_stuck = set(clouds.existing), True
    assert "may exist and cost money" in run("down --yes", 1)
    clouds.is_stuck = False
    assert "its deletion has begun" in run("up --yes", 2)
    run("up --yes --allow-delete aks --allow-delete eks")
    assert old.isdisjoint(clouds.existing)


def test_down_without_access_leaves_all_clusters_usable(run, clouds):
    run("up --yes")
    clouds.logged_out = {"eks"}
    assert "nothing was deleted" in run("down --yes", 1)
    again = json.loads(run("up -o json"))
    assert ([each["action"] for each in again["clusters"]], again["changes"]) == (["keep", "keep"], [])
    run("down --yes --force")
    assert clouds.existing == {}


def test_state_cannot_move(run):
    run("up --yes --clusters-only")
    assert "can't be moved" in run("up --yes", 2, {"state": {"backend": "gcs", "config": {"bucket": "b"}}})


@pytest.mark.parametrize(("text", "expected"), [("", "damaged"), ("[]", "damaged"), ('{"format": 2}', "newer version")])
def test_unreadable_inventory_is_kept(run, state_root, text, expected):
    run("up --yes --clusters-only")
    (file,) = state_root.rglob("clusters.json")
    file.write_text(text)
    assert expected in run("down --yes", 1)
    assert file.read_text() == text


def test_missing_application_is_refused_before_clusters_are_created(run, clouds):
    assert "app.yaml" in run("up --yes", 2, {"applications": ["app.yaml"]})
    assert clouds.existing == {}


PRODUCTION = EKS | {"account": "111111111111"}


@pytest.mark.parametrize(
    ("staging", "why"),
    [
        (None, "the file doesn't have it"),
        ({"context": "eks"}, "the file has the key context for it"),
        (AKS, "the key cloud differs"),
        (PRODUCTION | {"region": "us-east-1"}, "the key region differs"),
        (EKS | {"account": "222222222222"}, "the key account differs"),
        (EKS, "the key account differs"),
        (PRODUCTION | {"subnets": ["subnet-1", "subnet-2"]}, "the key subnets differs"),
        (PRODUCTION | {"network": "192.168.0.0/16"}, "the key network differs"),
    ],
)
def test_down_deletes_cluster_that_file_does_not_describe_only_if_named(run, clouds, staging, why):
    run("up --yes --clusters-only", eks=PRODUCTION)
    for options in ("--dry-run", "--yes --force --allow-delete aks"):
        error = run(f"down {options}", 2, eks=staging)
        assert f"eks: cluster {max(clouds.existing)} in aws eu-west-1, account 111111111111 ({why})" in error
        assert "aks: " not in error
    assert len(clouds.existing) == 2
    run(f"down --yes {error[error.index('--allow-delete') :]}", eks=staging)
    assert clouds.existing == {}


def test_down_accepts_changes_that_need_no_new_cluster(run, clouds):
    zones = ["eu-west-1a", "eu-west-1b"]
    run("up --yes --clusters-only", eks=PRODUCTION | {"zones": zones})
    run("down --yes", eks=PRODUCTION | {"zones": zones[::-1], "nodes": 5})
    assert clouds.existing == {}


@pytest.mark.parametrize("staging", [None, {"context": "gke"}])
def test_down_removes_federation_from_other_cluster_of_user_only_if_named(run, world, staging):
    world.add_cluster("gke")
    run("up --yes", eks={"context": "eks"})
    assert "eks: the federation in context eks" in run("down --yes", 2, eks=staging)
    assert world.wan.helms["eks"].release("consul", "consul")
    Fleet().deprovision("mesh.yaml", allow_delete=["eks"])
    assert world.wan.helms["eks"].release("consul", "consul") is None


def test_down_names_federation_that_has_clusters(run, meshkit):
    run("up --yes --clusters-only")
    run("down", more={"federation": "renamed"})
    assert "set the key federation to mesh" in meshkit("down").err


@pytest.mark.parametrize(
    ("key", "values"), [("zones", ["eu-west-1a", "eu-west-1b"]), ("subnets", ["subnet-1", "subnet-2"])]
)
def test_order_of_list_does_not_replace_cluster(run, key, values):
    run("up --yes --clusters-only", eks=EKS | {key: values})
    again = json.loads(run("up --clusters-only -o json", eks=EKS | {key: values[::-1]}))
    assert {each["action"] for each in again["clusters"]} == {"keep"}


@pytest.mark.parametrize("command", ["up", "federate -f mesh.yaml"])
def test_hint_for_invalid_file_works_and_does_not_overwrite_it(run, meshkit, command):
    pasted = run(command, 2, eks=EKS | {"node": 3}).rpartition("meshkit ")[2]
    assert ">" not in pasted
    assert "datacenters:" in meshkit(*pasted.split()).out


CLAIM = Ref("PersistentVolumeClaim", "data", "default")
DELETING = ["down --allow-delete eks", "up --allow-delete eks"]


def add_claim(cluster, name="data", volume=""):
    metadata = {"name": name, "namespace": "default"}
    cluster.put({"apiVersion": "v1", "kind": CLAIM.kind, "metadata": metadata, "spec": {"volumeName": volume}})


def add_volume(cluster, name, policy, handle):
    """Add a volume, and its claim with the same name."""
    spec = {
        "persistentVolumeReclaimPolicy": policy,
        "csi": {"volumeHandle": handle},
        "claimRef": {"name": name, "namespace": "default"},
    }
    cluster.put({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec})
    add_claim(cluster, name, name)


@pytest.mark.parametrize("command", DELETING)
def test_plan_starts_with_cluster_claims_and_volumes(run, world, clouds, command):
    run("up --yes --clusters-only")
    add_volume(world.clusters["eks"], "cache", "Delete", "vol-1")
    add_volume(world.clusters["eks"], "db", "Retain", "vol-2")
    changed = EKS | {"region": "us-east-1"}
    for plan in (run(f"{command} --dry-run", eks=changed), run(command, 2, eks=changed)):
        assert [line for line in plan.splitlines() if not line.startswith("  aks: ")][:5] == [
            "deletes:",
            f"  eks: cluster/{max(clouds.existing)} (with everything in it; can't be undone)",
            "  eks: persistentvolume/cache (with its claim default/cache; can't be undone)",
            "  eks: persistentvolumeclaim/cache in namespace default (can't be undone)",
            "  eks: persistentvolumeclaim/db in namespace default (its volume vol-2 stays; can be undone)",
        ]
    listed = json.loads(run(f"{command} --dry-run -o json", eks=changed))["deletions"]
    assert [each["name"] for each in listed if not each["is_final"]] == ["db"]


def test_plan_is_shown_with_yes_and_in_python(run, world, meshkit):
    run("up --yes --clusters-only")
    add_claim(world.clusters["eks"])
    assert "data" in {each.name for each in Fleet().deprovision("mesh.yaml", dry_run=True).deletions}
    done = meshkit("down", "--yes")
    assert (done.code, done.err.splitlines()[0]) == (0, "deletes:")
    assert "persistentvolumeclaim/data" in done.err


@pytest.mark.parametrize("force", [False, True])
@pytest.mark.parametrize("is_final", [False, True])
def test_claim_after_plan_stops_run_before_any_deletion(run, world, clouds, force, is_final):
    run("up --yes")
    before = {name: cluster.everything() for name, cluster in world.clusters.items()}
    run("up --dry-run", eks=EKS if is_final else None)
    fleet = Fleet(confirm=lambda _: add_claim(world.clusters["eks"]) or True)
    delete = fleet.deprovision if is_final else partial(fleet.provision, allow_delete=["eks"])
    with pytest.raises(MeshkitError, match="persistentvolumeclaim/data in namespace default, which the plan did not"):
        delete("mesh.yaml", force=force)
    assert world.clusters["eks"].find(CLAIM)
    assert all(set(before[name]) <= set(cluster.everything()) for name, cluster in world.clusters.items())
    assert {each["action"] for each in json.loads(run("up -o json"))["clusters"]} == {"keep"}
    run("down --yes")
    assert clouds.existing == {}


def test_plan_of_down_names_data_of_federation_in_cluster_of_user(run):
    run("up --yes", eks={"context": "eks"})
    plan = run("down --dry-run", eks={"context": "eks"})
    assert "  eks: Helm release consul in namespace consul" in plan
    assert "  eks: namespace/consul" in plan


def test_down_keeps_new_claim_of_federation_in_cluster_of_user(run, world, clouds):
    run("up --yes", eks={"context": "eks"})
    labels = dict(each.split("=") for each in SERVER_SELECTOR.split(","))
    metadata = {"name": "new", "namespace": "consul", "labels": labels}
    claim = {"apiVersion": "v1", "kind": CLAIM.kind, "metadata": metadata, "spec": {}}
    with pytest.raises(MeshkitError, match="persistentvolumeclaim/new"):
        Fleet(confirm=lambda _: bool(world.clusters["eks"].put(claim))).deprovision("mesh.yaml", force=True)
    assert world.wan.helms["eks"].release("consul", "consul")
    assert len(clouds.existing) == 1


@pytest.mark.parametrize("command", DELETING)
def test_retained_volume_that_azure_deletes_needs_force(run, world, clouds, meshkit, command):
    run("up --yes --clusters-only", eks=AKS)
    name = max(clouds.existing)
    disk = "/subscriptions/1/resourceGroups/{}/providers/Microsoft.Compute/disks/a"
    add_volume(world.clusters["eks"], "inside", "Retain", disk.format(f"{name}-nodes".upper()))
    add_volume(world.clusters["eks"], "outside", "Retain", disk.format("databases"))
    plan = run(f"{command} --dry-run")
    assert f"inside (with the resource group {name}-nodes, despite its reclaim policy Retain; can't be undone)" in plan
    assert "persistentvolume/outside" not in plan
    assert "needs --force" in meshkit(*command.split(), "--dry-run").err
    assert "Azure would delete volumes with the reclaim policy Retain" in run(f"{command} --yes", 1)
    assert len(world.clusters["eks"].every(CLAIM.kind)) == len(clouds.existing) == 2
    deleted = json.loads(run(f"{command} --yes --force -o json"))["deletions"]
    assert [each["name"] for each in deleted if each["kind"] == "PersistentVolume"] == ["inside"]
    assert name not in clouds.existing


def test_cluster_whose_volumes_cannot_be_listed_needs_force(run, world, clouds, monkeypatch):
    def fail():
        raise UnreachableError("no route")

    run("up --yes --clusters-only")
    monkeypatch.setattr(world.clusters["eks"], "version", fail)
    assert "including volumes that could not be listed" in run("down --dry-run")
    assert "nothing was deleted" in run("down --yes", 1)
    assert len(clouds.existing) == 2
    run("down --yes --force")
    assert clouds.existing == {}


@pytest.mark.parametrize("option", ["--yes", "--dry-run"])
def test_low_quota_in_one_cloud_creates_nothing_in_any(run, clouds, option):
    clouds.programs.set_azure_quota("cores", limit=4)
    assert "vCPUs needed: 6, limit: 4" in run(f"up {option}", 1)
    assert clouds.existing == {}
    run("up --yes --clusters-only", aks=AKS | {"nodes": 2})
    run("up --yes --clusters-only --skip-quota-check")
    assert [each.spec.nodes for each in clouds.existing.values()] == [3, 3]


def test_low_quota_keeps_cluster_that_would_be_replaced(run, clouds):
    run("up --yes --clusters-only")
    before = set(clouds.existing)
    clouds.programs.set_azure_quota("cores", limit=6, used=6)
    assert "used by others: 6" in run("up --yes --allow-delete eks", 1, eks=AKS)
    assert set(clouds.existing) == before


@pytest.mark.parametrize(
    ("keys", "count"),
    [({}, 5), ({"dns": True}, 4), ({"serviceExports": True}, 4), ({"serviceExports": True, "exportZone": "none"}, 5)],
)
def test_new_eks_cluster_has_coredns_as_addon_unless_meshkit_changes_it(run, clouds, keys, count):
    run("up --yes --clusters-only", more=keys)
    addons = clouds.existing[max(clouds.existing)].addons
    assert (len(addons), "coredns" in addons) == (count, count == 5)


def test_eks_cluster_of_older_version_keeps_its_addons_until_upgrade(run, clouds, state_root):
    run("up --yes --clusters-only")
    (file,) = state_root.rglob("clusters.json")
    stored = json.loads(file.read_text())
    del stored["clusters"]["eks"]["addons"]
    file.write_text(json.dumps(stored))
    run("up --yes --clusters-only", eks=EKS | {"nodes": 4})
    assert clouds.existing[max(clouds.existing)].addons == ()
    run("up --yes --clusters-only", eks=EKS | {"version": "1.36"})
    assert clouds.existing[max(clouds.existing)].addons == ("aws-ebs-csi-driver", "eks-pod-identity-agent", "vpc-cni")


def test_dry_runs_lock_only_the_local_workspaces(run, clouds):
    """OpenTofu writes its plans there, so two runs on one machine would overwrite each other's plans."""
    run("up --yes")
    before = dict(clouds.existing)
    with read_only.enforce(expected=["PrivateFolder.locked"] * 2):
        assert json.loads(run("up --dry-run -o json", eks=EKS | {"nodes": 5}))
        assert json.loads(run("down --dry-run -o json"))
    assert clouds.existing == before
