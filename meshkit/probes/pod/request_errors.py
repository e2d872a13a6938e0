"""Report the failures of the agent's HTTP requests as meshkit's errors."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus

from meshkit.base.errors import ConflictError, ForbiddenError, MeshkitError, NotFoundError, UnreachableError
from meshkit.base.pod.log import ProgramError, StatusError
from meshkit.probes.reasons import format_one_line

ERRORS: dict[int, type[MeshkitError]] = {
    HTTPStatus.UNAUTHORIZED: ForbiddenError,
    HTTPStatus.FORBIDDEN: ForbiddenError,
    HTTPStatus.NOT_FOUND: NotFoundError,
    HTTPStatus.CONFLICT: ConflictError,
}


@contextmanager
def convert_errors() -> Iterator[None]:
    """Raise the error for a response's HTTP status, or else UnreachableError, instead of a ProgramError."""
    try:
        yield
    except ProgramError as error:
        status = error.status if isinstance(error, StatusError) else 0
        raise ERRORS.get(status, UnreachableError)(format_one_line(str(error))) from error
