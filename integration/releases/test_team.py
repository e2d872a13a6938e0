"""Test the examples for a team with rights to one namespace."""

import json
import os
import shutil
from dataclasses import replace
from pathlib import Path

import pytest
import yaml
from containers import dockerfile
from containers.podman import start_podman

from meshkit import __version__
from meshkit.base.errors import MeshkitError
from meshkit.lab.lab_processes import wait_until

ROOT = Path(__file__).parents[2]
EXAMPLES = ROOT / "docs/operations/examples"


@pytest.fixture
def team(single):
    """Return the shop for a user with only the example's Role."""
    single.kubectl("apply", "-f", str(EXAMPLES / "deployer.yaml"))
    single.kubectl("create", "serviceaccount", "team")
    single.kubectl("create", "rolebinding", "team", "--role=deployer", f"--serviceaccount={single.namespace}:team")
    config = yaml.safe_load(single.kubectl("config", "view", "--minify", "--flatten"))
    config["users"][0]["user"] = {"token": single.kubectl("create", "token", "team").strip()}
    path = single.folder / "team"
    path.touch(0o600)
    path.write_text(json.dumps(config))
    return replace(single, lab=replace(single.lab, kubeconfig=path, state=single.folder / "state"))


@pytest.fixture
def archive(tmp_path_factory):
    """Build the Dockerfile, and return the image's archive. Only outside CI may the base image's Python be missing."""
    try:
        dockerfile.install_python()
    except MeshkitError as error:
        (pytest.fail if os.environ.get("CI") else pytest.skip)(error.message)
    folder = tmp_path_factory.mktemp("podman")
    with start_podman(folder) as podman:
        dockerfile.build_image(podman, folder)
        run = ("run", "--rm", "--network=host", "--cap-drop=ALL")
        assert __version__ in podman.run(*run, dockerfile.IMAGE, "version")
        assert podman.run(*run, "--entrypoint=helm", dockerfile.IMAGE, "version", "--short").startswith("v3.")
        podman.run("save", "--output", folder / "image.tar", dockerfile.IMAGE)
    yield folder / "image.tar"
    shutil.rmtree(folder)


def test_role_is_enough_for_whole_life_of_release(team):
    team.deploy("v1", checks=[{"contains": "v1"}])
    team.deploy("v2")
    team.run("rollback", "backend", "--yes")
    assert team.read_versions() == ["v1"]
    team.kubectl("set", "env", "deploy/backend", "DEBUG=1")
    assert "deployment/backend: " in team.run("status", code=1)
    team.run("--heal", "--yes")
    assert "DEBUG" not in team.kubectl("get", "deploy/backend", "-ojsonpath={.spec}")
    assert "needs permission to create ingresses" in team.deploy("v3", code=1, values={"ingress": {"enabled": True}})
    team.run("delete", "backend", "--yes")
    assert not team.kubectl("get", "deployments,services,secrets", "-oname")


def test_cron_job_heals_drift(single, archive):
    single.lab.meshkit("lab", "load", str(archive), f"--cluster={single.lab.names[0]}")
    single.deploy("v1")
    single.kubectl("delete", "service/backend")
    single.kubectl("label", "namespace", single.namespace, "pod-security.kubernetes.io/enforce=restricted")
    single.kubectl("apply", "-f", str(EXAMPLES / "deployer.yaml"))
    single.kubectl("apply", "-f-", text=(EXAMPLES / "heal.yaml").read_text().replace("*/10 ", "* "))

    def read_results():
        return single.kubectl("get", "jobs", "-ojsonpath={.items[*].status.conditions[*].reason}")

    wait_until(lambda: bool(read_results()), 300, "the end of the first Job", poll_s=2)
    assert "CompletionsReached" in read_results(), single.kubectl("logs", "-l", "job-name", "--tail=50")
    assert "up to date" in single.run("status")
    assert "cronjob/meshkit-heal" in single.run("history")
