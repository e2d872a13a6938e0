"""Test that the end of each stream arrives, with socket buffers that are full after each few kilobytes."""

import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from datapath.relays import create_changed_mesh
from datapath.sockets import WAIT_S, Server, describe, receive

pytestmark = pytest.mark.long
SIZES = range(300_000, 400_000, 167)


def send_and_close(connection, size):
    with connection:
        connection.sendall(bytes(size))


def test_end_follows_the_last_byte_of_each_slow_download(tmp_path):
    pairing = threading.Lock()

    def download(size):
        with socket.socket() as client:
            client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4000)
            client.settimeout(WAIT_S)
            with pairing:
                client.connect(("127.0.0.1", port))
                threading.Thread(target=send_and_close, args=(server.accept(), size), daemon=True).start()
            return receive(client, pauses=[(position, 0.005) for position in range(0, size, 4000)])

    with (
        create_changed_mesh(tmp_path, relay_contract={"UNSENT_BYTES": 2000, "RECEIVE_BYTES": 2000}) as mesh,
        Server() as server,
        ThreadPoolExecutor(100) as pool,
    ):
        mesh.links["eks"].port = mesh.server().ports["MESH_PORT"]  # the gateways' buffers would hold a whole download
        port = mesh.expose("files", "tcp", eks=server.port)
        assert list(pool.map(download, SIZES)) == [describe(bytes(size)) for size in SIZES]
        assert [mesh.count("files")[key] for key in ("errors", "resets")] == [0, 0]
