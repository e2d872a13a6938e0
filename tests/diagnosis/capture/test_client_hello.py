"""Test parsing TLS ClientHellos."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from diagnosis.capture.traffic import BACKEND, hello, record
from meshkit.diagnosis.capture.client_hello import Hello, parse


def test_parse_returns_names() -> None:
    assert parse(record(hello(BACKEND, ("consul/rpc-multi", "h2")))) == Hello(
        BACKEND, ("consul/rpc-multi", "h2"), versions=("TLS 1.2",)
    )


def test_server_name_is_empty_without_sni() -> None:
    assert parse(record(hello(""))) == Hello(versions=("TLS 1.2",))


def test_names_are_found_in_first_segment() -> None:
    # A post-quantum key share makes the ClientHello larger than a segment.
    assert parse(record(hello(BACKEND, ("h2",), padding=1800))[:1400]) == Hello(BACKEND, ("h2",), is_complete=False)


@pytest.mark.parametrize("length", [6, 43, 60, 100])
def test_truncated_name_is_ignored(length: int) -> None:
    assert parse(record(hello())[:length]) == Hello(is_complete=False)


@pytest.mark.parametrize(
    "payload",
    [
        pytest.param(b"", id="empty"),
        pytest.param(b"GET / HTTP/1.1\r\n\r\n", id="HTTP"),
        pytest.param(b"\x17\x03\x03\0\x05hello", id="encrypted data"),
        pytest.param(b"\x16\x03\x01\0\x04\x02\0\0\x01", id="ServerHello"),
        pytest.param(b"\x80\x2e\x01\x03\x01\0\x15", id="SSL 2"),
    ],
)
def test_other_data_is_not_client_hello(payload: bytes) -> None:
    assert parse(payload) is None


def test_invalid_names_are_escaped() -> None:
    found = parse(record(hello("x").replace(b"\0\0\x01x", b"\0\0\x01\xff")))
    assert found
    assert found.server_name == "\\xff"


@given(st.data())
def test_parse_accepts_damaged_hello(data: st.DataObject) -> None:
    payload = bytearray(record(hello(BACKEND, ("h2",))))
    for _ in range(data.draw(st.integers(1, 4))):
        payload[data.draw(st.integers(6, len(payload) - 1))] = data.draw(st.integers(0, 255))
    assert isinstance(parse(bytes(payload)), Hello)
