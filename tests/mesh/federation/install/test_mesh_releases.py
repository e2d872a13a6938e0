"""Test comparing Helm releases with the desired state."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import pytest

from fakes.federation import FakeFederation
from meshkit.base.kubernetes import create_release_labels
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.deploy import helm_releases
from meshkit.deploy.helm_releases import ReleaseSpec
from meshkit.mesh.federation.charts.light_chart import LIGHT
from meshkit.mesh.federation.install import mesh_releases

ADDRESSES = {"aks": "203.0.113.1", "eks": "203.0.113.2"}


@pytest.fixture
def chart(tmp_path: Path) -> Path:
    """Create a chart with two files."""
    folder = tmp_path / "chart"
    (folder / "templates").mkdir(parents=True)
    (folder / "Chart.yaml").write_text("name: consul\n")
    (folder / "templates" / "a.yaml").write_text("kind: ConfigMap\n")
    return folder


def rename(chart: Path) -> None:
    (chart / "templates" / "a.yaml").rename(chart / "templates" / "b.yaml")


def move(chart: Path) -> None:
    (chart / "templates" / "a.yaml").rename(chart / "a.yaml")


@pytest.mark.parametrize(
    ("change", "differs"),
    [
        pytest.param(lambda _: None, False, id="no change"),
        pytest.param(lambda c: (c / "Chart.yaml").touch(), False, id="modification time"),
        pytest.param(lambda c: (c / "Chart.yaml").write_text("name: x\n"), True, id="content"),
        pytest.param(lambda c: (c / "values.yaml").write_text(""), True, id="new file"),
        pytest.param(lambda c: (c / "templates" / "a.yaml").unlink(), True, id="deleted file"),
        pytest.param(rename, True, id="renamed file"),
        pytest.param(move, True, id="moved file"),
        pytest.param(lambda c: (c / "empty").mkdir(), False, id="empty directory"),
    ],
)
def test_mark_changes_with_chart_files(chart: Path, change: Callable[[Path], object], *, differs: bool) -> None:
    before = ReleaseSpec("consul", chart, {}).mark
    change(chart)
    assert (ReleaseSpec("consul", chart, {}).mark != before) is differs


def test_mark_changes_with_archive(tmp_path: Path) -> None:
    archive = tmp_path / "consul.tgz"
    archive.write_bytes(b"one")
    before = ReleaseSpec("consul", archive, {}).mark
    archive.write_bytes(b"two")
    assert ReleaseSpec("consul", archive, {}).mark != before


def test_mark_does_not_depend_on_path(chart: Path, tmp_path: Path) -> None:
    shutil.copytree(chart, tmp_path / "copy")
    assert ReleaseSpec("consul", tmp_path / "copy", {}).mark == ReleaseSpec("consul", chart, {}).mark


def test_mark_changes_with_values_and_hides_them(chart: Path) -> None:
    wanted = ReleaseSpec("consul", chart, {"a": {"x": 1, "y": 2}, "b": "seCret"})
    assert wanted.mark == ReleaseSpec("consul", chart, {"b": "seCret", "a": {"y": 2, "x": 1}}).mark
    assert wanted.mark != ReleaseSpec("consul", chart, {"a": {"x": 1, "y": 3}, "b": "seCret"}).mark
    assert "seCret" not in wanted.mark


def test_charts_of_meshkit_exist() -> None:
    assert (helm_releases.get_charts_directory() / "consul" / "Chart.yaml").exists()
    assert (mesh_releases.get_probe_chart() / "Chart.yaml").exists()


def test_chart_path_replaces_only_consul_chart(world: FakeFederation) -> None:
    assert LIGHT.source.get_path(replace(world.federation, chart_path="/srv/consul")) == Path("/srv/consul")
    assert LIGHT.source.get_path(world.federation) == helm_releases.get_charts_directory() / "consul"


@pytest.mark.parametrize(
    ("status", "why"),
    [
        pytest.param("failed", "the release has the status failed", id="failed release"),
        pytest.param("pending-install", "the release has the status pending-install", id="interrupted install"),
        pytest.param("pending-upgrade", "the release has the status pending-upgrade", id="interrupted upgrade"),
        pytest.param("deployed", "the release's chart or values have changed", id="other values"),
    ],
)
def test_find_change_reports_reason(mesh: FakeFederation, status: str, why: str) -> None:
    mesh.wan.helms["eks"].leave("consul", "consul", status)
    eks = mesh.federation.secondaries[0]
    context = mesh.context()
    change = mesh_releases.find_change(context, eks, mesh_releases.create_consul_spec(context, eks, ADDRESSES))
    assert change
    assert (change.action, change.what, change.datacenter, change.why) == ("update", "Helm release consul", "eks", why)


def test_find_change_returns_none_after_install(mesh: FakeFederation) -> None:
    context = mesh.context()
    for dc in mesh.federation.datacenters:
        for wanted in (
            mesh_releases.create_consul_spec(context, dc, ADDRESSES),
            mesh_releases.create_probe_spec(context, dc),
        ):
            assert mesh_releases.find_change(context, dc, wanted) is None


def test_addresses_are_none_while_one_is_missing(mesh: FakeFederation) -> None:
    assert mesh_releases.get_gateway_addresses(mesh.context()) == ADDRESSES
    mesh.clusters["eks"].remove(Ref("Service", "meshkit-mesh-gateway", "consul"))
    assert mesh_releases.get_gateway_addresses(mesh.context()) is None


@pytest.mark.parametrize(
    ("labels", "changed"),
    [
        pytest.param({}, False, id="up to date"),
        pytest.param({"meshkit-description": "meshkit.0"}, True, id="other values"),
        pytest.param({"status": "failed"}, True, id="failed"),
        pytest.param({"version": "3"}, False, id="labels of an earlier revision, so helm is asked"),
    ],
)
def test_find_change_reads_labels_of_release(mesh: FakeFederation, labels: dict[str, str], *, changed: bool) -> None:
    context, dc = mesh.context(), mesh.federation.primary
    wanted = mesh_releases.create_probe_spec(context, dc)
    own = create_release_labels(2, wanted.mark)
    for version, more in (("1", {"status": "superseded"}), ("2", labels)):
        found = {"owner": "helm", "name": wanted.name, "status": "deployed", "version": version, **own, **more}
        metadata = {"name": f"sh.helm.release.v1.{wanted.name}.v{version}", "namespace": dc.namespace, "labels": found}
        mesh.clusters[dc.name].put({"kind": "Secret", "metadata": metadata})
    assert bool(mesh_releases.find_change(context, dc, wanted)) is changed
