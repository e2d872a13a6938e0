"""Test the examples for a team with rights to one namespace."""

import json
import sys
from dataclasses import replace
from importlib import metadata
from pathlib import Path

import pytest
import yaml

from meshkit.base.events import ignore
from meshkit.lab import images, interpreter
from meshkit.lab.waiting import wait_until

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


def build_image(folder):
    """Return an image with meshkit and its requirements, as pip would install them."""
    site = f"{interpreter.PREFIX}/packages"
    lines = (ROOT / "scripts/requirements.lock").read_text().splitlines()
    names = [line.partition("==")[0] for line in lines if "==" in line and "win32" not in line]
    files = {str(each): each.locate() for name in names for each in metadata.files(name) if each.parts[0] != ".."}
    files |= {str(each.relative_to(ROOT)): each for each in ROOT.glob("meshkit/**/*")}
    program = folder / "meshkit"
    script = Path(sys.executable).with_name("meshkit").read_text().partition("\n")[2]
    program.write_text(f"#!{interpreter.PREFIX}/bin/python3\nimport sys; sys.path.append({site!r})\n{script}")
    program.chmod(0o755)
    files = {f"{site}/{name}": path for name, path in files.items() if path.is_file() and path.suffix != ".pyc"}
    files |= interpreter.files() | {"/usr/bin/meshkit": program}
    return images._build(images.Image("registry.example.com/meshkit:1", files, "0", ()), ignore)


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


def test_cron_job_heals_drift(single):
    archive = build_image(single.folder)
    single.lab.meshkit("lab", "load", str(archive), f"--cluster={single.lab.names[0]}")
    archive.unlink()  # each change of meshkit would add one to the cache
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
