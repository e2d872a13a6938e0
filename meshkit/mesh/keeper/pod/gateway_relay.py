"""Forward the TLS connections of a secondary's servers to the primary's mesh gateway, without decrypting them.

Servers read ``primary_gateways`` only at their start, so it names this relay in addition to the primary's address.
They use these addresses only while they can't reach the primary through their own gateway.
"""

from __future__ import annotations

import select
import socket
import struct
import threading
from contextlib import suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer
from typing import Any

from meshkit.base.pod.keeper_addresses import Address

PORT = 8443
CONNECT_S = 5.0
IDLE_S = 120.0
"""Servers send a keepalive every 30 s, and close their unused connections after 2 minutes."""

MAX_CONNECTIONS = 128
"""Each pair of servers needs one connection for requests and a few for gossip."""

BUFFER_BYTES = 65536

NORMAL_CLOSE = struct.pack("ii", 0, 0)
RESET_ON_CLOSE = struct.pack("ii", 1, 0)
"""Servers never read from their gossip connections. Without a reset, they would keep writing to a deleted pod."""


class Relay(ThreadingTCPServer):
    """A server that forwards new connections to ``target``, or closes them if there is none."""

    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = MAX_CONNECTIONS

    def __init__(self, host: str = "", port: int = PORT) -> None:
        super().__init__((host, port), BaseRequestHandler)
        self.target: Address | None = None
        self._free = threading.Semaphore(MAX_CONNECTIONS)

    def start(self) -> None:
        """Serve in the background."""
        threading.Thread(target=self.serve_forever, name="relay", daemon=True).start()

    def finish_request(self, request: Any, _: Any) -> None:
        """Forward one connection. Consul logs failed connections, and tries again."""
        target = self.target
        if target is None or not self._free.acquire(blocking=False):
            return
        try:
            with suppress(OSError), socket.create_connection(target, CONNECT_S) as upstream:
                request.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
                _copy(request, upstream)
                request.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, NORMAL_CLOSE)
        finally:
            self._free.release()


def _copy(first: socket.socket, second: socket.socket) -> None:
    """Copy both directions until both have ended or are idle."""
    receivers = {first: second, second: first}
    for each in receivers:
        each.settimeout(IDLE_S)
        each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    while receivers and (readable := select.select(list(receivers), [], [], IDLE_S)[0]):
        for sender in readable:
            if data := sender.recv(BUFFER_BYTES):
                receivers[sender].sendall(data)
            else:
                receivers.pop(sender).shutdown(socket.SHUT_WR)
