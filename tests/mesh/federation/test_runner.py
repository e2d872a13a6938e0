"""Test how a run executes its steps."""

from __future__ import annotations

import pytest

from fakes.faults import Killer
from fakes.federation import FakeFederation
from meshkit.base.errors import CombinedError, ElectionError, MeshkitError, UnreachableError
from meshkit.base.events import Finished, Note, Started, TaskFailed
from meshkit.base.model.changes import Change
from meshkit.clusters.procedures import ELECTION_S, Step
from meshkit.mesh.federation import runner
from meshkit.mesh.federation.context import Context
from meshkit.mesh.federation.runner import STEPS

CHANGE = Change("create", "something")


class Recorder:
    """Steps that record their calls."""

    def __init__(self) -> None:
        self.done: list[str] = []

    def step(self, name: str, *changes: Change, fails: str = "") -> Step:
        def plan(context: Context) -> tuple[Change, ...]:
            del context
            self.done.append(f"plan {name}")
            if fails == "plan":
                raise MeshkitError(f"{name} can't be seen")
            return changes

        def act(context: Context) -> None:
            context.clock.sleep(2)
            self.done.append(f"act {name}")
            if fails == "act":
                raise MeshkitError(f"{name} went wrong")

        return Step(name, f"does {name}", plan, act, 7)


def test_run_skips_steps_without_changes(world: FakeFederation) -> None:
    recorder = Recorder()
    steps = (recorder.step("one", CHANGE), recorder.step("two"))
    results = runner.run(world.context(), steps)
    assert recorder.done == ["plan one", "act one", "plan two"]
    assert [(r.name, r.seconds, r.changes) for r in results] == [("one", 2, (CHANGE,)), ("two", 0, ())]
    assert world.events == [
        Started("one", expected_s=7),
        Finished("one", 2, changed=True, text="does one"),
        Started("two", expected_s=7),
        Finished("two", 0, changed=False, text="already up to date"),
    ]


@pytest.mark.parametrize(
    ("fails", "done", "line"),
    [
        pytest.param("plan", ["plan one", "act one", "plan two"], "two can't be seen", id="plan"),
        pytest.param("act", ["plan one", "act one", "plan two", "act two"], "two went wrong", id="act"),
    ],
)
def test_run_stops_after_first_failure(world: FakeFederation, fails: str, done: list[str], line: str) -> None:
    recorder = Recorder()
    steps = (recorder.step("one", CHANGE), recorder.step("two", CHANGE, fails=fails), recorder.step("three", CHANGE))
    with pytest.raises(MeshkitError, match=line):
        runner.run(world.context(), steps)
    assert recorder.done == done
    assert world.events[-1] == TaskFailed("two", line)


def test_plan_writes_nothing(world: FakeFederation) -> None:
    killer = Killer(at_write=0)
    before = {name: cluster.everything() for name, cluster in world.clusters.items()}
    found = runner.plan(world.context(killer=killer))
    assert killer.writes == 0
    assert [step.name for step, _ in found] == [step.name for step in STEPS]
    idle = {"webhook", "certificates", "preflight", "dns", "failover"}
    assert all(changes for step, changes in found if step.name not in idle)
    assert {name: cluster.everything() for name, cluster in world.clusters.items()} == before
    assert not world.state.path.exists()


def test_second_run_only_verifies(mesh: FakeFederation) -> None:
    results = runner.run(mesh.context())
    assert [(r.name, bool(r.changes)) for r in results] == [(s.name, s.name == "verify") for s in STEPS]
    finished = {e.task: e.changed for e in mesh.events if isinstance(e, Finished)}
    assert finished == {step.name: step.name == "verify" for step in STEPS if not step.is_independent}


def test_second_run_writes_only_temporary_intentions(mesh: FakeFederation) -> None:
    """The run creates and deletes one config entry for each of two destinations."""
    killer = Killer(at_write=0)
    runner.run(mesh.context(killer=killer))
    assert killer.writes == 4


ELECTION = ElectionError("consul: leadership lost while committing log", scope="aks")


def create_failing_step(errors):
    """Return a step that raises these errors, one in each attempt."""
    remaining = iter(errors)

    def act(_):
        for error in remaining:
            raise error

    return Step("one", "does one", lambda _: (CHANGE,), act, 1)


@pytest.mark.parametrize("error", [ELECTION, CombinedError("2 of 2 datacenters failed", (ELECTION, ELECTION))])
def test_step_starts_again_after_election_and_says_so(world, error):
    results = runner.run(world.context(), [create_failing_step([error] * 3)])

    assert results[0].changes == (CHANGE,)
    notes = [event.text for event in world.events if isinstance(event, Note)]
    assert notes == ["repeating step one until Consul has elected a leader"]


def test_step_fails_if_elections_do_not_end(world):
    with pytest.raises(ElectionError):
        runner.run(world.context(), [create_failing_step([ELECTION] * 1000)])

    assert world.clock.slept_s == ELECTION_S
    assert world.events[-1] == TaskFailed("one", ELECTION.message)


@pytest.mark.parametrize(
    "error", [UnreachableError("no response"), CombinedError("2 failed", (ELECTION, MeshkitError("refused")))]
)
def test_step_does_not_start_again_after_other_errors(world, error):
    with pytest.raises(type(error)):
        runner.run(world.context(), [create_failing_step([error])])
