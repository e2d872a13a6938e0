"""Test that a silent DNS server fails the calls of a trace, instead of leaving them without a result."""

import socket
import threading

import pytest

from meshkit.diagnosis.trace.exposed.collect import proxy_connections
from meshkit.diagnosis.trace.exposed.pod import connect_program, request_program
from meshkit.services.expose.pod import direct_tests, timed_calls

CALLS = {
    "agent": lambda: direct_tests.send_request({"hostname": "web", "port": 80, "protocol": "http"}, "/"),
    "connect": lambda: connect_program.connect("web:80"),
    "request": lambda: request_program.send(b"", "web:80"),
}


@pytest.mark.parametrize("name", CALLS)
def test_call_ends_while_lookup_hangs(monkeypatch, name):
    ended = threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: ended.wait() and [])
    monkeypatch.setattr(timed_calls, "LOOKUP_S", 0.01)
    try:
        assert CALLS[name]()["error"].endswith("name not resolved within 0.01 s")
    finally:
        ended.set()


def test_commands_wait_longer_than_lookup_and_connection():
    assert timed_calls.LOOKUP_S + timed_calls.REQUEST_S < proxy_connections.CONNECT_S
