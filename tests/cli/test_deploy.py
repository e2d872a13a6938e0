"""Test meshkit deploy with fake clusters that have no federation."""

import copy
import json
import re
from pathlib import Path

import pytest

from fakes.faults import Killer
from fakes.releases import NAMES, FakeReleases, list_kills
from meshkit import Fleet
from meshkit.api import placement_latencies
from meshkit.base.errors import MeshkitError
from meshkit.base.events import ignore
from meshkit.base.files import formats
from meshkit.clusters import clients
from meshkit.clusters.backends.client_protocols import Ref, ReleaseName
from meshkit.clusters.cluster import PlainCluster
from meshkit.deploy import object_drift, release_records
from meshkit.deploy.helm_revisions import Site
from meshkit.deploy.release_records import Record, ReleaseLease

DEPLOY, ROLLBACK = "deploy -f app.yaml --yes", "deploy rollback backend --yes"
BROKEN_IN_EKS = {"valuesByCluster": {"eks": {"image": {"tag": "missing"}}}}
EKS, DEPLOYMENT = ReleaseName("eks", "shop", "backend"), Ref("Deployment", "backend", "shop")
CANARY = "c4nary-Value"


@pytest.fixture
def fleet(world, meshkit, monkeypatch, tmp_path):
    return FakeReleases(world, meshkit, monkeypatch, tmp_path)


def snapshot(fleet):
    return [copy.deepcopy(each._objects) for each in fleet.world.clusters.values()]


def test_second_run_changes_nothing_and_asks_nothing(fleet):
    line = "deploy backend --name backend -n shop --tag env=prod --set image.tag=1"
    assert "--yes" in fleet.run(line, 2)
    assert fleet.run(f"{line} --yes") == "backend: installed in aks, eks\n"
    before = snapshot(fleet)
    assert fleet.run(line) == "backend: up to date in aks, eks\n"
    assert (snapshot(fleet), fleet.read_tags()) == (before, "1 1 -")


def test_values_by_tag_and_cluster_take_precedence(fleet):
    fleet.deploy(
        "${cluster.name}",
        valuesByTag={"env=prod": {"image": {"tag": "${cluster.tags.env}"}}},
        valuesByCluster={"eks": {"image": {"tag": "$${env.X}"}}},
    )
    assert fleet.read_tags() == "prod ${env.X} gke"


def test_releases_follow_their_needs_and_waves(fleet):
    front = {"name": "front", "chart": "backend", "needs": ["db"], "rollout": {"waves": [["env=test"], ["eks"], ["*"]]}}
    Path("app.yaml").write_text(
        json.dumps(
            {
                "clusters": NAMES,
                "releases": [front, {"name": "db", "chart": "backend", "placement": {"clusters": ["eks"]}}],
            }
        )
    )
    fleet.run(DEPLOY)
    assert fleet.helm.calls == ["upgrade eks/db", "upgrade gke/front", "upgrade eks/front", "upgrade aks/front"]


def test_dry_run_shows_differences_without_other_values(fleet, golden):
    fleet.deploy("1", "--tag env=prod")
    before = snapshot(fleet)
    golden(
        "deploy-plan.txt",
        fleet.deploy("2", "--dry-run --canary eks --parallel 2", values={"podAnnotations": {"dsn": CANARY}}),
    )
    assert snapshot(fleet) == before


