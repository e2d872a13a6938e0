"""Test what meshkit does with a defective official chart, and with a cluster that needs further values for it."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from base.platforms import features
from fakes import plans
from fakes.federation import FakeFederation, described, official_chart, officially
from meshkit.base.errors import UsageError
from meshkit.base.events import Note
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.datacenter_values import consul_values
from meshkit.mesh.federation.desired import default_settings, settings_merge
from meshkit.mesh.federation.removal import teardown
from meshkit.mesh.federation.upgrade import upgrade_plan
from meshkit.mesh.federation.upgrade.upgrade_plan import resolve_target

DEFECTIVE = replace(officially(described()), chart_version="2.0.2", chart_path="")


def test_defective_chart_is_refused_with_next_version() -> None:
    world = FakeFederation()
    world.federation = officially(world.federation)
    for attempt in (
        lambda: settings_merge.resolve(DEFECTIVE, None, None),
        lambda: settings_merge.resolve(DEFECTIVE, world.federation, None),
        lambda: resolve_target(world.context(), "", "2.0.2", ""),
        lambda: resolve_target(world.context(), "2.0.2", "", ""),
    ):
        with pytest.raises(UsageError, match="can't start without an Enterprise license") as raised:
            attempt()
        assert raised.value.hint.endswith("--chart-version 2.0.3")


def test_federation_with_defective_chart_can_be_upgraded_and_removed(tmp_path: Path) -> None:
    world = FakeFederation()
    world.federation = settings_merge.resolve(DEFECTIVE, DEFECTIVE, None)
    repository = {version: official_chart(tmp_path, version, version) for version in ("2.0.2", "2.0.3")}
    for helm in world.wan.helms.values():
        helm.repository = dict(repository)
    runner.run(default_settings.resolve_defaults(world.context()))
    assert any(isinstance(each, Note) and "upgrade --chart-version 2.0.3" in each.text for each in world.events)
    moves = upgrade_plan.create_plan(world.context(), resolve_target(world.context(), "", "2.0.3", ""))
    assert [(move.before.chart, move.target.chart) for move in moves] == [("2.0.2", "2.0.3")] * 2
    teardown.remove_datacenters(plans.for_removal(world.context()), world.federation.datacenters, lambda _: "")
    assert [helm.release("consul", "consul") for helm in world.wan.helms.values()] == [None, None]


@pytest.mark.parametrize(("theirs", "wanted"), [({}, "500m"), ({"cpu": "1"}, "1")])
def test_official_servers_request_enough_cpu_for_autopilot(theirs: dict[str, str], wanted: str) -> None:
    world = FakeFederation()
    features.add(world.clusters["eks"], "gke-autopilot")
    values = {"server": {"resources": {"requests": theirs}}}
    named = officially(described(platform="gke", load_balancer="gcp", values=values))
    world.federation = named
    stored = default_settings.resolve_defaults(world.context()).federation
    rendered = [consul_values(stored, dc, {"aks": "a", "eks": "b"}) for dc in stored.datacenters]
    assert [each["server"]["resources"]["requests"] for each in rendered] == [theirs, {"cpu": wanted}]
    assert settings_merge.resolve(named, stored, None) == stored
