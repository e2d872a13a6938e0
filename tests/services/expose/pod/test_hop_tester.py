"""Test connections that send their message in pieces, against a server on loopback."""

import socket
from concurrent.futures import ThreadPoolExecutor

from linux_only import needs_linux
from meshkit.services.expose.pod import hop_tester
from meshkit.services.expose.pod.hop_tester import PIECE_BYTES, Exchange, Target
from meshkit.services.expose.pod.status_page import RESET

pytestmark = needs_linux("TCP_INFO")

MESSAGE = bytes(range(250)) * 8


def exchange(limit):
    """Return a connection's series and packets. Its server reads up to a limit, and answers a whole message."""

    def serve(listener):
        parts = []
        with listener.accept()[0] as connection:
            while sum(map(len, parts)) < limit and (part := connection.recv(len(MESSAGE))):
                parts.append(part)
            if b"".join(parts) == MESSAGE:
                connection.sendall(b"!")
        return parts

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as pool:
        received = pool.submit(serve, listener)
        target = Target([listener.getsockname()], Exchange(MESSAGE, b"!", pieces=10), count=1)
        hop_tester.fill_series([target], spread_s=0)
        return target.series, received.result()


def test_pieces_add_up_to_the_message():
    series, parts = exchange(len(MESSAGE))
    assert b"".join(parts) == MESSAGE
    assert len(parts) > 1
    assert (series["faults"], len(series["times_s"])) == ({}, 1)


def test_server_that_closes_between_pieces_is_one_fault():
    series, _ = exchange(PIECE_BYTES)
    assert (series["faults"], series["times_s"]) == ({RESET: 1}, [])
