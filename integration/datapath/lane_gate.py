"""Keep the caller's relay from getting lanes to eks, while the agents' polls pass and so change no decision."""

import socket
import threading
from contextlib import contextmanager, suppress

from datapath.mesh import wait_for
from datapath.records import ThreadedServer

from meshkit.services.expose.pod.relay.frames import ALPN


class LaneGate(ThreadedServer):
    """A link that finds lanes by the protocol that their handshakes offer."""

    def __init__(self, target):
        super().__init__()
        self._target = target
        self._lanes = set()
        self._lock = threading.Lock()
        self._refuses = False
        self._is_open = threading.Event()
        self._is_open.set()

    @contextmanager
    def close_lanes(self, *, refuses):
        """End all lanes. Until the context exits, refuse new ones, or else let their handshakes wait."""
        with self._lock:
            self._refuses = refuses
            self._is_open.clear()
            lanes = set(self._lanes)
        try:
            for lane in lanes:
                with suppress(OSError):
                    lane.shutdown(socket.SHUT_WR)
            wait_for(lambda: not lanes & self._lanes, "the relay's end of its lanes")
            yield
        finally:
            self._is_open.set()

    def handle(self, client):
        with client, suppress(OSError):
            is_lane = ALPN.encode() in client.recv(1 << 16, socket.MSG_PEEK)
            if is_lane and not self._admit(client):
                return
            with self.connect(self._target) as server:
                threading.Thread(target=copy, args=(server, client), daemon=True).start()
                copy(client, server)
        self._lanes.discard(client)

    def _admit(self, lane):
        while True:
            with self._lock:
                if self._is_open.is_set():
                    self._lanes.add(lane)
                    return True
                if self._refuses:
                    return False
            self._is_open.wait()


def copy(source, target):
    with suppress(OSError):
        source.settimeout(None)
        while data := source.recv(1 << 16):
            target.sendall(data)
    with suppress(OSError):
        target.shutdown(socket.SHUT_WR)
