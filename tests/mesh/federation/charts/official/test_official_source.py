"""Test finding and downloading the Consul chart."""

from __future__ import annotations

import shutil
import stat
from dataclasses import replace
from pathlib import Path

import pytest

from fakes.federation import OFFICIAL, FakeFederation, officially
from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.model.federation import Federation
from meshkit.mesh.federation.charts.official import official_source


def use_repository(world: FakeFederation, **changes: str) -> Federation:
    """Return the federation with the official chart from a repository.

    The repository contains the replacement chart.
    """
    for helm in world.wan.helms.values():
        helm.repository = {"2.1.0": OFFICIAL}
    return replace(officially(world.federation), chart_path="", **changes)  # type: ignore[arg-type]


def test_fetch_downloads_chart_once(world: FakeFederation, state_root: Path) -> None:
    federation, helm = use_repository(world), world.wan.helms["aks"]
    path = official_source.fetch(federation, helm)
    assert official_source.fetch(federation, helm) == path == official_source.get_path(federation)
    assert helm.pulls == ["https://helm.releases.hashicorp.com consul 2.1.0"]
    assert path.is_relative_to(state_root)
    assert stat.S_IMODE(path.parent.stat().st_mode) == 0o700
    assert sorted(found.name for found in path.parent.iterdir()) == ["consul-2.1.0.tgz", "consul-2.1.0.tgz.sha256"]


def test_fetch_keeps_charts_of_repositories_apart(world: FakeFederation) -> None:
    federation, helm = use_repository(world), world.wan.helms["aks"]
    mirror = replace(federation, chart_repo="oci://mirror.example/charts")
    assert official_source.fetch(federation, helm) != official_source.fetch(mirror, helm)
    assert helm.pulls[-1] == "oci://mirror.example/charts consul 2.1.0"


def test_fetch_suggests_supported_versions_for_missing_one(world: FakeFederation) -> None:
    with pytest.raises(MeshkitError, match="has no chart consul") as raised:
        official_source.fetch(use_repository(world, chart_version="1.9.99"), world.wan.helms["aks"])
    assert "1.9.0 to 1.9.11" in raised.value.hint


def test_fetch_keeps_hint_for_unreachable_repository(world: FakeFederation) -> None:
    federation, helm = use_repository(world), world.wan.helms["aks"]
    helm.repository = {"2.1.0": UnreachableError("can't reach the chart repository x", hint="--chart PATH")}
    with pytest.raises(UnreachableError, match="can't reach") as raised:
        official_source.fetch(federation, helm)
    assert raised.value.hint == "--chart PATH"


def test_fetch_rejects_another_chart_from_repository(world: FakeFederation, tmp_path: Path) -> None:
    federation, helm = use_repository(world), world.wan.helms["aks"]
    other = shutil.copytree(OFFICIAL, tmp_path / "other")
    (other / "Chart.yaml").write_text("{apiVersion: v2, name: consul, version: 1.9.9}")
    helm.repository = {"2.1.0": other}
    with pytest.raises(
        MeshkitError, match=r"contains the hashicorp chart 1\.9\.9 instead of the hashicorp chart 2\.1\.0"
    ):
        official_source.fetch(federation, helm)


def test_fetch_reports_damaged_archive(world: FakeFederation) -> None:
    federation, helm = use_repository(world), world.wan.helms["aks"]
    path = official_source.fetch(federation, helm)
    path.write_bytes(path.read_bytes()[:40])
    with pytest.raises(MeshkitError, match="is not a Consul chart") as raised:
        official_source.fetch(federation, helm)
    assert raised.value.hint == f"delete the file, so that the next run downloads the chart again: rm {path}"


@pytest.mark.parametrize("gone", [True, False], ids=["deleted", "another version"])
def test_fetch_rejects_changed_path(world: FakeFederation, tmp_path: Path, *, gone: bool) -> None:
    chart = shutil.copytree(OFFICIAL, tmp_path / "chart")
    federation = replace(officially(world.federation), chart_path=str(chart))
    assert official_source.fetch(federation, world.wan.helms["aks"]) == chart
    if gone:
        shutil.rmtree(chart)
    else:
        (chart / "Chart.yaml").write_text("{apiVersion: v2, name: consul, version: 2.0.3}")
    with pytest.raises(MeshkitError) as raised:
        official_source.fetch(federation, world.wan.helms["aks"])
    assert raised.value.hint == "pass the chart's current path: --chart PATH"
    assert world.wan.helms["aks"].pulls == []


def test_fetch_rejects_changed_download(world: FakeFederation, tmp_path: Path) -> None:
    federation, helm = use_repository(world), world.wan.helms["aks"]
    path = official_source.fetch(federation, helm)
    path.unlink()
    other = shutil.copytree(OFFICIAL, tmp_path / "other")
    (other / "values.yaml").write_text("{}")
    helm.repository = {"2.1.0": other}
    with pytest.raises(MeshkitError, match="differs from the chart that meshkit downloaded first") as raised:
        official_source.fetch(federation, helm)
    assert f"rm {path} {path}.sha256" in raised.value.hint