@pytest.mark.parametrize(
    ("options", "keys", "text"),
    [
        ("", {"valuesByCluster": {"gke": {"fail": CANARY}}}, "gke: the chart of release backend doesn't render"),
        ("--tag env=nothing", {}, "no cluster has the tags"),
        ("", {"placement": {"count": 4}}, "3 of 3 clusters meet its rules, but it needs 4"),
        ("", {"placement": {"free": {"gpus": 1}}}, "aks: 0 GPUs free"),
        ("", {"placement": {"tags": {"cloud": "eks"}, "spread": "cloud"}}, "have the same cloud"),
        ("", {"rollout": {"waves": [["aks"], ["eks"]]}}, "omit gke"),
        ("", {"rollout": {"waves": [["env=tset"], ["*"]]}}, "env=tset matches no cluster"),
        ("", {"valuesByTag": {"env=prd": {}}}, "env=prd matches no cluster"),
        ("", {"rollout": {"steps": [50, 10]}}, "higher than the one before"),
        ("", {"valuesByCluster": {"ekss": {}}}, "did you mean eks?"),
        ("--canary gke --tag env=prod", {}, "the canary gke is not"),
        ("", {"values": {"a": "${env.MESHKIT_UNSET}"}}, "MESHKIT_UNSET, which is not set"),
        ("", {"values": {"a": "${cluster.zone}"}}, "unknown placeholder"),
        ("", {"checks": [{"service": "web"}]}, "has no Service web"),
        ("", {"needs": ["backend"]}, "need each other"),
        ("", {"chart": "./none"}, "found no chart at none"),
        ("", {"repo": f"https://me:{CANARY}@charts.example"}, "without a password"),
        ("", {"valuesFiles": ["none.yaml"]}, "file not found"),
        ("", {"rollout": {"gate": {"duration": 5}}}, "expected a duration"),
        ("", {"expose": [{"service": "backend"}]}, "found no federation"),
        (f"--set {CANARY}", {}, "expected KEY=VALUE"),
        ("-n shop", {}, "can't be combined"),
    ],
)
def test_bad_input_changes_nothing(fleet, options, keys, text):
    before, said = snapshot(fleet), fleet.deploy("1", options, 2, **keys)
    assert text in said
    assert "hint: " in said
    assert CANARY not in said
    assert snapshot(fleet) == before


def test_placement_spreads_and_stays_when_measurements_change(fleet, monkeypatch):
    times = {"aks": 0.001, "eks": 0.09, "gke": 0.02}
    monkeypatch.setattr(placement_latencies, "measure", lambda *_: times)
    rules = {"count": 2, "spread": "cloud", "near": {"cluster": "aks", "maxLatency": "50ms"}}
    assert re.search("eks +- +not chosen +- +90 ms to aks", fleet.deploy("1", "--dry-run", placement=rules))
    fleet.deploy("1", placement=rules)
    times |= {"eks": 0.001, "gke": 0.09}
    fleet.deploy("2", placement=rules)
    assert fleet.read_tags() == "2 - 2"
    fleet.world.clusters["gke"].faults.unreachable = True
    fleet.deploy("3", "--skip-unreachable", placement=rules)
    assert fleet.read_tags() == "3 - 2"


@pytest.mark.parametrize(
    ("reaction", "tags"), [("stop", "2 missing 1"), ("continue", "2 missing 2"), ("rollback", "1 1 1")]
)
def test_failed_cluster_gets_chosen_reaction(fleet, reaction, tags):
    fleet.deploy("1")
    assert "can't pull image" in fleet.deploy("2", f"--on-failure {reaction}", 1, **BROKEN_IN_EKS)
    assert fleet.read_tags() == tags


def test_rollback_undoes_all_runs_of_rollout_once(fleet, monkeypatch):
    monkeypatch.setenv("MESHKIT_OPERATOR", "pipeline")
    fleet.deploy("1", "--tag env=prod")
    for _ in range(2):  # Helm reports the broken revision as deployed
        fleet.deploy("2", "", 1, **BROKEN_IN_EKS)
    assert fleet.read_states() == ["up to date", "failed", "behind"]
    fleet.deploy("2")
    assert fleet.run(ROLLBACK) == "backend: rolled back in aks, eks; removed from gke\n"
    assert fleet.run(ROLLBACK) == "backend: nothing to change\n"
    assert fleet.deploy("1", "--tag env=prod") == "backend: up to date in aks, eks\n"
    assert re.search(r"pipeline +deploy .* failed \(upgrading\) +eks", fleet.run("deploy history backend"))


def test_skipped_cluster_is_behind_until_next_run(fleet):
    fleet.deploy("1")
    faults = fleet.world.clusters["eks"].faults
    faults.unreachable = True
    fleet.run("deploy status", 3)
    assert "--skip-unreachable" in fleet.deploy("2", "", 3)
    assert "behind in eks" in fleet.deploy("2", "--skip-unreachable")
    for faults.unreachable in (True, False):
        assert fleet.read_states() == ["up to date", "behind", "up to date"]
    fleet.deploy("2")
    fleet.run("deploy status")
    fleet.run(ROLLBACK)
    assert fleet.read_tags() == "1 1 1"


