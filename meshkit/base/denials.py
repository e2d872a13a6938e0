"""Recognize a missing Kubernetes permission, and report it as one error.

Kubernetes answers with the status 403 also for quotas and admission policies, so only its message identifies a missing
permission. A user who reads through a broken observer lacks a permission too, and gets an ``ObserverError``.

Some results keep only the text of an error. The functions accept that text, but pass the error if you have it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from meshkit.base.errors import CombinedError, ForbiddenError, MeshkitError, UnreachableError

THROUGH_OBSERVER = "your role reads the mesh through the observer"
"""The start of each ``ObserverError``, which identifies it in a result that keeps only its text."""

DENIAL = re.compile(r"cannot \w+ resource|attempting to grant RBAC permissions")
"""The messages of Kubernetes's authorization. Quotas, admission policies and Consul also cause a ForbiddenError."""

HINT = "ask a cluster administrator for this permission, or for the on-call role in meshkit's docs/guides/on-call.md"
OBSERVER_HINT = "ask a cluster administrator to repair or update the observer: meshkit federate --observer"


class ObserverError(ForbiddenError):
    """The observer doesn't work. This is no UnreachableError, because it shows nothing about the mesh's pods."""


def is_denial(reason: MeshkitError | str | None) -> bool:
    """Return whether a missing permission has caused an error."""
    if isinstance(reason, CombinedError):
        return all(map(is_denial, reason.errors))
    return bool(reason and (_is_from_observer(reason) or DENIAL.search(str(reason))))


def choose_hint(reason: MeshkitError | str) -> str:
    """Return the hint for a missing permission."""
    return OBSERVER_HINT if _is_from_observer(reason) else HINT


def _is_from_observer(reason: MeshkitError | str) -> bool:
    if isinstance(reason, str):
        return THROUGH_OBSERVER in reason
    cause = reason.__cause__
    return isinstance(reason, ObserverError) or (isinstance(cause, MeshkitError) and _is_from_observer(cause))


def raise_first(errors: Iterable[MeshkitError]) -> None:
    """Raise the first error that a missing permission has caused, if there is one."""
    for error in filter(is_denial, errors):
        raise error


def require_none(
    reasons: Iterable[tuple[str, MeshkitError | str]], exit_code: int = UnreachableError.exit_code
) -> None:
    """Raise ForbiddenError if a permission is missing. ``reasons`` are the parts that a result lacks, and why."""
    for part, reason in reasons:
        if is_denial(reason):
            kind = ObserverError if _is_from_observer(reason) else ForbiddenError
            text = reason if isinstance(reason, str) else reason.text
            error = kind(f"can't read {part}: {text}", hint=choose_hint(reason))
            error.exit_code = exit_code
            raise error


@contextmanager
def explain() -> Iterator[None]:
    """Reduce the missing permissions of a block that only reads to one error, whose hint names the on-call role."""
    try:
        yield
    except MeshkitError as error:
        if not is_denial(error):
            raise
        first = error.errors[0] if isinstance(error, CombinedError) else error
        first.hint = choose_hint(first)
        raise first from first.__cause__
