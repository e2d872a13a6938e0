"""Test installing and removing scheduled probes."""

from __future__ import annotations

import json
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import pytest

from fakes import plans
from fakes.federation import FakeFederation
from meshkit.base.errors import MeshkitError
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.deploy import helm_releases
from meshkit.mesh.consul import config_entries
from meshkit.mesh.federation import runner, temporary_intentions, user_intentions
from meshkit.mesh.federation.probe_targets import mesh_schedules
from meshkit.probes.control import schedule_release
from meshkit.probes.probe_spec import CRON_INTERVALS_S, ProbeSpec, ScheduleSpec

CLOUDS = ProbeSpec("clouds", every_s=10.0)
NIGHTLY = ProbeSpec("nightly", every_s=3600.0)


def intentions(mesh: FakeFederation) -> set[str]:
    found = config_entries.intentions(mesh.context().consul("aks").config_entries(config_entries.INTENTIONS))
    return {f"{i.source}>{i.destination}" for i in found}


def release(mesh: FakeFederation, name: str) -> object:
    return mesh.wan.helms[name].release(schedule_release.SCHEDULE_RELEASE, "consul")


def test_schedule_is_installed_in_all_clusters(mesh: FakeFederation) -> None:
    mesh_schedules.deploy_schedule(mesh.context(), ScheduleSpec((CLOUDS,)))
    found = schedule_release.read_schedules(mesh.context())
    assert {name: schedule.wanted for name, schedule in found.items()} == {"aks": (CLOUDS,), "eks": (CLOUDS,)}
    assert [probe.series.probe for probe in found["aks"].probes] == ["network", "gateway", "rpc", "mesh"]


def test_rare_probes_become_cron_jobs(mesh: FakeFederation) -> None:
    """Probes with long intervals run in a CronJob. The job connects to the mesh through the agent's Service."""
    mesh_schedules.deploy_schedule(mesh.context(), ScheduleSpec((CLOUDS, NIGHTLY)))
    values = mesh.wan.helms["aks"].values(schedule_release.SCHEDULE_RELEASE, "consul")
    assert len(values["probes"]) == len(values["jobs"][0]["probes"]) == 4
    (job,) = values["jobs"]
    assert job["name"] == "nightly"
    (mesh_layer,) = [probe for probe in job["probes"] if probe["series"]["probe"] == "mesh"]
    assert mesh_layer["target"] == {"host": "mesh-probe", "port": 9102}
    assert {entry.name for entry in schedule_release.read_schedules(mesh.context())["aks"].wanted} == {
        "clouds",
        "nightly",
    }


def test_similar_names_dont_mix_probes(mesh: FakeFederation) -> None:
    mesh_schedules.deploy_schedule(
        mesh.context(), ScheduleSpec((ProbeSpec("a", every_s=3600.0), ProbeSpec("a/b", every_s=3600.0)))
    )
    values = mesh.wan.helms["aks"].values(schedule_release.SCHEDULE_RELEASE, "consul")
    found = {job["name"]: [probe["id"] for probe in job["probes"]] for job in values["jobs"]}
    assert {name: len(ids) for name, ids in found.items()} == {"a": 4, "a/b": 4}
    assert not set(found["a"]) & set(found["a/b"])


def test_values_contain_no_secrets(mesh: FakeFederation) -> None:
    mesh_schedules.deploy_schedule(mesh.context(), ScheduleSpec((CLOUDS, NIGHTLY)))
    secrets = mesh.state.secrets()
    assert secrets
    text = json.dumps(mesh.wan.helms["aks"].values(schedule_release.SCHEDULE_RELEASE, "consul"))
    assert not any(token.reveal() in text for token in secrets.tokens.values())


def test_intentions_are_removed_with_the_schedule(mesh: FakeFederation) -> None:
    user_intentions.write(mesh.context(), config_entries.Intention("web", "mesh-probe-eks", "allow"))
    before = intentions(mesh)
    mesh_schedules.deploy_schedule(mesh.context(), ScheduleSpec((CLOUDS,)))
    assert intentions(mesh) == before | {"mesh-probe-aks>mesh-probe-eks", "mesh-probe-eks>mesh-probe-aks"}
    assert mesh_schedules.remove_schedule(plans.for_schedule(mesh.context()))
    assert intentions(mesh) == before
    assert release(mesh, "aks") is None
    assert not mesh_schedules.remove_schedule(plans.for_schedule(mesh.context()))


@pytest.mark.parametrize("action", ["allow", "deny"])
def test_user_intention_is_kept(mesh: FakeFederation, action: Any) -> None:
    mesh_schedules.deploy_schedule(mesh.context(), ScheduleSpec((CLOUDS,)))
    theirs = config_entries.Intention("mesh-probe-aks", "mesh-probe-eks", action)
    user_intentions.write(mesh.context(), theirs)
    mesh_schedules.deploy_schedule(mesh.context(), ScheduleSpec((CLOUDS,)))
    mesh_schedules.remove_schedule(plans.for_schedule(mesh.context()))
    assert theirs in user_intentions.list_intentions(mesh.context())
    assert "mesh-probe-eks>mesh-probe-aks" not in intentions(mesh)


