"""Parse an HTTP/1.1 response (RFC 9112), with size limits for everything but the body.

Like curl, the parser accepts lines that end without a carriage return, folded headers and statuses up to 999.
The library h11 would slow probes down, which scripts/bench-http-parser measures.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Literal, NamedTuple

HEAD_LIMIT = 300 << 10
"""Maximum size of a header in bytes, as in curl. It also applies to the trailers and to a chunk's first line."""

MAX_INTERIM = 100
"""Maximum number of 1xx responses before the final one."""

LISTS = frozenset({"content-encoding", "transfer-encoding", "content-length"})
"""Headers whose repeated values are joined. For other headers, the first value counts."""

_VERSION = b"HTTP/1."
_STATUS = re.compile(rb"HTTP/1\.[01] +([1-9][0-9]{2})(?![0-9])")
_EMPTY_LINE = re.compile(rb"\n\r?\n")
_FOLD = re.compile(r"\r?\n[ \t]+")
_LENGTH = re.compile(r"[0-9]{1,15}")
_CHUNK_LINE = re.compile(rb"([0-9A-Fa-f]{1,16})[ \t]*(?:;[^\r\n]*)?\r?")
_CHECKED_BYTES = 64
"""How much of a chunk's first line is checked before the line is complete."""

_SWITCHING = 101
_FIRST_FINAL_STATUS = 200
_WITHOUT_BODY = frozenset({_SWITCHING, 204, 304})

Headers = dict[str, str]

Framing = Literal["length", "chunks", "close"]
"""What marks the end of a body (RFC 9112, 6.3). A response without a body has the length 0."""

_Position = Literal["head", "body start", "data", "chunk line", "chunk end", "trailers"]


class InvalidResponseError(Exception):
    """The response breaks the protocol. ``text`` quotes nothing. ``data`` is set if the status line is invalid."""

    def __init__(self, text: str, data: bytes = b"") -> None:
        super().__init__(text)
        self.text = text
        self.data = data


class Head(NamedTuple):
    """A response's status and its headers, with lowercase names. ``raw`` and ``fields`` are as the server sent them."""

    status: int
    headers: Headers
    raw: bytes
    fields: Sequence[tuple[str, str]]


