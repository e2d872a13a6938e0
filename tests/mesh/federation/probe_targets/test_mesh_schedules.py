"""Test that the removal of a datacenter updates the schedules of the remaining clusters."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from fakes import plans
from fakes.faults import Killed, Killer
from fakes.federation import FakeFederation
from meshkit.base.errors import MeshkitError
from meshkit.base.events import Note
from meshkit.deploy import helm_releases
from meshkit.mesh.consul import config_entries
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.probe_targets import mesh_schedules
from meshkit.mesh.federation.removal import datacenter_removal
from meshkit.probes.control import schedule_release
from meshkit.probes.control.agent_names import SCHEDULE_RELEASE
from meshkit.probes.node_control import node_schedules
from meshkit.probes.outages.outage_records import Episode
from meshkit.probes.outages.outage_settings import Webhook
from meshkit.probes.pod import agent_schedule
from meshkit.probes.pod.outages.outage_ledger import Recorder
from meshkit.probes.probe_spec import ProbeSpec, ScheduleSpec
from meshkit.probes.secret_references import SecretReference
from probes.authority import Authority

CLOUDS = ProbeSpec("clouds")
NIGHTLY = ProbeSpec("nightly", every_s=3600.0)
DATABASE = ProbeSpec("database", kind="tcp", target={"host": "db.example", "port": 5432})


@pytest.fixture
def three(monkeypatch: pytest.MonkeyPatch) -> FakeFederation:
    """Return three federated clusters."""
    monkeypatch.setattr(node_schedules, "wait_for_collector", lambda *_: None)  # the fake chart has no collector
    made = FakeFederation(("aks", "eks", "gke"))
    runner.run(made.context())
    return made


def schedule(context: Context, *entries: ProbeSpec) -> None:
    webhook = Webhook(SecretReference("probe-webhook", "url"), "slack")
    mesh_schedules.deploy_schedule(context, ScheduleSpec(entries, webhook, nearby=()))


def without(world: FakeFederation, name: str, killer: Killer | None = None) -> Context:
    context = world.context(killer=killer)
    first, *others = (dc for dc in context.federation.datacenters if dc.name != name)
    return context.limit_to(replace(first, primary=True), *others)


def leave(world: FakeFederation, name: str) -> None:
    context = world.context()
    plan = datacenter_removal.plan_removal(context, [name])
    plans.for_removal(context, plan.datacenters)
    datacenter_removal.remove_from_federation(context, plan)


def values(world: FakeFederation, name: str) -> Any:
    return world.wan.helms[name].values(SCHEDULE_RELEASE, "consul")


def notes(world: FakeFederation) -> list[str]:
    return [event.text for event in world.events if isinstance(event, Note) and "schedule" in event.text]


@pytest.fixture(params=[agent_schedule.MAX_PLAIN_BYTES, 0], ids=["plain", "compressed"])
def any_size(request, monkeypatch):
    monkeypatch.setattr(agent_schedule, "MAX_PLAIN_BYTES", request.param)


@pytest.mark.usefixtures("any_size")
def test_new_ca_reaches_scheduled_requests(three: FakeFederation) -> None:
    context = three.context()
    schedule(context, CLOUDS, NIGHTLY, DATABASE)
    trusted = Authority().root
    mesh_schedules.update_ca(context, schedule_release.TASK, context.get_cluster("aks"), trusted)
    found = schedule_release.read_schedules(context)["aks"]
    assert [probe.target.roots for probe in found.probes if probe.series.probe == "rpc"] == [trusted] * 4
    assert found.wanted == (CLOUDS, NIGHTLY, DATABASE)


@pytest.mark.usefixtures("any_size")
def test_removal_drops_probes_and_intentions(three: FakeFederation) -> None:
    schedule(three.context(), CLOUDS, NIGHTLY, DATABASE)
    leave(three, "eks")
    context = without(three, "eks")
    found = schedule_release.read_schedules(context)["aks"]
    assert {probe.series.destination for probe in found.probes} == {"gke", "database"}
    assert found.wanted == (CLOUDS, NIGHTLY, DATABASE)
    assert found.outages.webhook
    intentions = config_entries.intentions(context.consul("aks").config_entries(config_entries.INTENTIONS))
    assert {(each.source, each.destination) for each in intentions if each.action == "allow"} == {
        ("mesh-probe-aks", "mesh-probe-gke"),
        ("mesh-probe-gke", "mesh-probe-aks"),
    }
    (note,) = notes(three)
    assert note.startswith("dropped the scheduled probes to eks (entries: clouds, nightly)")


@pytest.mark.parametrize(("removed", "here", "there"), [("aks", "eks", "gke"), ("eks", "aks", "gke")])
def test_mesh_layer_gets_new_ports(three: FakeFederation, removed: str, here: str, there: str) -> None:
    schedule(three.context(), replace(CLOUDS, layers=("mesh",)), replace(NIGHTLY, layers=("mesh",)))
    mesh_schedules.prune_schedules(without(three, removed), [removed])
    for name, port in ((here, 9102), (there, 9101)):
        found = values(three, name)
        assert [probe["target"] for probe in found["probes"]] == [{"host": "127.0.0.1", "port": port}]
        assert [probe["target"] for probe in found["jobs"][0]["probes"]] == [{"host": "mesh-probe", "port": port}]


@pytest.mark.parametrize("by", ["", "node"])
@pytest.mark.parametrize("has_layers", [False, True])
def test_result_equals_new_schedule(three: FakeFederation, by: str, *, has_layers: bool) -> None:
    kept = [DATABASE, *([replace(CLOUDS, by=by)] if has_layers else [])]
    both = ProbeSpec("both", sources=("aks", "eks"), destinations=("eks", "gke"), layers=("network",))
    only = [
        replace(each, name=f"only-{each.name}", destinations=("eks",), by=by if each is not NIGHTLY else "")
        for each in (CLOUDS, NIGHTLY, DATABASE)
    ]
    schedule(three.context(), *kept, both, *only)
    leave(three, "eks")
    context = without(three, "eks")
    pruned = {name: values(three, name) for name in ("aks", "gke")}
    schedule(context, *kept, replace(both, sources=("aks",), destinations=("gke",)))
    for name, found in pruned.items():
        assert found == values(three, name)


def test_entry_with_name_of_removed_datacenter_stays(three: FakeFederation) -> None:
    schedule(three.context(), replace(DATABASE, name="eks"))
    before = values(three, "aks")
    mesh_schedules.prune_schedules(without(three, "eks"), ["eks"])
    assert values(three, "aks") == before
    assert notes(three) == []


def test_schedule_without_probes_keeps_webhook(three: FakeFederation) -> None:
    schedule(three.context(), CLOUDS, NIGHTLY)
    context = three.context()
    context = context.limit_to(context.federation.primary)
    mesh_schedules.prune_schedules(context, ["eks", "gke"])
    found = schedule_release.read_schedules(context)["aks"]
    assert found.wanted == ()
    assert values(three, "aks")["probes"] == values(three, "aks")["jobs"] == []
    assert found.outages.webhook
    assert values(three, "aks")["secrets"] == ["probe-webhook"]


@pytest.mark.parametrize("place", [1, 2, 3])
def test_interrupted_update_can_be_repeated(three: FakeFederation, place: int) -> None:
    schedule(three.context(), CLOUDS, NIGHTLY)
    with pytest.raises(Killed):
        mesh_schedules.prune_schedules(without(three, "eks", Killer(place)), ["eks"])
    context = without(three, "eks")
    mesh_schedules.prune_schedules(context, ["eks"])
    found = schedule_release.read_schedules(context)
    assert {probe.series.destination for each in found.values() for probe in each.probes} == {"aks", "gke"}
    release = three.wan.helms["aks"].release(SCHEDULE_RELEASE, "consul")
    mesh_schedules.prune_schedules(context, ["eks"])
    assert three.wan.helms["aks"].release(SCHEDULE_RELEASE, "consul") == release


def test_failure_does_not_prevent_new_secrets(three: FakeFederation, monkeypatch: pytest.MonkeyPatch) -> None:
    schedule(three.context(), CLOUDS)
    install, old = helm_releases.install, three.state.secrets()

    def fail(*args: Any) -> None:
        if args[2].name == "aks" and args[3].name == SCHEDULE_RELEASE:
            raise MeshkitError("no space left")
        install(*args)

    monkeypatch.setattr(helm_releases, "install", fail)
    leave(three, "eks")
    new = three.state.secrets()
    assert old
    assert new
    assert old.gossip != new.gossip
    assert {probe["series"]["destination"] for probe in values(three, "gke")["probes"]} == {"aks"}
    assert f"can't drop the scheduled probes to eks: no space left. {mesh_schedules.PRUNING_HINT}" in notes(three)


def test_agent_closes_outage_to_removed_datacenter(three: FakeFederation) -> None:
    schedule(three.context(), CLOUDS)
    context = without(three, "eks")
    series = schedule_release.read_schedules(context)["aks"].probes[0].series
    assert series.destination == "eks"
    episode = Episode(series, "down", began=1.0, last=2.0, noticed=2.0, precision_s=1.0)
    mesh_schedules.prune_schedules(context, ["eks"])
    probes = schedule_release.read_schedules(context)["aks"].probes
    Recorder([episode], {}, lambda: 3.0).set_schedule({probe.series: [probe] for probe in probes}, ())
    assert episode.is_closed
