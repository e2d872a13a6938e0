"""Hold the response of an HTTP probe, in any version of HTTP.

A target can send any amount of data, so a probe counts the bytes up to a limit, and keeps only the start of the body.
Checks get the body decompressed, like ``curl --compressed`` (RFC 9110, 8.4), and that has a limit too.
"""

from __future__ import annotations

import zlib
from collections.abc import Generator, Sequence
from typing import Any, NamedTuple

from meshkit.base.protocols.http1_parser import Headers, split_list
from meshkit.probes.reasons import UNCHECKED, ProbeFailed
from meshkit.probes.transport.http_fields import MAX_BYTES
from meshkit.probes.transport.probe_loop import Wait, wait_for_next_turn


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


MAX_INFLATED = 16 << 20
"""Maximum size of a decompressed body, even if ``max_bytes`` is higher."""

MAX_CODINGS = 5
"""curl has the same limit."""

STEP = 1 << 18
"""Bytes to decompress before other probes run."""

GZIP_MAGIC = b"\x1f\x8b"

SUPPORTED_CODINGS = frozenset({"gzip", "x-gzip", "deflate"})
UNSUPPORTED_CODINGS = frozenset({"br", "zstd", "compress"})
"""Codings that Python 3.11 lacks. Other values are ignored, because servers also send ``none`` or ``UTF-8``."""


def decompress(response: HttpResponse, limit: int | None) -> Generator[Wait, Any, bytes]:
    """Return the decompressed body. Raise ProbeFailed if it is invalid or has more than ``limit`` bytes."""
    names = ("content-encoding", "transfer-encoding")
    listed = [coding for name in names for coding in split_list(response.headers.get(name, ""))]
    codings = [coding for coding in listed if coding in SUPPORTED_CODINGS or coding in UNSUPPORTED_CODINGS]
    if len(codings) > MAX_CODINGS:
        raise ProbeFailed("http_too_large", f"the body is compressed more than {MAX_CODINGS} times")
    body = response.body
    if not body:
        return body
    for coding in reversed(codings):
        if coding in UNSUPPORTED_CODINGS:
            raise ProbeFailed(UNCHECKED, f"can't search a body in {coding}; send the header Accept-Encoding: gzip")
        try:
            body = yield from _inflate(body, coding, limit)
        except zlib.error as error:
            raise ProbeFailed("http_garbage", f"the body is not valid {coding}") from error
    return body


def _inflate(data: bytes, coding: str, limit: int | None) -> Generator[Wait, Any, bytes]:
    """Return the contents of all gzip members (RFC 1952, 2.2). Like gzip, ignore other bytes at the end."""
    body = bytearray()
    while True:
        rest = yield from _inflate_member(data, coding, body, limit)
        data = rest.lstrip(b"\0")
        if not data or not GZIP_MAGIC.startswith(data[:2]):
            return bytes(body)
        coding = "gzip"
        yield wait_for_next_turn()


def _inflate_member(data: bytes, coding: str, body: bytearray, limit: int | None) -> Generator[Wait, Any, bytes]:
    """Add the contents of the first member to ``body``, and return the data after that member."""
    # Some servers send deflate without the header of RFC 1950. Adding 32 makes zlib detect its own or gzip's header.
    is_raw = coding == "deflate" and not _has_zlib_header(data)
    inflater = zlib.decompressobj(-zlib.MAX_WBITS if is_raw else zlib.MAX_WBITS + 32)
    most = MAX_BYTES if limit is None else min(limit, MAX_INFLATED)
    while not inflater.eof and (part := inflater.decompress(data, STEP)):
        body += part
        if len(body) > most:
            raise create_size_failure("the decompressed body", most, is_own_limit=most != limit)
        data = inflater.unconsumed_tail
        if not inflater.eof:
            yield wait_for_next_turn()
    if not inflater.eof:  # curl accepts this, but a check would miss what the rest contains
        raise ProbeFailed("http_garbage", f"the body ends within its {coding} data")
    return inflater.unused_data


def _has_zlib_header(data: bytes) -> bool:
    """Return whether the data starts with the method deflate and a valid check value (RFC 1950, 2.2)."""
    if not data:
        return False
    method = data[0] & 0x0F
    return method == zlib.DEFLATED and int.from_bytes(data[:2], "big") % 31 == 0