@pytest.mark.parametrize("lines", [(DEPLOY, DEPLOY), (DEPLOY, ROLLBACK), (ROLLBACK, ROLLBACK), (ROLLBACK, DEPLOY)])
@pytest.mark.thorough
def test_next_command_works_after_kill(fleet, lines):
    for number in list_kills():
        fleet.deploy("1")
        (fleet.deploy if lines[0] == ROLLBACK else fleet.write)("2")
        if not fleet.is_killed(Killer(number, "after"), lines[0]):
            break
        if lines == (DEPLOY, ROLLBACK) and {*fleet.read_states()} == {"up to date"} and fleet.read_tags() == "1 1 1":
            continue  # the rollout has not begun
        fleet.run(lines[1])
        assert {*fleet.read_states()} == {"up to date"}, number
        assert fleet.read_tags() == ("2 2 2" if lines[1] == DEPLOY else "1 1 1"), number
        if lines[0] == DEPLOY:
            fleet.run(ROLLBACK)
            assert fleet.read_tags() == "1 1 1", number
        fleet.run("deploy delete backend --yes")
    assert number > 20


def test_second_operator_is_refused(fleet):
    fleet.deploy("1")
    cluster = PlainCluster("gke", "gke", "shop")
    lease = ReleaseLease(clients.connect([cluster], ignore, 60), cluster, "meshkit-deploy-backend", "release")
    lease.require()
    fleet.world.clock.at(fleet.world.clock.monotonic() + 10, lease._write)
    assert "has been changing release backend" in fleet.deploy("2", "", 1)
    assert fleet.read_tags() == "1 1 1"
    lease.release()
    fleet.deploy("2")


def test_release_of_someone_else_needs_adopt(fleet):
    fleet.helm.store(EKS, 1, "deployed")
    assert "eks: Helm release backend belongs to someone else" in fleet.deploy("1", "", 2)
    fleet.deploy("1", "--adopt")
    assert fleet.read_tags() == "1 1 1"


def test_running_upgrade_of_other_program_is_left_alone(fleet):
    fleet.deploy("1")
    fleet.helm.before_change = lambda name: name == "gke" and fleet.helm.store(EKS, 3, "pending-upgrade")
    said = fleet.deploy("2", "--on-failure rollback", 1, valuesByCluster={"gke": {"image": {"tag": "missing"}}})
    assert "eks: another program" in said
    for line in (DEPLOY, ROLLBACK, "deploy delete backend --yes"):
        assert "another program is changing" in fleet.run(line, 1)
    assert fleet.read_tags() == "1 2 1"


def test_hint_of_status_heals_drift_without_revision(fleet):
    fleet.deploy("1")
    fleet.world.clusters["eks"].patch(DEPLOYMENT, {"spec": {"replicas": 5}})
    fleet.world.clusters["gke"].remove(DEPLOYMENT)
    said = fleet.run("deploy status", 1)
    assert "eks/shop/backend: deployment/backend: spec.replicas: 1 -> 5" in said
    assert fleet.run(re.search("meshkit (deploy .*)", said)[1] + " --yes") == "backend: repaired in eks, gke\n"
    assert {each["revision"] for each in json.loads(fleet.run("deploy status -ojson"))} == {1}


def test_python_deploys_and_deletes_without_leftovers(fleet):
    api = Fleet()
    (result,) = api.deploy(
        chart="backend", name="backend", namespace="shop", tags={"env": "prod"}, values={"replicaCount": 2}
    )
    assert result.changed == api.rollback("backend", dry_run=True).changed == ("aks", "eks")
    api.delete_release("backend", contexts=["eks"], keep_history=True)
    assert [(each.cluster, each.healthy) for each in api.releases()] == [("aks", True)]
    assert [each.action for each in api.release_history()] == ["deploy", "deploy", "delete"]
    api.delete_release("backend")
    assert [each for cluster in fleet.world.clusters.values() for each in cluster.list_lasting("shop")] == []


