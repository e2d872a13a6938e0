"""Test ``meshkit upgrade``."""

from __future__ import annotations

import json
import shlex
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import yaml

from fakes.federation import FakeFederation, official_chart
from meshkit.deploy.helm_releases import get_charts_directory
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.charts.official import chart_versions
from meshkit.mesh.federation.state_directory import State

Meshkit = Callable[..., Any]


@pytest.fixture
def mesh(meshkit: Meshkit, world: FakeFederation) -> FakeFederation:
    """Return a federation of two clusters with Consul 1.22.7."""
    world.federation = replace(world.federation, default_consul="1.22.7")
    runner.run(world.context())
    assert meshkit("federate", "aks", "eks").code == 0
    return world


@pytest.mark.usefixtures("mesh")
def test_dry_run_shows_plan(meshkit: Meshkit) -> None:
    result = meshkit("upgrade", "--consul-version", "1.22.8", "--dry-run")
    assert result.code == 0, result.err
    assert result.out.splitlines() == [
        "upgrade of federation mesh:",
        "  ~ aks: Consul 1.22.7 to 1.22.8",
        "  ~ eks: Consul 1.22.7 to 1.22.8",
    ]
    assert meshkit("upgrade", "--consul-version", "1.22.7", "--dry-run").out.splitlines()[-1] == "nothing to change"


@pytest.mark.usefixtures("mesh")
def test_upgrade_prints_plan_and_result(meshkit: Meshkit) -> None:
    result = meshkit("upgrade", "--consul-version", "1.22.8", "--yes")
    assert result.code == 0, result.err
    assert result.out == "federation mesh runs Consul 1.22.8\n"
    assert "~ aks: Consul 1.22.7 to 1.22.8" in result.err
    again = meshkit("upgrade", "--consul-version", "1.22.8", "--output", "json")
    found = json.loads(again.out)
    assert (found["done"], [dc["up_to_date"] for dc in found["datacenters"]]) == (True, [True, True])
    assert found["datacenters"][0]["from"]["consul"] == "1.22.8"


def test_upgrade_requires_confirmation(meshkit: Meshkit, mesh: FakeFederation) -> None:
    for helm in mesh.wan.helms.values():
        helm.installs.clear()
    result = meshkit("upgrade", "--consul-version", "1.22.8")
    assert result.code == 2
    assert "meshkit: hint: skip the confirmation with --yes" in result.err
    assert [helm.installs for helm in mesh.wan.helms.values()] == [[], []]


def test_unhealthy_federation_needs_force(meshkit: Meshkit, mesh: FakeFederation) -> None:
    mesh.wan.cut("aks", "eks")
    result = meshkit("upgrade", "--consul-version", "1.22.8", "--yes")
    assert result.code == 1
    assert "meshkit: error: can't start the upgrade: the federation is unhealthy: " in result.err
    mesh.clock.at(mesh.clock.slept_s + 5, lambda: mesh.wan.heal("aks", "eks"))
    forced = meshkit("upgrade", "--consul-version", "1.22.8", "--yes", "--force")
    assert forced.code == 0, forced.err


def test_federate_keeps_version_after_rollback_across_series(meshkit: Meshkit, mesh: FakeFederation) -> None:
    helm = mesh.wan.helms["eks"]
    before = helm.values("consul", "consul")
    with pytest.MonkeyPatch.context() as broken:
        broken.setattr(mesh.clusters["eks"], "answer", lambda *_: (503, ""))
        stopped = meshkit("upgrade", "--consul-version", "2.0.3", "--yes", "--force", "--timeout", "5s")
    assert "helm --kube-context eks -n consul rollback consul 1" in stopped.err
    helm.install("consul", "consul", get_charts_directory() / "consul", before, "Rollback to 1")

    result = meshkit("federate")

    assert result.code == 0, result.err
    assert "eks: keeping Consul 1.22.7. To upgrade to 2.0.3, run: meshkit upgrade --consul-version 2.0.3" in result.err
    images = [mesh.wan.values(name)["global"]["image"] for name in ("aks", "eks")]
    assert [image.rpartition(":")[2] for image in images] == ["2.0.3", "1.22.7"]
    assert "~ eks: Consul 1.22.7 to 2.0.3" in meshkit("upgrade", "--consul-version", "2.0.3", "--dry-run").out


@pytest.fixture
def charts(world: FakeFederation, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, Path]:
    """Add two versions of the official chart to the repository. Both install the same Consul version."""
    monkeypatch.setattr(chart_versions, "refuse_outdated", lambda _: None)  # as in the release that installed them
    made = {version: official_chart(tmp_path, version, "1.22.7") for version in ("1.9.10", "1.9.11")}
    for helm in world.wan.helms.values():
        helm.repository.update(made)
    return made


@pytest.mark.parametrize("packed", [False, True], ids=["from a repository", "by path"])
@pytest.mark.parametrize("way", ["continue", "go back"])
def test_hints_of_stopped_upgrade_work(
    meshkit: Meshkit, world: FakeFederation, charts: dict[str, Path], way: str, *, packed: bool
) -> None:
    old, new = (["--chart", str(path)] if packed else ["--chart-version", version] for version, path in charts.items())
    assert meshkit("federate", "aks", "eks", "--federation", "shop", *old).code == 0
    with pytest.MonkeyPatch.context() as broken:
        broken.setattr(world.clusters["eks"], "answer", lambda *_: (503, ""))
        stopped = meshkit("upgrade", *new, "--yes", "--force", "--timeout", "5s")
    assert "upgrade to Consul 1.22.7 stopped at eks (finished: aks): " in stopped.err
    (hint,) = (line for line in stopped.err.splitlines() if line.startswith("meshkit: hint: "))
    command = hint.partition(f"{way}: ")[2].partition(". You can ")[0]
    result = meshkit(*shlex.split(command)[1:], "--yes")
    assert result.code == 0, result.err
    identity = State("shop").identity()
    assert identity
    assert identity.federation.chart_version == {"continue": "1.9.11", "go back": "1.9.10"}[way]


