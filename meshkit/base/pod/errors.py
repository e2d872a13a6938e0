"""Define the errors of programs in pods."""

from __future__ import annotations


class ProgramError(Exception):
    """A failure whose text contains no secret, so that the program may log it."""


class QueryError(ProgramError):
    """A request for a page has an invalid query parameter."""


class RequestError(ProgramError):
    """A request got no complete response. The cause is the error of the socket or of ``http.client``."""


class StatusError(ProgramError):
    """A server responded with an HTTP status that is not a success."""

    def __init__(self, text: str, status: int) -> None:
        super().__init__(text)
        self.status = status
