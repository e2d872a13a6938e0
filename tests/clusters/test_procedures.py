"""Test that plans which are made together give the same run as plans in turn."""

import pytest

from fakes.federation import FakeFederation
from meshkit.base.errors import MeshkitError
from meshkit.base.events import Note
from meshkit.base.model.changes import Change
from meshkit.clusters.procedures import Step, run_steps

CHANGE = (Change("create", "something"),)


def create_step(name, plan, act=lambda _: None):
    return Step(name, "done", plan, act, expected_s=1)


def run(world, *steps):
    return [result.changes for result in run_steps(world.context(), steps, together=steps)]


def fail(_):
    raise MeshkitError("refused")


def test_notes_appear_in_their_steps():
    world = FakeFederation()
    steps = [create_step(name, lambda session, name=name: session.observe(Note(name)) or ()) for name in "ab"]
    run(world, *steps)
    together = list(world.events)
    world.events.clear()
    run_steps(world.context(), steps)
    assert together == world.events


def test_change_outdates_later_plans():
    done = []
    first = create_step("first", lambda _: CHANGE, done.append)
    assert run(FakeFederation(), first, create_step("second", lambda _: CHANGE if done else ())) == [CHANGE, CHANGE]


def test_failure_of_first_step_prevents_all_changes():
    planned = []
    acted = []
    first = create_step("first", lambda session: planned.append(1) or fail(session))
    with pytest.raises(MeshkitError, match="refused"):
        run(FakeFederation(), first, create_step("second", lambda _: CHANGE, acted.append))
    assert (planned, acted) == ([1], [])


def test_later_plan_is_repeated_after_failure():
    plans = [lambda _: (), fail]

    def plan(session):
        return plans.pop()(session)

    second = create_step("second", plan)
    assert run(FakeFederation(), create_step("first", lambda _: ()), second) == [(), ()]
