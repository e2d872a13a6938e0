"""Serve a download whose bytes are known in advance, or fetch one and print its checksum."""

from __future__ import annotations

import hashlib
import json
import socket
import sys
from collections.abc import Iterator
from contextlib import closing, suppress
from functools import partial
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from typing import Any, TypedDict

PORT = 8080
DOWNLOAD_PATH = "/download"
DOWNLOAD_MIB = 32
DOWNLOAD_BYTES = DOWNLOAD_MIB << 20
BLOCK_BYTES = 64 << 10
SILENCE_S = 30.0


class Response(TypedDict):
    """What a client has received. ``status`` is 0 without a response, and ``size`` counts the body's bytes."""

    status: int
    size: int
    sha256: str
    error: str


def generate_download(datacenter: str) -> Iterator[bytes]:
    """Yield a datacenter's download. All blocks differ, so a checksum also reveals swapped ones and a wrong server."""
    for number in range(DOWNLOAD_BYTES // BLOCK_BYTES):
        yield hashlib.shake_128(f"{datacenter}/{number}".encode()).digest(BLOCK_BYTES)


class Handler(BaseHTTPRequestHandler):
    """Respond with the download at DOWNLOAD_PATH, and with an empty body at all other paths."""

    protocol_version = "HTTP/1.1"

    def __init__(self, datacenter: str, *arguments: Any) -> None:
        self._datacenter = datacenter
        with suppress(ConnectionError):  # test connections can end with a reset
            super().__init__(*arguments)

    def do_GET(self) -> None:
        """Send the response."""
        is_download = self.path == DOWNLOAD_PATH
        self.send_response(HTTPStatus.OK)
        self.send_header("Content-Length", str(DOWNLOAD_BYTES if is_download else 0))
        self.end_headers()
        if is_download:
            self.wfile.writelines(generate_download(self._datacenter))


class Server(ThreadingTCPServer):
    """A server with room for the simultaneous connections of a trace, which would report dropped ones as a fault."""

    request_queue_size = 128
    allow_reuse_address = True
    daemon_threads = True


def fetch(host: str, port: int, path: str) -> Response:
    """Send one GET request. After an error, the result describes the bytes that arrived before it."""
    digest = hashlib.sha256()
    result = Response(status=0, size=0, sha256="", error="")
    try:
        with closing(HTTPConnection(host, port, timeout=SILENCE_S)) as connection:
            connection.request("GET", path)
            with connection.getresponse() as response:
                result["status"] = response.status
                while block := response.read1(BLOCK_BYTES):
                    digest.update(block)
                    result["size"] += len(block)
    except (OSError, HTTPException) as error:
        result["error"] = str(error) or type(error).__name__
    result["sha256"] = digest.hexdigest()
    return result


def main() -> None:
    """Run ``serve DATACENTER POD_ADDRESS`` or ``fetch HOST PATH``."""
    match sys.argv[1:]:
        case ["serve", datacenter, address]:
            Server.address_family = socket.AF_INET6 if ":" in address else socket.AF_INET
            Server((address, PORT), partial(Handler, datacenter)).serve_forever()
        case ["fetch", host, path]:
            sys.stdout.write(json.dumps(fetch(host, PORT, path)) + "\n")
