"""Test ``meshkit federate`` in federations whose charts another version of meshkit installed."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import pytest

from fakes.federation import OFFICIAL
from meshkit import __version__
from meshkit.deploy.helm_releases import get_charts_directory
from meshkit.mesh.federation.charts import light_chart
from meshkit.mesh.federation.install import mesh_releases

OTHER_VERSIONS = pytest.mark.parametrize("other", ["0.4.0", "99.0.0"], ids=["earlier", "later"])


def copy_charts(folder: Path, version: str) -> Path:
    shutil.copytree(get_charts_directory(), folder, dirs_exist_ok=True)
    for path in folder.glob("*/Chart.yaml"):
        path.write_text(re.sub(r"(?m)^version: .*", f"version: {version}", path.read_text()))
    return folder


def get_versions(world, release: str) -> set[str]:
    return {helm.chart(release, "consul").version for helm in world.wan.helms.values()}


def federate(meshkit, world, *arguments: str) -> list[list[str]]:
    """Federate, and return the releases that Helm installed in each cluster."""
    for helm in world.wan.helms.values():
        helm.installs.clear()
    result = meshkit("federate", "aks", "eks", *arguments)
    assert result.code == 0, result.err
    assert "meshkit upgrade" not in result.err
    return [helm.installs.copy() for helm in world.wan.helms.values()]


@OTHER_VERSIONS
def test_included_charts_are_replaced_once(meshkit, world, monkeypatch, tmp_path, other):
    folder = copy_charts(tmp_path / "charts", other)
    with monkeypatch.context() as patch:
        patch.setattr(mesh_releases, "get_charts_directory", lambda: folder)
        patch.setattr(light_chart, "get_charts_directory", lambda: folder)
        federate(meshkit, world, "--chart", "light")
    assert get_versions(world, "consul") == {other}
    assert meshkit("status").code == 0
    assert meshkit("upgrade", "--consul-version", "2.1.1", "--dry-run").out.endswith("nothing to change\n")

    assert federate(meshkit, world) == [["consul", "mesh-probe"]] * 2

    assert get_versions(world, "consul") == get_versions(world, "mesh-probe") == {__version__}
    assert federate(meshkit, world) == [[], []]


@pytest.mark.parametrize("is_named_again", [False, True])
def test_light_chart_at_path_can_change_its_version(meshkit, world, tmp_path, is_named_again):
    """The state has the version of a chart at a path, such as charts/consul in a checkout that the user updates."""
    option = ("--chart", str(copy_charts(tmp_path / "charts", "0.1.0") / "consul"))
    federate(meshkit, world, *option)
    copy_charts(tmp_path / "charts", __version__)

    assert federate(meshkit, world, *(option if is_named_again else ())) == [["consul"]] * 2

    assert get_versions(world, "consul") == {__version__}
    assert federate(meshkit, world) == [[], []]


@OTHER_VERSIONS
def test_official_chart_is_left_alone(meshkit, world, monkeypatch, tmp_path, other):
    folder = copy_charts(tmp_path / "charts", other)
    with monkeypatch.context() as patch:
        patch.setattr(mesh_releases, "get_charts_directory", lambda: folder)
        patch.setattr(light_chart, "get_charts_directory", lambda: folder)
        federate(meshkit, world, "--chart", str(OFFICIAL))

    assert federate(meshkit, world) == [["mesh-probe"]] * 2
