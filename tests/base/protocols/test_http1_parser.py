"""Compare the parser of HTTP/1.1 responses with h11, and test its limits."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass

import h11
import pytest
from hypothesis import given
from hypothesis import strategies as st

from base.protocols.http1_differences import CHUNKED, OK, ONLY_H11_ACCEPTS, ONLY_MESHKIT_ACCEPTS, Difference
from base.protocols.http1_responses import damaged_responses, reads, valid_responses
from meshkit.base.protocols import http1_parser
from meshkit.base.protocols.http1_parser import HEAD_LIMIT, InvalidResponseError, ResponseParser

METHODS = st.sampled_from(["GET", "GET", "GET", "HEAD"])
CLOSED = "closed too early"


@dataclass(frozen=True)
class Accepted:
    """A complete response. ``needs_close`` is whether only the end of the connection has completed it."""

    status: int
    headers: dict[str, object]
    body: bytes
    needs_close: bool


@dataclass(frozen=True)
class Rejected:
    """An invalid or incomplete response."""

    error: str


def parse(parts: Iterable[bytes], method: str = "GET") -> Accepted | Rejected:
    """Parse the reads of a connection that ends after them."""
    left = iter([*parts, b""])
    parser = ResponseParser(method)
    body = b""
    try:
        while (head := parser.read_head()) is None:
            parser.add_received(next(left))
        while not parser.has_ended:
            part = parser.read_body()
            body += part
            if not part and not parser.has_ended:
                parser.add_received(next(left))
    except InvalidResponseError as error:
        return Rejected(error.text)
    except EOFError:
        return Rejected(CLOSED)
    return Accepted(head.status, normalize(head.headers), body, needs_close=not list(left))


def parse_with_h11(data: bytes, method: str = "GET") -> Accepted | Rejected:
    connection = h11.Connection(h11.CLIENT)
    connection.send(h11.Request(method=method, target="/", headers=[("Host", "a")]))
    connection.send(h11.EndOfMessage())
    left = [data, b""] if data else [b""]
    response = None
    body = b""
    try:
        while not isinstance(event := connection.next_event(), h11.EndOfMessage):
            if event is h11.NEED_DATA:
                connection.receive_data(left.pop(0))
            elif isinstance(event, h11.Response):
                response = event
            elif isinstance(event, h11.Data):
                body += event.data
    except h11.RemoteProtocolError as error:
        return Rejected(f"{'body' if response else 'head'}: {error}")
    values = {}
    for name, value in response.headers:
        values.setdefault(name.decode(), []).append(value.decode("latin-1"))
    headers = {name: ",".join(found) if name in http1_parser.LISTS else found[0] for name, found in values.items()}
    return Accepted(response.status_code, normalize(headers), body, needs_close=not left)


def normalize(headers: dict[str, str]) -> dict[str, object]:
    """Ignore the case and the repetitions in the two headers that h11 rewrites."""
    rewritten = ("content-length", "transfer-encoding")
    return {
        name: set(http1_parser.split_list(value)) if name in rewritten else value for name, value in headers.items()
    }


def is_explained(difference: Difference, rejected: Rejected, method: str, data: bytes) -> bool:
    return bool(re.match(difference.error, rejected.error) and re.search(difference.data, method.encode() + data))


def compare(parts: list[bytes], method: str) -> None:
    data = b"".join(parts)
    own = parse(parts, method)
    other = parse_with_h11(data, method)
    if isinstance(own, Accepted) and isinstance(other, Accepted):
        assert own == other
    elif isinstance(own, Accepted):
        assert any(is_explained(each, other, method, data) for each in ONLY_MESHKIT_ACCEPTS.values()), other
    elif isinstance(other, Accepted):
        assert any(is_explained(each, own, method, data) for each in ONLY_H11_ACCEPTS.values()), own


@given(valid_responses().flatmap(reads), METHODS)
def test_valid_response_agrees_with_h11(parts: list[bytes], method: str) -> None:
    own = parse(parts, method)
    assert isinstance(own, Accepted)
    assert own == parse_with_h11(b"".join(parts), method)


@given(valid_responses(), METHODS)
def test_early_close_agrees_with_h11(data: bytes, method: str) -> None:
    for end in range(1, len(data)):
        other = parse_with_h11(data[:end], method)
        assert parse([data[:end]], method) == (other if isinstance(other, Accepted) else Rejected(CLOSED))


@given(damaged_responses().flatmap(reads), METHODS)
def test_damaged_response_differs_from_h11_only_on_purpose(parts: list[bytes], method: str) -> None:
    compare(parts, method)


@given(damaged_responses().flatmap(reads), METHODS)
def test_result_does_not_depend_on_reads(parts: list[bytes], method: str) -> None:
    assert parse(parts, method) == parse([b"".join(parts)], method)


@pytest.mark.parametrize("name", ONLY_MESHKIT_ACCEPTS)
def test_only_meshkit_accepts_example(name: str) -> None:
    difference = ONLY_MESHKIT_ACCEPTS[name]
    assert parse([difference.example]).body == b"hello"
    assert is_explained(difference, parse_with_h11(difference.example), "GET", difference.example)


@pytest.mark.parametrize("name", ONLY_H11_ACCEPTS)
def test_only_h11_accepts_example(name: str) -> None:
    difference = ONLY_H11_ACCEPTS[name]
    assert parse_with_h11(difference.example).body == b"hello"
    assert is_explained(difference, parse([difference.example]), "GET", difference.example)


@pytest.mark.parametrize(
    ("data", "error"),
    [
        (b"SSH", "invalid status line"),
        (b"HTTP/1.1 100 Continue\r\n\r\nSSH", "invalid status line"),
        (CHUNKED + b"z", "invalid chunk size"),
        (CHUNKED + b"1\r\nab", "a chunk is longer than its declared size"),
    ],
)
def test_defect_is_found_before_its_line_ends(data: bytes, error: str) -> None:
    assert parse([data]) == Rejected(error)


@pytest.mark.parametrize(
    "start", [OK + b"A: ", CHUNKED + b"1;", CHUNKED + b"0\r\nA: "], ids=["head", "chunk", "trailer"]
)
def test_lines_have_size_limit(start: bytes) -> None:
    assert parse([start, b"a" * (HEAD_LIMIT - 100)]) == Rejected(CLOSED)
    assert parse([start, b"a" * HEAD_LIMIT + b"\r\n\r\n"]) == Rejected(f"the header is longer than {HEAD_LIMIT} bytes")


@pytest.mark.parametrize(("data", "status"), [(b"HTTP/1.0 503", 503), (OK, 200), (b"HTTP/1.1 2000", 0), (b"", 0)])
def test_status_needs_only_first_line(data: bytes, status: int) -> None:
    assert http1_parser.parse_status(data) == status
