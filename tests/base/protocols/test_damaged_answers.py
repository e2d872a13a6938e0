"""Feed the exchanges with answers that no correct server sends."""

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshkit.base.protocols import protocol_catalog
from meshkit.base.protocols.exchange_steps import MAX_TEXT, Hello, Inbox, Receive

STARTS = {
    "mysql": [b"\x05\0\0\0\x0a5.7\0", b"\x09\0\0\0\xff", b"\x05\0\0\0\x0a5.7\0\x02\0\0\2\xfe"],
    "postgres": [b"N", b"E\0\0\0\x10", b"R\0\0\0\x08\0\0\0\0"],
    "redis": [b"-", b"+PONG\r\n"],
    "mongodb": [b"\x30\0\0\0\0\0\0\0\1\0\0\0\xdd\7\0\0" + bytes(9), b"\4hosts\0", b"\2errmsg\0"],
    "ssh": [b"SSH-"],
    "smtp": [b"220-", b"554 "],
    "http2": [b"\0\0\0\4\0\0\0\0\0", b"\0\0\0\4\0\0\0\0\0\0\0\1\1\5\0\0\0\1"],
    "grpc": [b"\0\0\0\4\0\0\0\0\0", b"\0\0\0\4\0\0\0\0\0\0\0\1\1\5\0\0\0\1"],
    "dns": [b""],
}


def run(protocol, parts):
    exchange = protocol_catalog.start(protocol, Hello(authority="server"), Inbox())
    left = iter(filter(None, parts))
    try:
        step = next(exchange)
        while True:
            step = exchange.send(next(left, b"") if isinstance(step, Receive) else b"")
    except StopIteration as stop:
        return stop.value


@pytest.mark.parametrize("protocol", STARTS)
@given(data=st.data())
def test_any_answer_ends_with_printable_text_or_end_of_file(protocol, data):
    parts = data.draw(st.lists(st.sampled_from(STARTS[protocol]) | st.binary(max_size=40), max_size=5))
    with suppress(EOFError):
        assert run(protocol, parts).text.isprintable()


@pytest.mark.parametrize("protocol", sorted(STARTS.keys() - {"ssh"}))
def test_response_of_web_server_is_foreign(protocol):
    assert run(protocol, [b"HTTP/1.1 400 Bad Request\r\n\r\n"]).outcome == "foreign"


def test_error_arrives_in_single_bytes_and_is_cut_between_words():
    error = b"-DENIED \x1b[2J" + b"word " * 100 + b"\r\n"
    answer = run("redis", [bytes([each]) for each in error])
    assert (answer.outcome, answer.text[:11], answer.text[-9:]) == ("refused", "DENIED [2Jw", " word ...")
    assert len(answer.text) < MAX_TEXT + 5
