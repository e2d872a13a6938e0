"""Test scripts/test-official and the environment variables that it reads."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest
from hashicorp.given import WITHOUT_IMAGES, Given, WrongError, given

ROOT = Path(__file__).parent.parent
SCRIPT = ROOT / "scripts" / "test-official"
CHART = "MESHKIT_OFFICIAL_CHART"


@pytest.fixture
def archive(tmp_path: Path) -> Path:
    """Return a chart that is next to an image archive."""
    (tmp_path / "consul.tgz").touch()
    images = tmp_path / "images"
    images.mkdir()
    (images / "consul.tar").touch()
    (images / "notes.txt").touch()
    return tmp_path


def test_script_without_chart_is_skipped(tmp_path: Path) -> None:
    """The script explains why it does nothing, and exits with 0."""
    environment = {key: value for key, value in os.environ.items() if not key.startswith("MESHKIT_")}
    done = subprocess.run([SCRIPT], capture_output=True, text=True, check=True, env=environment, cwd=tmp_path)
    assert done.stderr.startswith(f"test-official: skipped: {CHART} is not set")


@pytest.mark.parametrize(("contexts", "setup"), [("kind-a,kind-b", "setup --tools"), ("", "setup")])
def test_script_installs_what_its_clusters_need(tmp_path: Path, contexts: str, setup: str) -> None:
    """The tests call the lab's Helm and kubectl, also in other clusters. Stand-ins record the script's calls."""
    for name in ("scripts/setup", ".venv/bin/pytest"):
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text('#!/bin/sh\necho "${0##*/}" "$@"\n')
        (tmp_path / name).chmod(0o755)
    command = [shutil.copy(SCRIPT, tmp_path / "scripts"), "-k", "trace"]
    environment = os.environ | {CHART: "https://charts.example", "MESHKIT_OFFICIAL_CONTEXTS": contexts}

    done = subprocess.run(command, capture_output=True, text=True, check=True, env=environment)

    assert done.stdout.splitlines() == [setup, "pytest -v integration/hashicorp -k trace"]


def test_script_help_lists_all_variables() -> None:
    # The comment at the start of the script is also its help text.
    told = SCRIPT.read_text()
    for name in ("CHART", "CHART_VERSION", "UPGRADE", "IMAGES", "REGISTRY", "CONTEXTS"):
        assert f"#   MESHKIT_OFFICIAL_{name}" in told
        assert f"MESHKIT_OFFICIAL_{name}" in WITHOUT_IMAGES or name in ("CHART", "CHART_VERSION", "UPGRADE")


def test_settings_are_none_without_chart() -> None:
    assert given({}) is None
    assert given({"MESHKIT_OFFICIAL_IMAGES": "/images"}) is None


@pytest.mark.parametrize(
    ("environment", "helm", "meshkit"),
    [
        pytest.param(
            {CHART: "https://charts.example"},
            "consul --repo https://charts.example",
            "--chart hashicorp --chart-repo https://charts.example",
            id="a repository",
        ),
        pytest.param(
            {CHART: "oci://registry.example/charts", "MESHKIT_OFFICIAL_CHART_VERSION": "1.9.11"},
            "oci://registry.example/charts/consul --version 1.9.11",
            "--chart hashicorp --chart-repo oci://registry.example/charts --chart-version 1.9.11",
            id="a version from an OCI registry",
        ),
        pytest.param(
            {CHART: "https://charts.example", "MESHKIT_OFFICIAL_REGISTRY": "registry.example/mirror"},
            "consul --repo https://charts.example",
            "--chart hashicorp --chart-repo https://charts.example --image-registry registry.example/mirror",
            id="images from another registry",
        ),
    ],
)
def test_chart_is_passed_to_helm_and_meshkit(environment: dict[str, str], helm: str, meshkit: str) -> None:
    found = given(environment)
    assert found
    assert " ".join(found.for_helm) == helm
    assert " ".join(found.for_meshkit) == meshkit


def test_local_chart_and_image_archives_are_found(archive: Path) -> None:
    """The paths are absolute, so that they don't depend on the current folder.

    In a folder, only image archives are used.
    """
    images = f"{archive / 'images'}{os.pathsep}{archive / 'images' / 'consul.tar'}"
    found = given({CHART: str(archive / "consul.tgz"), "MESHKIT_OFFICIAL_IMAGES": images})
    assert found == Given(str(archive / "consul.tgz"), images=(archive / "images" / "consul.tar",) * 2)
    assert found.for_helm == (str(archive / "consul.tgz"),)
    assert found.for_meshkit == ("--chart", str(archive / "consul.tgz"))


@pytest.mark.parametrize(
    ("environment", "message"),
    [
        pytest.param({CHART: "/nowhere/consul.tgz"}, "there is no /nowhere/consul.tgz", id="no such chart"),
        pytest.param({"MESHKIT_OFFICIAL_IMAGES": "/nowhere"}, "there is no archive at /nowhere", id="no such archive"),
        pytest.param({"MESHKIT_OFFICIAL_CONTEXTS": "kind-a"}, "two names are needed", id="one cluster"),
        pytest.param(
            {"MESHKIT_OFFICIAL_CONTEXTS": "a,b", "MESHKIT_OFFICIAL_IMAGES": str(SCRIPT)},
            "is for the lab's nodes",
            id="archives for clusters that are not the lab's",
        ),
    ],
)
def test_invalid_variable_is_named(environment: dict[str, str], message: str) -> None:
    """The script reports the error before it starts a cluster."""
    with pytest.raises(WrongError, match=message) as raised:
        given({CHART: "https://charts.example"} | environment)
    assert str(raised.value).startswith("MESHKIT_OFFICIAL_")
