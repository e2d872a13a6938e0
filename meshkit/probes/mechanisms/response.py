"""Hold the response of an HTTP probe, in any version of HTTP."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from meshkit.base.protocols.http1_parser import Headers
from meshkit.probes.reasons import UNCHECKED, ProbeFailed
from meshkit.probes.transport.http_fields import MAX_BYTES


class HttpResponse(NamedTuple):
    """A response with lowercase header names and the start of its body."""

    status: int
    headers: Headers
    body: bytes
    trailers: Headers
    fields: Sequence[tuple[str, str]] = ()
    is_cut: bool = False

    def list_values(self, name: str) -> list[str]:
        """Return the value of each header with this name."""
        return [value for spelling, value in self.fields if spelling.lower() == name.lower()]


class Body:
    """Counts the bytes of a body up to a limit, and keeps the start of the body."""

    __slots__ = ("_keep", "_limit", "kept", "length")

    def __init__(self, limit: int | None, keep: int) -> None:
        self._limit = limit
        self._keep = keep
        self.kept = bytearray()
        self.length = 0

    @property
    def is_cut(self) -> bool:
        """Whether the body is longer than its kept part."""
        return self.length > len(self.kept)

    def expect(self, length: int) -> None:
        """Raise ProbeFailed if ``length`` more bytes exceed the limit."""
        if self._limit is not None and self.length + length > self._limit:
            raise create_size_failure("the response", self._limit, is_own_limit=False)

    def add(self, part: bytes | bytearray) -> None:
        """Add the next part of the body."""
        self.expect(len(part))
        self.length += len(part)
        if len(self.kept) < self._keep:
            self.kept += part[: self._keep - len(self.kept)]


def create_size_failure(what: str, limit: int, *, is_own_limit: bool) -> ProbeFailed:
    """Return the failure for too many bytes. Only a limit that the user has set makes that the target's failure."""
    text = f"{what} has more than {limit} bytes"
    if not is_own_limit:
        return ProbeFailed("http_too_large", text)
    return ProbeFailed(UNCHECKED, f"{text}, so meshkit can't check it{'; raise max_bytes' * (limit == MAX_BYTES)}")
