"""Test the limits of the port that a public load balancer can expose."""

from __future__ import annotations

import itertools
import socket
from contextlib import suppress
from types import SimpleNamespace

from meshkit.probes.pod import agent_responder


def ask(padding: int) -> bytes:
    with (
        agent_responder.create_responder("127.0.0.1", 0, "aks", {}) as server,
        socket.create_connection(server.socket.getsockname()) as client,
        client.makefile("rb") as stream,
        suppress(ConnectionResetError),
    ):
        client.sendall(b"GET /name HTTP/1.1\r\nX-Padding: %b\r\n\r\n" % (b"x" * padding))
        server.handle_request()
        return stream.read()
    return b""


def test_only_small_requests_get_response():
    assert b'"aks"' in ask(1000)
    assert ask(agent_responder.MAX_HEAD_BYTES) == b""


def test_slow_request_gets_no_response(monkeypatch):
    monkeypatch.setattr(agent_responder, "time", SimpleNamespace(monotonic=itertools.count(step=6).__next__))
    assert ask(0) == b""