@pytest.mark.parametrize(
    ("patch", "text"),
    [
        ({"data": {release_records.KEY: "[1"}}, "is damaged"),
        ({"metadata": {"annotations": {formats.ANNOTATION: "2"}}}, "newer version"),
    ],
)
def test_unreadable_history_is_refused(fleet, patch, text):
    fleet.deploy("1")
    fleet.world.clusters["eks"].patch(Record("backend", "shop").ref, patch)
    assert text in fleet.deploy("2", "", 1)
    assert text in fleet.run("deploy status", 1)


@pytest.mark.parametrize("form", ["flux", "argocd"])
def test_render_needs_no_cluster_and_refuses_secrets(fleet, golden, form):
    Path("kubeconfig").unlink()
    line = f"render -f app.yaml --format {form} --repo-url https://git.example/apps.git"
    fleet.write("${cluster.cloud}", placement={"tags": {"env": "test"}})
    golden(f"deploy-{form}.yaml", fleet.run(line))
    assert fleet.run(f"{line} --output-dir out").split() == [f"out/gke/{form}.yaml", "out/charts/backend"]
    for values in ({"db": {"password": CANARY}}, {"dsn": "${env.HOME}"}, {"db": {"pass": 1234567890}}):
        fleet.write("1", values=values)
        assert "may be a secret" in fleet.run(line, 2)


def test_rollback_keeps_later_revision_of_other_program(fleet):
    fleet.deploy("1")
    fleet.helm.store(EKS, 2, "deployed")
    assert "eks: another program has changed release backend" in fleet.run(ROLLBACK, 1)
    assert fleet.read_tags() == "1 1 1"


def test_heal_keeps_replicas_that_chart_does_not_set(fleet):
    fleet.deploy("1")
    site = Site.read(kube := fleet.world.clusters["eks"], PlainCluster("eks", "eks", "shop"), "backend")
    del site.current.objects[1]["spec"]["replicas"]
    edited = [{"manager": "kubectl", "fieldsV1": {"f:spec": {"f:replicas": {}}}}]
    kube.patch(DEPLOYMENT, {"metadata": {"managedFields": edited}, "spec": {"replicas": 4}})
    assert object_drift.find_drift(kube, site) == []


def test_file_may_name_clusters_that_options_leave_out(fleet):
    fleet.deploy("1", "--tag env=prod", valuesByTag={"env=test": {}}, rollout={"waves": [["gke"], ["*"]]})
    assert fleet.read_tags() == "1 1 -"


def test_suggested_rollback_needs_only_clusters_of_rollout(fleet):
    fleet.world.clusters["gke"].faults.unreachable = True
    said = fleet.deploy("1", "--context aks --context eks", 1, **BROKEN_IN_EKS)
    fleet.run(re.search("To go back, run: meshkit (.*)", said)[1] + " --yes")
    assert fleet.read_tags() == "- - -"


def test_failure_before_any_change_suggests_no_rollback(fleet):
    def refuse(_):
        raise MeshkitError("helm: exceeded quota")

    fleet.helm.write = refuse
    said = fleet.deploy("1", "", 1)
    assert "no cluster was changed" in said
    assert "rollback" not in said


def test_repeated_failure_names_its_stage(fleet):
    for _ in range(2):
        fleet.deploy("missing", "--context aks", 1)
    assert re.search(r"aks .* failed: .*: checking", fleet.run("deploy status", 1))


def test_render_refuses_tag_without_cluster(fleet):
    fleet.write("1", valuesByTag={"env=prd": {}})
    assert "env=prd matches no cluster" in fleet.run("render -f app.yaml", 2)


def test_hint_for_missing_tag_names_file_in_use(fleet, tmp_path):
    assert str(tmp_path / "tags.yaml") in fleet.deploy("${cluster.tags.team}", "", 2)


@pytest.mark.parametrize("command", ["federate", "up", "down"])
def test_app_file_is_refused_as_mesh_file(fleet, command):
    fleet.write("1")
    assert "app.yaml is an app.yaml, but" in fleet.run(f"{command} -f app.yaml", 2)


@pytest.mark.parametrize(
    ("line", "meant"), [("deploy stauts backend", "status"), ("deploy rolback a -n b", "rollback")]
)
def test_misspelled_subcommand_gets_suggestion(fleet, line, meant):
    assert re.search(f"did you mean.*{meant}", fleet.run(line, 2), re.IGNORECASE)
