"""Recognize a missing Kubernetes permission, and report it as one error."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from meshkit.base.errors import CombinedError, ForbiddenError, MeshkitError, UnreachableError

THROUGH_OBSERVER = "your role reads the mesh through the observer"
"""The start of the error for a missing permission that a broken observer can't replace."""

DENIAL = re.compile(rf"cannot \w+ resource|attempting to grant RBAC permissions|{THROUGH_OBSERVER}")
"""The messages of Kubernetes's authorization. Quotas, admission policies and Consul also cause a ForbiddenError."""

HINT = "ask a cluster administrator for this permission, or for the on-call role in meshkit's docs/guides/on-call.md"
OBSERVER_HINT = "ask a cluster administrator to repair or update the observer: meshkit federate --observer"


def is_denial(reason: MeshkitError | str | None) -> bool:
    """Return whether a missing permission has caused an error. Results keep only the text of their errors."""
    if isinstance(reason, CombinedError):
        return all(map(is_denial, reason.errors))
    return bool(reason and DENIAL.search(str(reason)))


def choose_hint(reason: MeshkitError | str) -> str:
    """Return the hint for a missing permission."""
    return OBSERVER_HINT if THROUGH_OBSERVER in str(reason) else HINT


def raise_first(errors: Iterable[MeshkitError]) -> None:
    """Raise the first error that a missing permission has caused, if there is one."""
    for error in filter(is_denial, errors):
        raise error


def require_none(reasons: Iterable[tuple[str, str]], exit_code: int = UnreachableError.exit_code) -> None:
    """Raise ForbiddenError if a permission is missing. ``reasons`` are the parts that a result lacks, and why."""
    for part, reason in reasons:
        if is_denial(reason):
            error = ForbiddenError(f"can't read {part}: {reason}", hint=choose_hint(reason))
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
