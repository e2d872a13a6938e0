"""Test requests to a pod's loopback interface, with real sockets."""

from __future__ import annotations

import socket
import struct
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest

from meshkit.base.errors import UnreachableError
from meshkit.clusters.backends import forward

RESET = struct.pack("ii", 1, 0)
PAGE = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


@contextmanager
def served(serve: Callable[[socket.socket], None]) -> Iterator[socket.socket]:
    """Return a connection whose other end runs a function."""
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def accept() -> None:
            connection, _ = listener.accept()
            with connection:
                serve(connection)

        thread = threading.Thread(target=accept, daemon=True)
        thread.start()
        with socket.create_connection(listener.getsockname()) as connection:
            yield connection
        thread.join(5)
        assert not thread.is_alive()


def _pages(connection: socket.socket) -> None:
    for _ in range(2):
        connection.recv(4096)
        connection.sendall(PAGE)


def test_get_returns_bodies_in_order() -> None:
    with served(_pages) as connection:
        assert forward.get_from("aks", "pod web", connection, ["/a", "/b"]) == ["ok", "ok"]


@pytest.mark.parametrize("answer", [b"", b"nonsense\r\n\r\n", PAGE.replace(b"200 OK", b"404 Not Found")])
def test_get_fails_for_invalid_response(answer: bytes) -> None:

    def serve(connection: socket.socket) -> None:
        connection.recv(4096)
        connection.sendall(answer)

    with served(serve) as connection, pytest.raises(UnreachableError, match="no valid response from pod web") as caught:
        forward.get_from("aks", "pod web", connection, ["/a"])
    assert ("404" in caught.value.detail) == (b"404" in answer)


def test_get_does_not_reconnect() -> None:

    def serve(connection: socket.socket) -> None:
        connection.recv(4096)
        connection.sendall(PAGE.replace(b"OK\r\n", b"OK\r\nConnection: close\r\n"))

    with served(serve) as connection, pytest.raises(UnreachableError, match="no valid response from pod web"):
        forward.get_from("aks", "pod web", connection, ["/a", "/b"])


def test_send_returns_after_http_header() -> None:
    done = threading.Event()

    def serve(connection: socket.socket) -> None:
        connection.recv(4096)
        connection.sendall(PAGE[:20])
        connection.sendall(PAGE[20:])
        done.wait(5)

    with served(serve) as connection:
        reply = forward.send_to(connection, b"GET / HTTP/1.1\r\n\r\n", 5.0)
        done.set()

    assert (reply.data, reply.ended) == (PAGE, False)


def test_send_returns_first_bytes_of_other_protocols() -> None:

    def serve(connection: socket.socket) -> None:
        connection.sendall(b"\x00\x01")
        connection.recv(4096)

    with served(serve) as connection:
        assert forward.send_to(connection, b"x", 5.0).data == b"\x00\x01"


@pytest.mark.parametrize("reset", [False, True])
def test_send_reports_closed_or_reset_connection(reset: bool) -> None:  # noqa: FBT001 - a column of the table

    def serve(connection: socket.socket) -> None:
        connection.recv(4096)
        if reset:
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)

    with served(serve) as connection:
        reply = forward.send_to(connection, b"x", 5.0)

    assert (reply.data, reply.ended) == (b"", True)


def test_send_times_out() -> None:
    done = threading.Event()

    def serve(connection: socket.socket) -> None:
        connection.recv(4096)
        done.wait(5)

    with served(serve) as connection:
        reply = forward.send_to(connection, b"x", 0.2)
        done.set()

    assert (reply.data, reply.ended) == (b"", False)
    assert reply.took_s >= 0.2
