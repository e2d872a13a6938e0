"""Check the GitHub workflows with actionlint, and run those of their steps that need no runner."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import conda_programs
import pytest
import yaml
from hashicorp.given import given

import suites
from meshkit import __version__
from meshkit.base.errors import MeshkitError
from meshkit.mesh.consul import versions
from meshkit.mesh.federation.charts.official import chart_versions

ROOT = Path(__file__).parents[1]
FOLDER = ROOT / ".github/workflows"
WORKFLOWS = sorted(FOLDER.glob("*.yaml"))
EXAMPLE = ROOT / "docs/operations/examples/github-actions.yaml"


@pytest.fixture(scope="module")
def linters() -> Path:
    """Return the folder with actionlint and ShellCheck. Only outside CI may they be missing."""
    packages = Path(__file__).with_name("workflow_linters.txt")
    folder = conda_programs.get_folder("linters", packages)
    try:
        conda_programs.install("actionlint", packages, folder / "complete")
    except MeshkitError as error:
        (pytest.fail if os.environ.get("CI") else pytest.skip)(error.message)
    return folder / "bin"


def lint(linters: Path, *files: Path) -> subprocess.CompletedProcess[str]:
    command = [linters / "actionlint", "-shellcheck", linters / "shellcheck", *files]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def find_step(workflow: str, job: str, command: str) -> dict:
    """Return the only step of a job that runs a command."""
    steps = yaml.safe_load((FOLDER / workflow).read_text())["jobs"][job]["steps"]
    (found,) = (step for step in steps if command in step.get("run", ""))
    return found


def run_step(step: dict, **variables: str) -> subprocess.CompletedProcess[str]:
    """Run a step as a runner does, with this environment's programs."""
    programs = Path(sys.executable).parent
    environment = os.environ | step.get("env", {}) | variables | {"PATH": f"{programs}:{os.environ['PATH']}"}
    script = step["run"].replace(".venv/bin/", "")
    command = ["bash", "-e", "-c", script]
    return subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)


def test_actionlint_accepts_workflows(linters):
    done = lint(linters, *WORKFLOWS, EXAMPLE)

    assert done.returncode == 0, done.stdout + done.stderr


def test_actionlint_checks_inputs_and_scripts(linters, tmp_path):
    text = (FOLDER / "tests.yaml").read_text()
    wrong = tmp_path / "wrong.yaml"
    wrong.write_text(text.replace("fetch-depth", "depth").replace('"${limits[@]}"', "${limits[@]}"))

    done = lint(linters, wrong)

    assert 'input "depth" is not defined' in done.stdout
    assert "SC2068" in done.stdout


@pytest.mark.parametrize("path", WORKFLOWS, ids=lambda path: path.name)
def test_jobs_can_only_read_and_have_timeouts(path):
    workflow = yaml.safe_load(path.read_text())

    assert workflow["permissions"] == {"contents": "read"}
    for name, job in workflow["jobs"].items():
        assert "timeout-minutes" in job, name
        assert "permissions" not in job, name


def test_weekly_workflow_runs_lab_and_each_area():
    matrix = yaml.safe_load((FOLDER / "areas.yaml").read_text())["jobs"]["area"]["strategy"]["matrix"]

    assert matrix["arguments"] == ["--lab", *(f"--area {name}" for name in suites.AREAS)]


def test_start_on_macos_works_in_simulation():
    step = find_step("tests.yaml", "macos", "meshkit version")

    done = run_step(step, PYTHONPATH=str(ROOT / "tests/macos/startup"))

    assert done.returncode == 0, done.stderr
    assert done.stdout.startswith(f"meshkit {__version__}\n")


def test_container_tests_fail_without_docker(tmp_path):
    step = find_step("tests.yaml", "containers", "pytest")

    done = run_step(step, DOCKER_HOST=f"unix://{tmp_path}/none", PYTEST_ADDOPTS=f"-x --basetemp {tmp_path}/inner")

    assert done.returncode == pytest.ExitCode.TESTS_FAILED, done.stdout
    assert "DockerException: Error while fetching server API version" in done.stdout


def test_official_chart_has_default_version_in_kind_clusters():
    """Without a chart, the script would skip all tests and succeed."""
    settings = given(find_step("official-chart.yaml", "kind", "scripts/test-official")["env"])

    assert settings
    assert settings.chart == versions.CHART_REPOSITORY
    assert settings.contexts == ("kind-aks", "kind-eks")
    assert settings.version == chart_versions.DEFAULT