@pytest.mark.usefixtures("charts")
@pytest.mark.parametrize("upgraded", [False, True], ids=["as it was made", "after an upgrade"])
def test_federate_refuses_to_change_chart_version(meshkit: Meshkit, world: FakeFederation, *, upgraded: bool) -> None:
    assert meshkit("federate", "aks", "eks", "--chart-version", "1.9.10").code == 0
    before, after = ("1.9.11", "1.9.10") if upgraded else ("1.9.10", "1.9.11")
    if upgraded:
        assert meshkit("upgrade", "--chart-version", before, "--yes").code == 0
    for helm in world.wan.helms.values():
        helm.installs.clear()
    for dry_run in ([], ["--dry-run"]):
        result = meshkit("federate", "aks", "eks", "--chart-version", after, *dry_run)
        assert result.code == 2
        assert f"aks, eks: meshkit federate can't upgrade the chart from {before} to {after}" in result.err
    assert [helm.installs for helm in world.wan.helms.values()] == [[], []]
    assert meshkit("federate", "aks", "eks", "--chart-version", before).code == 0
    command = result.err.partition("one datacenter after the other: ")[2]
    assert meshkit(*shlex.split(command)[1:], "--yes").code == 0
    assert meshkit("federate", "aks", "eks", "--chart-version", after).code == 0


@pytest.mark.usefixtures("charts")
@pytest.mark.parametrize("packed", [False, True], ids=["from a repository", "by path"])
def test_unknown_newer_chart_selects_its_consul_version(
    meshkit: Meshkit, world: FakeFederation, tmp_path: Path, *, packed: bool
) -> None:
    newer = official_chart(tmp_path, "1.9.12", "1.22.8")
    for helm in world.wan.helms.values():
        helm.repository["1.9.12"] = newer
    assert meshkit("federate", "aks", "eks", "--chart-version", "1.9.11").code == 0
    named = ["--chart", str(newer)] if packed else ["--chart-version", "1.9.12"]
    planned = meshkit("upgrade", *named, "--dry-run")
    assert "  ~ aks: Consul 1.22.7 to 1.22.8, chart 1.9.11 to 1.9.12" in planned.out.splitlines(), planned.err
    result = meshkit("upgrade", *named, "--yes")
    assert result.out == "federation mesh runs Consul 1.22.8\n", result.err
    assert world.wan.helms["eks"].values("mesh-probe", "consul")["imageConsul"].endswith("/consul:1.22.8")
    assert meshkit("upgrade", *named, "--dry-run").out.splitlines()[-1] == "nothing to change"
    assert meshkit("federate", "aks", "eks", "--dry-run").out.splitlines()[-1] == "nothing to change"


@pytest.mark.usefixtures("charts")
def test_gitops_federation_is_upgraded_by_federate(meshkit: Meshkit) -> None:
    assert meshkit("federate", "aks", "eks", "--federation", "shop", "--chart-version", "1.9.10").code == 0
    identity = State("shop").identity()
    assert identity
    State("shop").save_identity(replace(identity.federation, gitops=True))
    refused = meshkit("upgrade", "--chart-version", "1.9.11")
    assert refused.code == 1
    assert "GitOps installs the releases of this federation" in refused.err
    command = refused.err.partition("hint: run ")[2].partition(". While ")[0]
    assert command == "meshkit federate --gitops aks eks --chart-version 1.9.11 --federation shop"
    result = meshkit(*shlex.split(command)[1:], "--dry-run")
    assert result.code == 0, result.err
    assert "~ update desired state" in result.out


@pytest.fixture
def folder(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Change to a directory with an official chart."""
    (tmp_path / "official").mkdir()
    (tmp_path / "official" / "Chart.yaml").write_text(yaml.safe_dump({"name": "consul", "version": "1.9.11"}))
    monkeypatch.chdir(tmp_path)


@pytest.mark.usefixtures("mesh", "folder")
@pytest.mark.parametrize(
    ("arguments", "code", "says"),
    [
        pytest.param([], 2, "version given", id="no version"),
        pytest.param(["--consul-version", "new"], 2, "invalid Consul version new", id="a word"),
        pytest.param(["--consul-version", "1.21.5"], 1, "can't upgrade to Consul", id="a downgrade"),
        pytest.param(["--consul-version", "1.22.8", "--chart-version", "1.9.11"], 2, "official", id="light, versioned"),
        pytest.param(["--chart", "nowhere"], 2, "--chart: ", id="a chart that is not there"),
        pytest.param(["--chart", "official"], 2, "contains the hashicorp chart", id="a chart of the other kind"),
        pytest.param(["--consul-version", "1.22.8", "--canary", "x"], 2, "--canary: federation mesh has", id="canary"),
        pytest.param(["--consul-version", "1.22.8", "--federation", "x"], 2, "federation x", id="another federation"),
    ],
)
def test_invalid_arguments_are_refused(meshkit: Meshkit, arguments: list[str], code: int, says: str) -> None:
    result = meshkit("upgrade", *arguments, "--yes")
    assert (result.code, result.out) == (code, ""), result.err
    assert says in result.err
    assert "hint: " in result.err


@pytest.mark.usefixtures("world")
def test_missing_federation_is_usage_error(meshkit: Meshkit) -> None:
    assert "found no federation on this machine" in meshkit("upgrade", "--consul-version", "1.22.8").err
