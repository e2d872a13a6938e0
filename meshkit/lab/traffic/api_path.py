"""Make the path from this machine to a cluster's API server slow and unreliable, like a laptop's VPN.

A rule redirects new connections to a TCP relay. Pods, nodes and the lab's own requests reach the server directly.
"""

from __future__ import annotations

import asyncio
import socket
import struct
import threading
from contextlib import suppress

from meshkit.lab import lab_api
from meshkit.lab.topology import HOST_ADDRESS, Cluster
from meshkit.lab.traffic.nftables import Chains
from meshkit.lab.traffic.traffic_settings import DIRECT, ApiPath

PORT = 16443
CHUNK_BYTES = 64 * 1024
CHUNKS_IN_FLIGHT = 64
POLL_S = 0.05
BACKLOG = 1024

Chunks = asyncio.Queue[tuple[float, bytes]]
"""Data with the time at which it arrives. Empty data ends the direction."""


def create_chains(path: ApiPath) -> Chains:
    """Return the rule that sends this machine's new connections to the relay."""
    if path == DIRECT:
        return {}
    from_user = f"ip saddr {HOST_ADDRESS} ip dscp != {lab_api.OWN_DSCP}"
    return {"nat_prerouting": [f"{from_user} tcp dport {lab_api.PORT} redirect to :{PORT}"]}


def start_relay(cluster: Cluster) -> Relay:
    """Start a relay to a cluster's API server, in a thread that lasts as long as this process."""
    listener = socket.create_server((cluster.address, PORT), backlog=BACKLOG)
    relay = Relay((cluster.address, lab_api.PORT))
    threading.Thread(target=asyncio.run, args=(relay.serve(listener),), daemon=True).start()
    return relay


class Relay:
    """A TCP relay to one server. Other threads can replace ``path`` at any time."""

    def __init__(self, server: tuple[str, int]) -> None:
        self.path = DIRECT
        self._server = server
        self._accepted = 0
        self._connections: set[asyncio.Task[None]] = set()

    async def serve(self, listener: socket.socket) -> None:
        """Relay connections, and cut them at the path's interval, until the task is canceled."""
        loop = asyncio.get_running_loop()
        async with await asyncio.start_server(self._accept, sock=listener, backlog=BACKLOG):
            last_cut_s = loop.time()
            while True:
                await asyncio.sleep(POLL_S)
                if not self.path.cut_every_s:
                    last_cut_s = loop.time()
                elif loop.time() >= last_cut_s + self.path.cut_every_s:
                    last_cut_s = loop.time()
                    for connection in self._connections:
                        connection.cancel()

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._accepted += 1
        is_dropped = bool(self.path.drop_every) and self._accepted % self.path.drop_every == 0
        connection = asyncio.create_task(self._drop(reader, writer) if is_dropped else self._relay(reader, writer))
        self._connections.add(connection)
        connection.add_done_callback(self._connections.discard)

    async def _drop(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Close a connection after the client's first bytes."""
        try:
            with suppress(OSError):
                await reader.read(CHUNK_BYTES)
                await asyncio.sleep(4 * self.path.delay_s)
        finally:
            writer.close()

    async def _relay(self, from_client: asyncio.StreamReader, to_client: asyncio.StreamWriter) -> None:
        writers = [to_client]
        try:
            await asyncio.sleep(2 * self.path.delay_s)  # the kernel has completed TCP's handshake without a delay
            from_server, to_server = await asyncio.open_connection(*self._server)
            writers.append(to_server)
            async with asyncio.TaskGroup() as tasks:
                for reader, writer in ((from_client, to_server), (from_server, to_client)):
                    chunks: Chunks = asyncio.Queue(CHUNKS_IN_FLIGHT)
                    tasks.create_task(self._receive(reader, chunks))
                    tasks.create_task(_deliver(chunks, writer))
        except* (OSError, asyncio.CancelledError):
            for writer in writers:
                _reset(writer)
        for writer in writers:
            writer.close()

    async def _receive(self, reader: asyncio.StreamReader, chunks: Chunks) -> None:
        """Queue what one side sends. If it resets the connection, its earlier data still arrives."""
        while True:
            data = b""
            with suppress(OSError):
                data = await reader.read(CHUNK_BYTES)
            await chunks.put((asyncio.get_running_loop().time() + self.path.delay_s, data))
            if not data:
                return


async def _deliver(chunks: Chunks, writer: asyncio.StreamWriter) -> None:
    """Write each chunk when it is due. Discard the rest if the receiver is gone, whose own data may be in flight."""
    while True:
        due_s, data = await chunks.get()
        await asyncio.sleep(due_s - asyncio.get_running_loop().time())
        with suppress(OSError):
            if not data:
                writer.write_eof()
            elif not writer.is_closing():
                writer.write(data)
                await writer.drain()
        if not data:
            return


def _reset(writer: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    writer.transport.abort()
