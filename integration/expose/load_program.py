"""The server and the client of test_load.py, which run in pods.

A download lasts until ``GET /finish``, and ends with its own SHA-256 digest. So it fills all buffers on its path.
"""

import asyncio
import hashlib
import http.client
import json
import os
import resource
import socket
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

PORT = 8080
BLOCK, DIGEST = 1 << 16, 32
TIMEOUT_S = 300
"""If a link drops the packet that reopens a window, Linux asks again only after up to 120 s."""

END_TIMEOUT_S = 30
"""How long a client waits for the end of a stream after its last byte."""

THREADS = 300
"""All downloads resume at once. Linux keeps TCP windows tiny while paused ones hold much of the machine's memory."""


class Server:
    """Serves downloads, echoes and its state over HTTP/1.0."""

    def __init__(self):
        self.finished = asyncio.Event()
        self.sent = 0

    async def run(self):
        server = await asyncio.start_server(self.handle, port=PORT, backlog=4096)
        await server.serve_forever()

    async def handle(self, reader, writer):
        path = (await reader.readuntil(b"\r\n\r\n")).split()[1]
        writer.write(b"HTTP/1.0 200 OK\r\n\r\n")
        if path == b"/download":
            await self.send_download(writer, self.finished)
        elif path == b"/echo":
            writer.write(await reader.readline())
        elif path == b"/finish":
            self.finished.set()
            self.finished = asyncio.Event()
        else:
            writer.write(json.dumps({"sent": self.sent}).encode())
        writer.close()

    async def send_download(self, writer, finished):
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, BLOCK)
        digest = hashlib.sha256()
        filler = os.urandom(BLOCK)
        while not finished.is_set():
            block = os.urandom(16) + filler
            digest.update(block)
            writer.write(block)
            self.sent += len(block)
            await writer.drain()
            await asyncio.sleep(0)
        writer.write(digest.digest())


def start_download(host, port):
    """Read the start of a download. Return a function that reads the rest, and returns the outcome."""
    connection = http.client.HTTPConnection(host, port, timeout=TIMEOUT_S)
    connection.request("GET", "/download")
    stream = connection.sock
    response = connection.getresponse()
    start = response.read(4 * BLOCK)

    def resume():
        digest = hashlib.sha256()
        rest = start
        while digest.digest() != rest and (block := response.read1(BLOCK)):
            rest += block
            digest.update(rest[:-DIGEST])
            rest = rest[-DIGEST:]
        if response.status != 200 or digest.digest() != rest:
            return "wrong"
        if response.isclosed():
            return "correct"
        stream.settimeout(END_TIMEOUT_S)
        try:
            return "wrong" if response.read() else "correct"
        except TimeoutError:
            return "without end"

    return resume


def start_echo(host, port):
    """Open a connection to the server. Return a function that uses the connection, and returns the outcome."""
    connection = socket.create_connection((host, port), TIMEOUT_S)
    connection.sendall(b"GET /echo HTTP/1.0\r\n\r\n")
    reader = connection.makefile("rb")
    status = reader.readline() + reader.readline()

    def resume():
        line = os.urandom(8).hex().encode() + b"\n"
        connection.sendall(line)
        return "correct" if b"200" in status and reader.read() == line else "wrong"

    return resume


def run_client(kind, host, port, count):
    """Open the connections and wait for a line of input. Then print how many of them have each outcome."""
    start = {"download": start_download, "echo": start_echo}[kind]
    with ThreadPoolExecutor(THREADS) as pool:
        waiting = list(pool.map(lambda _: start(host, int(port)), range(int(count))))
        sys.stdout.write("open\n")
        sys.stdin.readline()
        sys.stdout.write(json.dumps(Counter(pool.map(lambda resume: resume(), waiting))))


if __name__ == "__main__":
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    if sys.argv[1:]:
        run_client(*sys.argv[1:])
    else:
        asyncio.run(Server().run())
