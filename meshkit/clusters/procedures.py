"""Define and run the steps of a procedure, such as ``federate``. Steps that need no changes are skipped."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Generic, TypeVar

from meshkit.base.errors import CombinedError, ElectionError, MeshkitError
from meshkit.base.events import Event, Finished, Note, Started, TaskFailed
from meshkit.base.model.changes import Change, StepResult
from meshkit.clusters.concurrent_calls import call_all
from meshkit.clusters.session import AnySession
from meshkit.clusters.wrappers import shared_reads

ELECTION_S = 60.0
"""Maximum seconds for which a step starts again after it has first met an election. One election takes up to 10 s."""

ELECTION_PAUSE_S = 2.0

S = TypeVar("S", bound=AnySession)


@dataclass(frozen=True)
class Step(Generic[S]):
    """A step of a command such as ``federate``.

    ``plan`` returns the necessary changes. ``act`` makes the changes and waits until they are in effect.
    """

    name: str
    result: str
    plan: Callable[[S], tuple[Change, ...]]
    act: Callable[[S], None]
    expected_s: float
    is_independent: bool = False
    """Whether the step handles each cluster separately. Such a step prints a line only for changes."""
    describe_gaps: Callable[[S], str] = lambda _: ""
    """Return what to append to ``result`` if the step has skipped a part of its work."""


class _Planner(Generic[S]):
    """Makes the plans of some steps at the same time, because each needs many round trips.

    These plans apply only until a step changes something. Then each step makes its own plan.
    """

    def __init__(self, session: S, together: Sequence[Step[S]]) -> None:
        self._session = session
        self._waiting = together
        self._events: dict[str, list[Event]] = {step.name: [] for step in together}
        self._plans: dict[str, tuple[Change, ...]] = {}
        self._errors: dict[str, MeshkitError] = {}

    def plan(self, step: Step[S]) -> tuple[Change, ...]:
        """Return a step's changes, and report the events of its plan."""
        if self._waiting:
            self._plan_together()
        if step.name not in self._plans and step.name not in self._errors:
            with shared_reads.shared(self._session.clock):
                return step.plan(self._session)
        for event in self._events[step.name]:
            self._session.observe(event)
        if step.name in self._errors:
            raise self._errors.pop(step.name)
        return self._plans.pop(step.name)

    def forget(self) -> None:
        """Drop the remaining plans, because they are outdated."""
        self._plans.clear()
        self._errors.clear()

    def _plan_together(self) -> None:
        steps = self._waiting
        self._waiting = ()
        sessions = {name: replace(self._session, observe=events.append) for name, events in self._events.items()}
        with shared_reads.shared(self._session.clock):
            self._plans, errors = call_all({step.name: partial(step.plan, sessions[step.name]) for step in steps})
        # Keep only the error of the first step that others depend on. Other failed plans are made again in turn,
        # because they may need what that step prepares, such as a downloaded chart.
        first = next((step.name for step in steps if not step.is_independent), "")
        self._errors = {name: error for name, error in errors.items() if name == first}


def run_steps(session: S, steps: Sequence[Step[S]], *, together: Sequence[Step[S]] = ()) -> tuple[StepResult, ...]:
    """Run the steps in order. A failure does not undo earlier changes.

    ``together`` are the first steps if they probably have nothing to do. Their plans are made at the same time.
    """
    planner = _Planner(session, together)
    try:
        return tuple(_run_step(session, step, planner) for step in steps)
    finally:
        session.installs.stop()


def _run_step(session: S, step: Step[S], planner: _Planner[S]) -> StepResult:
    begin = session.clock.monotonic()
    session.observe(Started(step.name, expected_s=step.expected_s))
    try:
        changes = _apply(session, step, planner)
    except MeshkitError as error:
        session.observe(TaskFailed(step.name, error.message))
        raise
    seconds = session.clock.monotonic() - begin
    text = step.result + step.describe_gaps(session) if changes else "already up to date"
    if changes or not step.is_independent:
        session.observe(Finished(step.name, seconds, changed=bool(changes), text=text))
    return StepResult(step.name, seconds, changes)


def _apply(session: S, step: Step[S], planner: _Planner[S]) -> tuple[Change, ...]:
    """Make the step's changes and return them. Start again after an election, as the next run would."""
    first_changes: tuple[Change, ...] = ()
    deadline = None
    while True:
        try:
            changes = planner.plan(step)
            first_changes = first_changes or changes
            if changes:
                planner.forget()
                step.act(session)
        except MeshkitError as error:
            planner.forget()
            if not _is_election(error):
                raise
            if deadline is None:
                deadline = session.clock.monotonic() + min(ELECTION_S, session.timeout_s)
                session.observe(Note(f"repeating step {step.name} until Consul has elected a leader", error.scope))
            if session.clock.monotonic() >= deadline:
                raise
            session.clock.sleep(ELECTION_PAUSE_S)
        else:
            return first_changes


def _is_election(error: MeshkitError) -> bool:
    if isinstance(error, CombinedError):
        return all(_is_election(part) for part in error.errors)
    return isinstance(error, ElectionError)
