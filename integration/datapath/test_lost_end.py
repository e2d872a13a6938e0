"""Provoke Envoy's rare loss of the end of a stream, with socket buffers that are full after each few kilobytes."""

import io
import socket
import threading
import time
import zipfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace

import pytest
from datapath.mesh import Mesh, wait_for
from datapath.sockets import Server

from meshkit.services.expose.proxy_objects import PROGRAM

pytestmark = pytest.mark.long
SIZES = range(300_000, 400_000, 23)
SILENCE_S = 20


def copy_with_tiny_buffers(folder):
    with zipfile.ZipFile(io.BytesIO(replace(PROGRAM, is_nested=False).archive)) as archive:
        archive.extractall(folder)
    with (folder / "meshkit/services/expose/pod/envoy_parts.py").open("a") as file:
        file.write('UNSENT_LIMIT["int_value"] = RECEIVE_BUFFER["int_value"] = 2000\n')
    return folder


def send_and_close(connection, size):
    with connection:
        connection.sendall(bytes(size))


def test_difference_end_can_get_lost_after_the_last_byte_and_is_counted(tmp_path):
    code = copy_with_tiny_buffers(tmp_path / "code")
    pairing = threading.Lock()
    endless = []

    def download(size):
        if endless:
            return
        with socket.socket() as client:
            client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4000)
            client.settimeout(SILENCE_S)
            with pairing:
                client.connect(("127.0.0.1", port))
                threading.Thread(target=send_and_close, args=(server.accept(), size), daemon=True).start()
                mesh.wait_for_handshakes("files")
            with suppress(TimeoutError):
                while data := client.recv(1 << 16):
                    size -= len(data)
                    time.sleep(0.005)  # a reader that is slower than the server
                assert size == 0
                return
            assert size == 0
            endless.append(client)

    with Mesh(tmp_path, code={"aks": code, "eks": code}) as mesh, Server() as server, ThreadPoolExecutor(100) as pool:
        mesh.links["eks"].port = mesh.server().ports["MESH_PORT"]  # the gateways' buffers would hold a whole download
        port = mesh.expose("files", "tcp", eks=server.port)
        list(pool.map(download, SIZES))
        assert endless

        def count():
            return [each["errors"] for each in mesh.server().read("/traffic")["cut"]]

        wait_for(lambda: count() == [len(endless)], "the count of the lost ends")
