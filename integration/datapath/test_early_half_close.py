"""Test a server that half-closes while the last bytes of a finished upload wait for it in the proxies."""

import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
from datapath.mesh import wait_for
from datapath.sockets import Server, describe, receive
from datapath.tcp_scripts import NOISE

SIZES = range(100_000, 1_300_000, 40_000)
"""These sizes end in the kernels' buffers, in the serving relay, or beyond the stream's credit."""


def upload(client, size, *, waits):
    client.sendall(NOISE[:size])
    if waits:
        assert receive(client) == describe(b"")
    client.shutdown(socket.SHUT_WR)


@pytest.mark.parametrize("waits", [False, True], ids=["client ends first", "server ends first"])
def test_uploads_are_whole_if_server_half_closes_before_reading(mesh, waits):
    name = f"early-{int(waits)}"
    totals = []

    def is_stalled():
        totals.append(mesh.count(name)["sent_bytes"])
        return totals[-10:] == [totals[-1]] * 10

    with Server() as server, ThreadPoolExecutor(len(SIZES)) as pool:
        port = mesh.expose(name, "tcp", eks=server.port)
        pairs = {size: server.open_pair(port) for size in SIZES}
        uploads = [pool.submit(upload, client, size, waits=waits) for size, (client, _) in pairs.items()]
        wait_for(is_stalled, "full buffers")
        for client, serving in pairs.values():
            serving.shutdown(socket.SHUT_WR)
            if not waits:
                assert receive(client) == describe(b"")
        assert [receive(serving) for _, serving in pairs.values()] == [describe(NOISE[:size]) for size in SIZES]
        for each in uploads:
            each.result()
    wait_for(lambda: not mesh.caller.read()["open"], "the end of all connections")
    assert [mesh.count(name)[key] for key in ("errors", "resets")] == [0, 0]
