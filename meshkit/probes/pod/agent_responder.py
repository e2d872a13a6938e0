"""Answer the probes of other clusters without a mesh. A public load balancer can expose this port."""

from __future__ import annotations

import io
import time
from collections.abc import Mapping

from meshkit.base.pod.pod_server import Handler, RequestHandler, Server, create_json_page, create_server

PORT = 9180
BACKLOG = 4096
"""Connections that can wait. With a full queue, the kernel drops probes, which would look like packet loss."""

MAX_HEAD_BYTES = 4096
"""http.server accepts 6 MB of headers on each connection, with which any client could exhaust the pod's memory."""


class _PublicHandler(RequestHandler):
    """Closes the connection unless the whole request is small and arrives within the timeout."""

    def handle(self) -> None:
        head = b""
        until = time.monotonic() + self.timeout
        while b"\r\n\r\n" not in head:
            has_room = len(head) < MAX_HEAD_BYTES and time.monotonic() < until
            if not has_room or not (part := self.connection.recv(MAX_HEAD_BYTES - len(head))):
                return
            head += part
        self.rfile.close()
        self.rfile = io.BytesIO(head)
        self.handle_one_request()


def create_responder(address: str, port: int, name: str, pages: Mapping[str, Handler]) -> Server:
    """Return a server with these pages and ``/name``, by which clients check that they reach the right cluster."""
    server = create_server(address, port, {"/name": lambda _: create_json_page({"meshkit-probe": name}), **pages})
    server.RequestHandlerClass = _PublicHandler
    server.socket.listen(BACKLOG)
    return server
