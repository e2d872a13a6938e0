"""Test the program that sends a trace's requests from a proxy's pod."""

import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from meshkit.diagnosis.trace.exposed.pod import request_program
from meshkit.services.expose.pod import timed_calls


def send_header_slowly(server):
    with server.accept()[0] as connection, suppress(OSError):
        connection.recv(1000)
        for byte in b"HTTP/1.1 200 OK\r\nX: " + b"x" * 300 + b"\r\n\r\n":
            connection.sendall(bytes([byte]))
            time.sleep(0.02)


def test_slow_headers_do_not_extend_timeout(monkeypatch):
    monkeypatch.setattr(timed_calls, "REQUEST_S", 0.5)
    with socket.create_server(("127.0.0.1", 0)) as server, ThreadPoolExecutor() as pool:
        pool.submit(send_header_slowly, server)
        answer = request_program.send(b"GET / HTTP/1.1\r\n\r\n", f"127.0.0.1:{server.getsockname()[1]}")

    assert answer["error"] == "client timed out"
