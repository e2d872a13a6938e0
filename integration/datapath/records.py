"""Read the joined record of a mesh, and run the pods and the link whose faults it must show."""

import socket
import threading
import time
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import replace
from http.client import HTTPConnection, HTTPException

from datapath.mesh import wait_for
from datapath.sockets import WAIT_S, Server, reset

from meshkit.services.expose.requests import record_reader, unusual_answers

CLIENT = "127.0.0.2"
"""The proxies have the address 127.0.0.1, and don't record their own connections."""

DELAY_S = 1.5
GOOD = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
RESPONSES = {
    b"errors": b"HTTP/1.1 500 Error\r\nContent-Length: 0\r\n\r\n",
    b"hangs": b"",
    b"stalls": GOOD[:-1],
    b"cuts": GOOD[:-1],
    b"garbles": b"no HTTP\r\n\r\n",
    b"streams": b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n",
    b"upgrades": b"HTTP/1.1 101 OK\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n",
}


def read_record(mesh, name):
    def read(side):
        return [
            record_reader.parse_page(
                pod.read(f"/requests?side={side}&keys={mesh.get_key(name)}"),
                datacenter=place.datacenter,
                pod=f"proxy-{place.datacenter}",
                read_at=time.monotonic(),
            )
            for place, pod in mesh.pods.items()
        ]

    record = record_reader.join(read("calling"), read("serving"))
    keys = record_reader.list_compared_keys(mesh.exposures[name].split())
    return replace(record, requests=unusual_answers.mark(record.requests, keys))


def wait_for_requests(mesh, name, number):
    """Return the recorded requests, which must be exactly this many."""
    wait_for(lambda: len(read_record(mesh, name).requests) >= number, f"{number} recorded requests to {name}")
    found = read_record(mesh, name).requests
    assert len(found) == number
    return found


def connect(port):
    return socket.create_connection(("127.0.0.1", port), WAIT_S, source_address=(CLIENT, 0))


def call(port, path="/", timeout_s=WAIT_S, **headers):
    """Return the outcome that a plain client observes."""
    with closing(HTTPConnection("127.0.0.1", port, timeout=timeout_s, source_address=(CLIENT, 0))) as connection:
        try:
            connection.request("GET", path, headers=headers)
            with connection.getresponse() as response:
                response.read()
                return "ok" if response.status == 200 else "failed"
        except TimeoutError:
            return "abandoned"
        except (OSError, HTTPException):
            return "failed"


class ThreadedServer(Server):
    """Calls ``handle`` in a thread for each connection."""

    def __enter__(self):
        threading.Thread(target=self._serve, daemon=True).start()
        return self

    def _serve(self):
        with suppress(OSError):
            while True:
                threading.Thread(target=self.handle, args=[self.accept()], daemon=True).start()


class Application(ThreadedServer):
    """Behaves as the first segment of each path says, and keeps the requests."""

    def __init__(self):
        super().__init__()
        self.requests = []

    def handle(self, connection):
        with connection, suppress(OSError):
            while request := connection.recv(1 << 16):
                self.requests.append(request)
                how = request.split()[1].split(b"/")[1]
                if how == b"slow":
                    time.sleep(DELAY_S)
                if how == b"resets":
                    reset(connection)
                connection.sendall(RESPONSES.get(how, GOOD))
                if how == b"cuts":
                    time.sleep(DELAY_S)
                    return


class FaultyLink(ThreadedServer):
    """Applies ``fault`` to large pieces of data, so that handshakes and polls pass."""

    LARGE = 5000

    def __init__(self, target):
        super().__init__()
        self._target = target
        self.fault = ""

    def handle(self, client):
        with suppress(OSError):
            server = self.connect(self._target)
            threading.Thread(target=self._copy, args=(server, client), daemon=True).start()
            self._copy(client, server)

    def _copy(self, source, target):
        with suppress(OSError):
            while data := source.recv(1 << 16):
                fault = self.fault if len(data) > self.LARGE else ""
                if fault == "hangs":
                    return
                if fault == "closes once":
                    self.fault = ""
                    break
                if fault == "slow":
                    time.sleep(DELAY_S)
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)


@contextmanager
def insert_link(mesh, create=FaultyLink):
    """Yield a link before the gateways to eks."""
    gateways = mesh.links["eks"]
    with create(gateways.port) as link, ExitStack() as stack:
        stack.callback(mesh.apply)
        stack.callback(setattr, gateways, "port", gateways.port)
        gateways.port = link.port
        yield link