class ResponseParser:
    """The parser for the response to one request. Its methods raise InvalidResponseError.

    Call ``read_head`` until it returns the head, and then ``read_body`` until ``has_ended``.
    Whenever one of them returns nothing before the end, pass more data to ``add_received``.
    """

    __slots__ = ("_buffer", "_head", "_interim", "_method", "_position", "_searched", "framing", "has_ended", "missing")

    def __init__(self, method: str = "GET") -> None:
        self.has_ended = False
        self.framing: Framing = "length"
        """The body's framing, after the first call of ``read_body``."""
        self.missing = 0
        """The bytes of the body that the server has announced, and that ``read_body`` hasn't returned yet."""
        self._method = method
        self._buffer = bytearray()
        self._position: _Position = "head"
        self._searched = 0
        self._interim = 0
        self._head: Head | None = None

    @property
    def unread(self) -> int:
        """The number of received bytes that the parser hasn't returned."""
        return len(self._buffer)

    def add_received(self, data: bytes) -> None:
        """Add data. No bytes mean that the server has closed, which raises EOFError unless it ends the body."""
        if data:
            self._buffer += data
        elif self.framing == "close":
            self.has_ended = True
        else:
            raise EOFError

    def read_head(self, *, may_switch: bool = False) -> Head | None:
        """Return the head of the final response, or None if it is incomplete. Skip interim responses.

        With ``may_switch``, the request asked for an upgrade, so that status 101 is final.
        """
        while self._head is None:
            if not _VERSION.startswith(self._buffer[: len(_VERSION)]):
                raise InvalidResponseError("invalid status line", bytes(self._buffer))
            raw = self._take_lines()
            if raw is None:
                return None
            head = _parse_head(raw)
            if head.status >= _FIRST_FINAL_STATUS or (may_switch and head.status == _SWITCHING):
                self._head = head
                self._position = "body start"
            elif self._interim < MAX_INTERIM:
                self._interim += 1
            else:
                raise InvalidResponseError(f"more than {MAX_INTERIM} interim responses")
        return self._head

    def read_body(self) -> bytes | bytearray:
        """Return the next part of the body, from at most one chunk. Return no bytes if there is none now."""
        if self._position == "body start" and self._head:
            self._choose_framing(self._head)
        if self._position == "chunk end":
            self._read_chunk_end()
        if self._position == "chunk line":
            self._read_chunk_line()
        if self._position == "trailers" and not self.has_ended:
            self._read_trailers()
        return self._read_data() if self._position == "data" else b""

    def _choose_framing(self, head: Head) -> None:
        self._position = "data"
        if self._method == "HEAD" or head.status in _WITHOUT_BODY:
            return
        codings = head.headers.get("transfer-encoding")
        length = head.headers.get("content-length")
        if codings and "chunked" in split_list(codings):
            self.framing = "chunks"
            self._position = "chunk line"
        elif length is None:
            self.framing = "close"
        else:
            self.missing = _parse_length(length)

    def _read_data(self) -> bytearray:
        if self.framing == "close":
            return self._take(len(self._buffer))
        part = self._take(self.missing)
        self.missing -= len(part)
        if not self.missing:
            if self.framing == "chunks":
                self._position = "chunk end"
            else:
                self.has_ended = True
        return part

    def _read_chunk_line(self) -> None:
        buffer = self._buffer
        if not buffer:
            return
        end = buffer.find(b"\n", 0, HEAD_LIMIT)
        is_complete = end >= 0
        line = _CHUNK_LINE.fullmatch(buffer, 0, end if is_complete else _CHECKED_BYTES)
        if line is None:
            raise InvalidResponseError("invalid chunk size")
        if not is_complete:
            self._check_limit()
            return
        self.missing = int(line[1], 16)
        if self.missing:
            del buffer[: end + 1]
            self._position = "data"
        else:
            del buffer[:end]  # the line feed stays, so that an empty line can be found directly after it
            self._position = "trailers"

    def _read_chunk_end(self) -> None:
        buffer = self._buffer
        if buffer.startswith((b"\r\n", b"\n")):
            del buffer[: buffer.index(b"\n") + 1]
            self._position = "chunk line"
        elif buffer and buffer != b"\r":
            raise InvalidResponseError("a chunk is longer than its declared size")

    def _read_trailers(self) -> None:
        raw = self._take_lines()
        if raw:
            _parse_fields(raw)  # no caller needs them, but curl checks them too
        self.has_ended = raw is not None

    def _take(self, count: int) -> bytearray:
        part = self._buffer[:count]
        del self._buffer[:count]
        return part

    def _take_lines(self) -> bytes | None:
        """Remove and return the lines before the next empty line, or return None if that line hasn't arrived."""
        found = _EMPTY_LINE.search(self._buffer, self._searched, HEAD_LIMIT)
        if found is None:
            self._check_limit()
            self._searched = max(0, len(self._buffer) - len(b"\n\r"))
            return None
        self._searched = 0
        lines = bytes(self._buffer[: found.start()])
        del self._buffer[: found.end()]
        return lines.removesuffix(b"\r")

    def _check_limit(self) -> None:
        if len(self._buffer) >= HEAD_LIMIT:
            raise InvalidResponseError(f"the header is longer than {HEAD_LIMIT} bytes")


def parse_status(data: bytes) -> int:
    """Return the status in the first line of a response, or 0 if the data doesn't start with a status line."""
    found = _STATUS.match(data)
    return int(found[1]) if found else 0


def merge_headers(fields: Iterable[tuple[str, str]]) -> Headers:
    """Return one value for each lowercase name."""
    headers: Headers = {}
    repeated: dict[str, list[str]] = {}
    for spelling, value in fields:
        name = spelling.lower()
        if name not in headers:
            headers[name] = value
        elif name in LISTS:
            repeated.setdefault(name, [headers[name]]).append(value)
    for name, values in repeated.items():
        headers[name] = ",".join(values)
    return headers


def split_list(value: str) -> list[str]:
    """Return the lowercase items of a header's value."""
    return [item.strip(" \t") for item in value.lower().split(",")]


def _parse_head(raw: bytes) -> Head:
    status = parse_status(raw)
    if not status:
        raise InvalidResponseError("invalid status line", raw)
    fields = _parse_fields(raw)
    return Head(status, merge_headers(fields), raw, fields)


def _parse_fields(raw: bytes) -> list[tuple[str, str]]:
    """Return the name and the value of each line after the first one."""
    text = raw.decode("latin-1")
    if "\n " in text or "\n\t" in text:  # much faster than the pattern
        text = _FOLD.sub(" ", text)
    fields = []
    for line in text.split("\n")[1:]:
        name, colon, value = line.partition(":")
        if not colon:
            raise InvalidResponseError("a header has no colon")
        fields.append((name, value.strip(" \t\r")))
    return fields


def _parse_length(value: str) -> int:
    """Parse Content-Length, which may repeat the same number (RFC 9110, 8.6)."""
    if _LENGTH.fullmatch(value):
        return int(value)
    length, *others = set(split_list(value))
    if not all(_LENGTH.fullmatch(each) for each in (length, *others)):
        raise InvalidResponseError("invalid content-length")
    if others:
        raise InvalidResponseError("conflicting values of content-length")
    return int(length)
