"""Define and run the steps of a procedure, such as ``federate``. Steps that need no changes are skipped."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Generic, TypeVar

from meshkit.base.errors import CombinedError, ElectionError, MeshkitError
from meshkit.base.events import Finished, Note, Started, TaskFailed
from meshkit.base.model.changes import Change, StepResult
from meshkit.clusters.session import AnySession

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


def run_steps(session: S, steps: Sequence[Step[S]]) -> tuple[StepResult, ...]:
    """Run the steps in order. A failure does not undo earlier changes."""
    try:
        return tuple(_run_step(session, step) for step in steps)
    finally:
        session.installs.stop()


def _run_step(session: S, step: Step[S]) -> StepResult:
    begin = session.clock.monotonic()
    session.observe(Started(step.name, expected_s=step.expected_s))
    try:
        changes = _apply(session, step)
    except MeshkitError as error:
        session.observe(TaskFailed(step.name, error.message))
        raise
    seconds = session.clock.monotonic() - begin
    text = step.result + step.describe_gaps(session) if changes else "already up to date"
    if changes or not step.is_independent:
        session.observe(Finished(step.name, seconds, changed=bool(changes), text=text))
    return StepResult(step.name, seconds, changes)


def _apply(session: S, step: Step[S]) -> tuple[Change, ...]:
    """Make the step's changes and return them. Start again after an election, as the next run would."""
    first_changes: tuple[Change, ...] = ()
    deadline = None
    while True:
        try:
            changes = step.plan(session)
            first_changes = first_changes or changes
            if changes:
                step.act(session)
        except MeshkitError as error:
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
