"""Test the options and plans with which meshkit deploy accepts what Helm accepts. The lab compares with real Helm."""

import datetime as dt
import json
from pathlib import Path

import pytest

from fakes.deployer import create_objects
from fakes.releases import FakeReleases
from meshkit import Fleet
from meshkit.base.errors import MeshkitError, UsageError
from meshkit.clusters.backends.client_protocols import Ref

DEPLOY = "deploy backend --name backend -n shop --context aks --yes"
CANARY = "c4nary-Value"


@pytest.fixture
def fleet(world, meshkit, monkeypatch, tmp_path):
    return FakeReleases(world, meshkit, monkeypatch, tmp_path)


def read_annotations(fleet):
    found = fleet.world.clusters["aks"].find(Ref("Deployment", "backend", "shop"))
    return found["spec"]["template"]["metadata"]["annotations"]


def write_app_with_needs(fleet, render, template="{{ lookup }}"):
    """Write the releases db and front. ``render`` receives whether db is deployed, and returns front's objects."""
    Path("backend/front.tpl").write_text(template)
    releases = [{"name": "front", "chart": "backend", "needs": ["db"]}, {"name": "db", "chart": "backend"}]
    Path("app.yaml").write_text(json.dumps({"clusters": ["aks"], "releases": releases}))
    plain = fleet.helm.render

    def render_front(release, wanted, **options):
        if release.name == "front":
            render("upgrade aks/db" in fleet.helm.calls)
        return plain(release, wanted, **options)

    fleet.helm.render = render_front


def require(is_fine):
    if not is_fine:
        raise MeshkitError("helm: execution error: no database")


def test_plan_names_placeholders_without_values(fleet, monkeypatch):
    monkeypatch.setenv("BUILD", CANARY)
    Path("values.yaml").write_text("podAnnotations: {job: 'echo ${env.BUILD}', port: '${env.PORT:5432}'}")
    plan = fleet.run(f"{DEPLOY} --values values.yaml --dry-run")
    assert "replaces ${env.BUILD} in the value podAnnotations.job" in plan
    assert CANARY not in plan
    fleet.run(f"{DEPLOY} --values values.yaml")
    assert read_annotations(fleet) == {"job": f"echo {CANARY}", "port": "${env.PORT:5432}"}
    fleet.run(f"{DEPLOY} --values values.yaml --no-placeholders")
    assert read_annotations(fleet)["job"] == "echo ${env.BUILD}"


def test_render_keeps_text_without_placeholders(fleet):
    fleet.write("${env.UNSET}", placeholders=False)
    assert "${env.UNSET}" in fleet.run("render -f app.yaml")


def test_repeated_key_in_values_file_gets_note(fleet, meshkit):
    Path("values.yaml").write_text("image: {tag: '1'}\nimage: {tag: '2'}\n")
    assert "values.yaml:2: image: duplicate key" in meshkit(*f"{DEPLOY} --values values.yaml".split()).err
    assert fleet.read_tags() == "2 - -"


def test_set_changes_one_item_of_list_in_file(fleet):
    fleet.deploy("1", "--context aks --set ports[0].port=81", values={"ports": [{"name": "http", "port": 80}]})
    ports = fleet.world.clusters["aks"].find(Ref("Service", "backend", "shop"))["spec"]["ports"]
    assert [(each["name"], each["port"]) for each in ports] == [("http", 81)]


def test_python_values_get_texts_as_keys(fleet):
    options = {"chart": "backend", "name": "backend", "namespace": "shop", "contexts": ["aks"]}
    Fleet().deploy(values={"podAnnotations": {9000: "a", "x": "b"}}, **options)
    assert read_annotations(fleet) == {"9000": "a", "x": "b"}
    with pytest.raises(UsageError, match="date is not a type of JSON"):
        Fleet().deploy(values={"day": dt.date.min}, **options)


def test_new_revision_upgrades_unchanged_release(fleet):
    fleet.run(DEPLOY)
    assert fleet.run(f"{DEPLOY} --new-revision") == "backend: upgraded in aks\n"
    assert fleet.run(DEPLOY) == "backend: up to date in aks\n"


def test_release_without_wait_deploys_and_rolls_back(fleet):
    assert "--wait none" in fleet.run(f"{DEPLOY} --set image.tag=missing", 1)
    fleet.run(f"{DEPLOY} --set image.tag=missing --wait none")
    assert fleet.run(f"{DEPLOY} --set image.tag=missing") == "backend: up to date in aks\n"
    fleet.run(f"{DEPLOY} --set image.tag=2")
    fleet.run("deploy rollback backend --yes")
    assert fleet.read_tags() == "missing - -"


