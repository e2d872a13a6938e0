"""Test upgrading the official chart in one datacenter after the other."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from fakes.federation import FakeFederation, official_chart, officially
from meshkit.base.errors import CombinedError, MeshkitError
from meshkit.base.events import Note
from meshkit.base.model.changes import UpgradeTarget
from meshkit.mesh.federation import drift, runner
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.desired import settings_merge
from meshkit.mesh.federation.upgrade import datacenter_upgrades, upgrade_plan

NEW = UpgradeTarget("2.0.3", "2.0.3")


@pytest.fixture
def mesh(tmp_path: Path) -> FakeFederation:
    """Return a federation with chart 1.9.11. The repository also has 2.0.3."""
    older = official_chart(tmp_path, "1.9.11", "1.22.7")
    newer = official_chart(tmp_path, "2.0.3", "2.0.3")
    made = FakeFederation()
    made.federation = replace(officially(made.federation), chart_path="", chart_version="1.9.11")
    for helm in made.wan.helms.values():
        helm.repository = {"1.9.11": older, "2.0.3": newer}
    runner.run(made.context())
    return made


def context(mesh: FakeFederation) -> Context:
    identity = mesh.state.identity()
    assert identity
    mesh.federation = identity.federation
    return mesh.context()


def charts(mesh: FakeFederation) -> dict[str, str]:
    """Return the chart version of each cluster's release."""
    found = {name: helm.chart("consul", "consul") for name, helm in mesh.wan.helms.items()}
    return {name: chart.version if chart else "" for name, chart in found.items()}


def test_secondary_is_upgraded_after_primary_is_verified(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    seen: list[dict[str, str]] = []
    prove = datacenter_upgrades.verify_step.verify_pairs
    monkeypatch.setattr(
        datacenter_upgrades.verify_step, "verify_pairs", lambda *given: (seen.append(charts(mesh)), prove(*given))
    )
    opened = context(mesh)
    moves = upgrade_plan.create_plan(opened, NEW)
    assert [(m.before.chart, m.target.chart) for m in moves] == [("1.9.11", "2.0.3")] * 2
    datacenter_upgrades.upgrade_all(opened, moves)
    assert seen == [{"aks": "2.0.3", "eks": "1.9.11"}, {"aks": "2.0.3", "eks": "2.0.3"}]
    after = context(mesh).federation
    assert after.chart_version == "2.0.3"
    assert {(dc.chart_version, dc.consul_version) for dc in after.datacenters} == {("", "2.0.3")}
    assert drift.list_differences(mesh.context(), after.primary) == ()
    assert Note("running pods keep their sidecar version until they restart") in mesh.events


def test_federate_keeps_versions_of_unfinished_upgrade(mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    opened = context(mesh)
    moves = upgrade_plan.create_plan(opened, NEW)
    with monkeypatch.context() as broken:
        broken.setattr(mesh.clusters["eks"], "answer", lambda *_: (503, ""))
        with pytest.raises(MeshkitError, match="stopped at aks: eks to aks: "):
            datacenter_upgrades.upgrade_all(opened, moves)
    known = context(mesh).federation
    mesh.federation = settings_merge.resolve(replace(known, chart="", chart_version=""), known, {})
    runner.run(mesh.context())
    assert charts(mesh) == {"aks": "2.0.3", "eks": "1.9.11"}
    again = context(mesh)
    datacenter_upgrades.upgrade_all(again, upgrade_plan.create_plan(again, NEW))
    assert charts(mesh) == {"aks": "2.0.3", "eks": "2.0.3"}


def test_unavailable_chart_changes_nothing(mesh: FakeFederation) -> None:
    for helm in mesh.wan.helms.values():
        del helm.repository["2.0.3"]
    with pytest.raises(CombinedError, match="no changes were made") as raised:
        upgrade_plan.create_plan(context(mesh), NEW)
    assert "has no chart consul 2.0.3" in raised.value.errors[0].message
    assert charts(mesh) == {"aks": "1.9.11", "eks": "1.9.11"}


def test_invalid_values_change_nothing(mesh: FakeFederation) -> None:
    mesh.wan.helms["eks"].refuses = "connectInject.enabled must be true"
    with pytest.raises(CombinedError, match="no changes were made") as raised:
        upgrade_plan.create_plan(context(mesh), NEW)
    assert "eks: the chart rejects its values: connectInject.enabled must be true" in raised.value.errors[0].message
