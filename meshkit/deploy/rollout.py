"""Change one group of clusters after the other, so that a bad change doesn't reach all clusters."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from meshkit.base.errors import MeshkitError
from meshkit.base.events import Progress
from meshkit.clusters.session import C, Session


def get_groups(session: Session[C], clusters: Iterable[C] | None = None) -> list[Sequence[C]]:
    """Return these clusters (default: all) in groups: the canary, the leader, and then ``session.parallel`` at once."""
    chosen = session.clusters if clusters is None else clusters
    ordered = sorted(chosen, key=lambda each: (each.name != session.canary, each.name != session.leader))
    first = [each for each in ordered if each.name in (session.canary, session.leader)]
    others = ordered[len(first) :]
    batches = [others[start : start + session.parallel] for start in range(0, len(others), session.parallel)]
    return [*([each] for each in first), *batches]


def roll_out(  # noqa: PLR0913 - the phases of a rollout
    session: Session[C],
    apply: Callable[[C], object],
    clusters: Iterable[C] | None = None,
    *,
    groups: Sequence[Sequence[C]] | None = None,
    prepare: Callable[[Sequence[C]], None] = lambda _: None,
    verify: Callable[[Sequence[C]], None] = lambda _: None,
    keep_going: bool = False,
) -> None:
    """For each group, call ``prepare``, then ``apply`` for all its clusters at the same time, then ``verify``.

    An error stops the rollout. With ``keep_going``, errors of ``apply`` are raised only after the last group.
    """
    groups = get_groups(session, clusters) if groups is None else groups
    errors = dict[str, MeshkitError]()
    for group in groups:
        prepare(group)
        _, failed = session.try_each(apply, group)
        if not keep_going:
            session.raise_errors(failed, len(group))
        errors |= failed
        for cluster in group:
            session.observe(Progress("", "", cluster.name))
        if not failed:
            verify(group)
    session.raise_errors(errors, sum(map(len, groups)))
