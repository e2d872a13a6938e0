"""Show the deletions of a command first, ask for confirmation, and then allow them."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from meshkit.base.errors import UnreachableError
from meshkit.base.events import Message, Observer
from meshkit.base.model.changes import Change, Deletion, StepResult, format_deletions
from meshkit.clusters.protected_objects import ProtectedObjects
from meshkit.clusters.session import AnySession, C, Session


def approve(
    session: AnySession,
    deletions: Sequence[Deletion],
    confirm: Callable[[], None] = lambda: None,
    *,
    losses: Sequence[str] = (),
) -> None:
    """Show the deletions that no plan of this run has named yet, call ``confirm``, and allow them.

    ``confirm`` shows the rest of the plan, and raises an error unless the user agrees. For ``losses``, see ``show``.
    """
    show(session.observe, [each for each in deletions if each not in session.approvals], losses=losses)
    confirm()
    session.approvals.add(deletions)


def show(observe: Observer, deletions: Iterable[Deletion], *, losses: Sequence[str] = ()) -> None:
    """Show deletions without allowing them. ``losses`` are lines from ``describe_loss``."""
    listed = format_deletions(deletions)[1:]
    if lines := [*(f"  {line}" for line in losses), *listed]:
        observe(Message("\n".join(["deletes:", *lines])))


def describe_loss(place: str, what: str, why: str = "") -> str:
    """Return the line of a plan for data that is no Kubernetes object, and that nothing can bring back."""
    remark = f"{why}; " if why else ""
    return f"{place}: {what} ({remark}can't be undone)"


def create_steps(deletions: Iterable[Deletion]) -> tuple[StepResult, ...]:
    """Return the first step of a dry run's result, or nothing without deletions."""
    changes = tuple(
        Change("delete", each.title, each.cluster, "can't be undone" if each.is_final else "can be undone")
        for each in deletions
    )
    return (StepResult("deletions", 0.0, changes),) if changes else ()


def collect(
    session: Session[C], find: Callable[[C], Iterable[Deletion]], clusters: Iterable[C] | None = None
) -> list[Deletion]:
    """Return the deletions of these clusters (default: all). Skip unreachable ones, whose data then stays."""
    found, errors = session.try_each(lambda cluster: list(find(cluster)), clusters)
    others = {name: error for name, error in errors.items() if not isinstance(error, UnreachableError)}
    session.raise_errors(others, len(found) + len(errors))
    return list(dict.fromkeys(each for listed in found.values() for each in listed))


def find_for_uninstall(session: AnySession, cluster: str, release: str, namespace: str) -> list[Deletion]:
    """Return what the uninstall of an existing release of meshkit takes."""
    return ProtectedObjects(cluster, session.kube[cluster]).find_for_uninstall(release, namespace)