@pytest.mark.parametrize("keys", [{"checks": [{"path": "/"}]}, {"expose": [{"service": "backend"}]}])
def test_checks_and_gates_need_wait(fleet, keys):
    assert "must wait" in fleet.deploy("1", "", 2, wait="none", **keys)


def test_release_is_planned_again_after_its_needs(fleet):
    write_app_with_needs(fleet, require)
    assert "objects are unknown until the rollout has deployed db" in fleet.run("deploy -f app.yaml --dry-run")
    fleet.run("deploy -f app.yaml --yes")
    assert fleet.helm.calls == ["upgrade aks/db", "upgrade aks/front"]


def test_release_that_still_fails_after_its_needs_is_not_started(fleet):
    write_app_with_needs(fleet, lambda _: require(is_fine=False))
    assert "release front was not started" in fleet.run("deploy -f app.yaml --yes", 1)
    assert fleet.helm.calls == ["upgrade aks/db"]


def test_chart_that_does_not_read_cluster_fails_before_its_needs(fleet):
    write_app_with_needs(fleet, require, template="{{ .Values.a }}")
    assert "no database" in fleet.run("deploy -f app.yaml --yes", 2)
    assert fleet.helm.calls == []


def test_second_plan_with_new_deletion_needs_second_confirmation(fleet):
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": {}}
    Fleet().deploy(chart="backend", name="front", contexts=["aks"], values={"more": [claim]})
    write_app_with_needs(fleet, require)
    with pytest.raises(MeshkitError):
        Fleet(confirm=lambda question: "deletions" not in question).deploy("app.yaml")
    assert fleet.helm.calls == ["upgrade aks/front", "upgrade aks/db"]
    assert fleet.world.clusters["aks"].find(Ref("PersistentVolumeClaim", "data", "default"))


def test_render_suggests_both_files_for_empty_one(fleet):
    Path("app.yaml").write_text("")
    said = fleet.run("render -f app.yaml --format flux", 2)
    assert "for an app.yaml" in said
    assert "For a mesh.yaml" in said


def test_paused_deployment_gets_note_instead_of_wait(fleet, meshkit):
    fleet.run(DEPLOY)
    result = meshkit(*f"{DEPLOY} --set image.tag=missing,paused=true".split())
    assert result.code == 0, result.err
    assert "deployment/backend is paused, so Kubernetes doesn't update its pods" in result.err
    assert "0 of 1 pods ready" in fleet.run("deploy status", 1)


def test_paused_deployment_does_not_end_wait_for_others(fleet):
    (_, paused) = create_objects("paused", {"paused": True})
    assert "can't pull image nginx:missing" in fleet.deploy("missing", "--context aks", 1, values={"more": [paused]})
    fleet.deploy("1", "--context aks", values={"more": [paused]})
    assert fleet.read_tags() == "1 - -"


@pytest.mark.parametrize("name", ["shop.example", "1.2", "a.v1", "a." + "b" * 51])
def test_all_commands_accept_names_that_helm_accepts(fleet, name):
    for tag in (1, 2):
        values = f"fullnameOverride=backend,image.tag={tag}"
        fleet.run(f"deploy backend --name {name} -n shop --context aks --yes --set {values}")
    for command in ("status", "history"):
        assert {each["name"] for each in json.loads(fleet.run(f"deploy {command} {name} -ojson"))} == {name}
    fleet.run(f"deploy rollback {name} --yes")
    assert fleet.read_tags() == "1 - -"
    fleet.world.clusters["aks"].remove(Ref("Service", "backend", "shop"))
    fleet.run(f"deploy --heal --name {name} --yes")
    assert fleet.read_states() == ["up to date"]
    fleet.run(f"deploy delete {name} --yes")
    assert fleet.read_tags() == "- - -"


@pytest.mark.parametrize("name", ["shop..example", "shop.", "shop.-a", "Shop", "a,b=c", "a" * 54])
def test_status_refuses_names_that_helm_refuses(fleet, name):
    assert "is not the name of a release" in fleet.run(f"deploy status {name}", 2)


def test_status_refuses_dot_in_namespace(fleet):
    assert "is not the name of a namespace" in fleet.run("deploy status -n shop.example", 2)


def test_allocated_node_port_is_no_drift(fleet):
    ports = [{"name": each.lower(), "port": 53, "protocol": each} for each in ("TCP", "UDP")]
    fleet.deploy("1", "--context aks", values={"ports": [ports[0], ports[1] | {"nodePort": 0}]})
    allocated = [each | {"nodePort": 30053} for each in ports]
    fleet.world.clusters["aks"].patch(Ref("Service", "backend", "shop"), {"spec": {"ports": allocated}})
    assert fleet.read_states() == ["up to date"]
