"""Hold the response of an HTTP probe, in any version of HTTP."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from meshkit.base.protocols.http1 import Headers
from meshkit.probes.reasons import ProbeFailed


class HttpResponse(NamedTuple):
    """A response with lowercase header names and the start of its body."""

    status: int
    headers: Headers
    body: bytes
    trailers: Headers
    fields: Sequence[tuple[str, str]] = ()

    def list_values(self, name: str) -> list[str]:
        """Return the value of each header with this name."""
        return [value for spelling, value in self.fields if spelling.lower() == name.lower()]


class Body:
    """Counts the bytes of a body up to a limit, and keeps the start of the body."""

    __slots__ = ("_keep", "_limit", "kept", "length")

    def __init__(self, limit: int, keep: int) -> None:
        self._limit = limit
        self._keep = keep
        self.kept = bytearray()
        self.length = 0

    def expect(self, length: int) -> None:
        """Raise ProbeFailed if ``length`` more bytes exceed the limit."""
        if self.length + length > self._limit:
            raise ProbeFailed("http_too_large", f"the response has more than {self._limit} bytes")

    def add(self, part: bytes | bytearray) -> None:
        """Add the next part of the body."""
        self.expect(len(part))
        self.length += len(part)
        if len(self.kept) < self._keep:
            self.kept += part[: self._keep - len(self.kept)]
