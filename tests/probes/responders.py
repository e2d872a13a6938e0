"""Run servers on loopback. Each server runs in a thread and ends with its test."""

from __future__ import annotations

import socket
import ssl
import struct
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from fakes.listeners import stop_listening


@contextmanager
def tcp(serve: Callable[[socket.socket], None]) -> Iterator[int]:
    """Start a server that runs ``serve`` in a thread for each connection."""
    with socket.create_server(("127.0.0.1", 0), backlog=512) as server:
        accepting = threading.Thread(target=_accept, args=(server, serve), daemon=True)
        accepting.start()
        try:
            yield server.getsockname()[1]
        finally:
            stop_listening(server)
            accepting.join(timeout=5)


def _accept(server: socket.socket, serve: Callable[[socket.socket], None]) -> None:
    while True:
        try:
            connection, _ = server.accept()
        except OSError:
            return
        threading.Thread(target=_serve, args=(connection, serve), daemon=True).start()


def _serve(connection: socket.socket, serve: Callable[[socket.socket], None]) -> None:
    with connection, suppress(OSError):  # the probe may have ended
        serve(connection)


@contextmanager
def tls(context: ssl.SSLContext, serve: Callable[[socket.socket], None]) -> Iterator[int]:
    """Start a server that runs ``serve`` after the TLS handshake."""

    def shake_hands(connection: socket.socket) -> None:
        connection.recv(1, socket.MSG_PEEK)  # if the probe has ended, wrap_socket leaks the connection
        with context.wrap_socket(connection, server_side=True) as secure:
            serve(secure)

    with tcp(shake_hands) as port:
        yield port


def stay(connection: socket.socket) -> None:
    """Read until the client closes the connection."""
    while connection.recv(65536):
        pass


def reset(connection: socket.socket) -> None:
    """Close the connection with a reset."""
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    connection.close()


def read_head(connection: socket.socket) -> bytes:
    """Read the header of an HTTP/1.1 request."""
    head = b""
    while b"\r\n\r\n" not in head and (part := connection.recv(65536)):
        head += part
    return head


def http(answer: bytes, *, stays: bool = True) -> Callable[[socket.socket], None]:
    """Return a function that answers one request with these bytes.

    With ``stays``, the connection stays open until the client closes it.
    """

    def serve(connection: socket.socket) -> None:
        read_head(connection)
        connection.sendall(answer)
        if stays:
            stay(connection)

    return serve


def closed_port() -> int:
    """Return a port without a listener."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        port: int = server.getsockname()[1]
    return port
