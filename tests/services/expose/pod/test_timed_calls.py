"""Test that a silent DNS server fails the calls of a trace, instead of leaving them without a result."""

import socket
import threading

import pytest

from meshkit.diagnosis.trace.exposed.collect import exposed_tracer
from meshkit.diagnosis.trace.exposed.pod import request_program
from meshkit.services.expose.pod import direct_tests, timed_calls

CALLS = {
    "agent": lambda: direct_tests.send_request({"hostname": "web", "port": 80, "protocol": "http"}, "/"),
    "connect": lambda: timed_calls.connect("web:80"),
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
    assert timed_calls.LOOKUP_S + timed_calls.REQUEST_S < exposed_tracer.PROGRAM_S


def test_time_of_silent_server_leaves_out_listening():
    with socket.create_server(("127.0.0.1", 0)) as server:
        found = timed_calls.connect(f"127.0.0.1:{server.getsockname()[1]}", listen_s=0.01)

    assert found["seconds"] == pytest.approx(found["lookup_s"] + found["connect_s"])