def test_unused_intentions_are_removed(mesh: FakeFederation) -> None:
    before = intentions(mesh)
    mesh_schedules.deploy_schedule(mesh.context(), ScheduleSpec((CLOUDS,)))
    mesh_schedules.deploy_schedule(
        plans.for_schedule(mesh.context()), ScheduleSpec((replace(CLOUDS, sources=("aks",)),))
    )
    assert intentions(mesh) == before | {"mesh-probe-aks>mesh-probe-eks"}
    mesh_schedules.deploy_schedule(mesh.context(), ScheduleSpec((replace(CLOUDS, layers=("network",)),)))
    assert intentions(mesh) == before


def test_old_intentions_are_removed_after_agents_use_the_new_schedule(
    mesh: FakeFederation, monkeypatch: pytest.MonkeyPatch
) -> None:
    mesh_schedules.deploy_schedule(mesh.context(), ScheduleSpec((CLOUDS,)))
    before = intentions(mesh)
    install, during = helm_releases.install, list[set[str]]()

    def watched(*args: Any) -> None:
        during.append(intentions(mesh))
        install(*args)

    monkeypatch.setattr(helm_releases, "install", watched)
    mesh_schedules.deploy_schedule(mesh.context(), ScheduleSpec((replace(CLOUDS, layers=("network",)),)))
    assert before in during
    assert intentions(mesh) < before


def test_schedule_takes_over_intentions_of_a_run(mesh: FakeFederation) -> None:
    context = mesh.context()
    before = intentions(mesh)
    with temporary_intentions.allow_temporarily(
        context, context.federation.pairs, temporary_intentions.create_run_owner(context, 60.0)
    ):
        mesh_schedules.deploy_schedule(mesh.context(), ScheduleSpec((CLOUDS,)))
    assert intentions(mesh) == before | {"mesh-probe-aks>mesh-probe-eks", "mesh-probe-eks>mesh-probe-aks"}
    mesh_schedules.remove_schedule(plans.for_schedule(mesh.context()))
    assert intentions(mesh) == before


def test_federate_keeps_schedule(mesh: FakeFederation) -> None:
    mesh_schedules.deploy_schedule(mesh.context(), ScheduleSpec((CLOUDS,)))
    runner.run(mesh.context())
    assert schedule_release.read_schedules(mesh.context()).keys() == {"aks", "eks"}
    assert "mesh-probe-aks>mesh-probe-eks" in intentions(mesh)


def test_new_schedule_replaces_old_one(mesh: FakeFederation) -> None:
    mesh_schedules.deploy_schedule(mesh.context(), ScheduleSpec((CLOUDS,)))
    one_way = ProbeSpec("clouds", sources=("aks",), layers=("network",))
    mesh_schedules.deploy_schedule(plans.for_schedule(mesh.context()), ScheduleSpec((one_way,)))
    assert list(schedule_release.read_schedules(mesh.context())) == ["aks"]
    assert release(mesh, "eks") is None


@pytest.mark.parametrize("away", ["aks", "eks"])
def test_unreachable_cluster_doesnt_block_others(mesh: FakeFederation, away: str) -> None:
    (other,) = {"aks", "eks"} - {away}
    mesh.clusters[away].faults.unreachable = True
    with pytest.raises(MeshkitError, match=away):
        mesh_schedules.deploy_schedule(mesh.context(), ScheduleSpec((CLOUDS,)))
    assert release(mesh, other) is not None
    mesh.clusters[away].faults.unreachable = False
    mesh_schedules.deploy_schedule(mesh.context(), ScheduleSpec((CLOUDS,)))
    mesh.clusters[away].faults.unreachable = True
    with pytest.raises(MeshkitError, match=away):
        mesh_schedules.remove_schedule(plans.for_schedule(mesh.context()))
    assert release(mesh, other) is None
    mesh.clusters[away].faults.unreachable = False
    assert mesh_schedules.remove_schedule(plans.for_schedule(mesh.context()))
    assert not any(">mesh-probe-" in text for text in intentions(mesh))


def test_invalid_schedule_is_reported(mesh: FakeFederation) -> None:
    mesh_schedules.deploy_schedule(mesh.context(), ScheduleSpec((CLOUDS,)))
    mesh.clusters["eks"].patch(
        Ref("ConfigMap", schedule_release.SCHEDULE_RELEASE, "consul"), {"data": {"wanted.json": "{"}}
    )
    with pytest.raises(MeshkitError, match="eks: can't parse the schedule in the cluster"):
        schedule_release.read_schedules(mesh.context())


def _values(field: str, least: int, most: int) -> Iterator[int]:
    """Yield the values of a crontab field such as ``*``, ``3`` or ``3-59/5``."""
    if field == "*":
        yield from range(least, most + 1)
        return
    bounds, _, step = field.partition("/")
    first, dash, last = bounds.partition("-")
    yield from range(int(first), (int(last) if dash else int(first)) + 1, int(step or 1))


@pytest.mark.parametrize("every_s", CRON_INTERVALS_S)
def test_cron_expression_has_even_intervals(every_s: float) -> None:
    for name in ("a", "clouds", "nightly", "x-1"):
        minute, hour, *rest = schedule_release.create_cron_expression(every_s, name).split()
        assert rest == ["*", "*", "*"]
        times = sorted(60 * h + m for h in _values(hour, 0, 23) for m in _values(minute, 0, 59))
        gaps = {(b - a) % 1440 * 60.0 or 86400.0 for a, b in zip(times, [*times[1:], times[0]], strict=True)}
        assert gaps == {every_s}
