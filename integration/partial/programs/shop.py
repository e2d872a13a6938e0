"""Run in a pod as the application (``serve``) or as a plain client that never retries (``call URL_PATH...``).

Both misbehave as the file ``fault`` in the working directory says. The client appends its results to ``calls``.
"""

import asyncio
import json
import random
import socket
import struct
import sys
import time
from contextlib import closing, suppress
from pathlib import Path

PORT = 8080
READY_PORT = 8081
BODY = b"x" * 8000
END = b"\r\n\r\n"
INTERVAL_S = 0.15
TIMEOUT_S = 3
MAX_KEPT = 2
FAILURES = (OSError, EOFError, ValueError, asyncio.LimitOverrunError)


def choose_behavior(path, connected_at):
    """Return how to misbehave in one request, or "", and the delay of a slow one."""
    try:
        fault = json.loads(Path("fault").read_text())
    except FileNotFoundError:
        return "", 0
    applies = {
        "replica": True,
        "path": path == fault["path"],
        "new": connected_at >= fault["since"],
        "share": random.randrange(100) < fault["percent"],
    }
    return (fault["how"], fault["delay_s"]) if applies[fault["how_much"]] else ("", 0)


def reset(writer):
    writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    writer.transport.abort()


async def answer(reader, writer):
    connected_at = time.time()
    with closing(writer), suppress(*FAILURES):
        while True:
            head = await reader.readuntil(END)
            method, path, _ = head.split(b" ", 2)
            how, delay_s = choose_behavior(path.decode(), connected_at)
            if how == "hangs":
                await reader.read()
                return
            if how == "resets":
                reset(writer)
                return
            if how == "slow":
                await asyncio.sleep(delay_s)
            status = b"500 Internal Server Error" if how == "errors" else b"200 OK"
            if not method.isalpha():
                status = b"400 Bad Request"
            body = b"" if method == b"HEAD" else BODY
            writer.write(b"HTTP/1.1 %s\r\nContent-Length: %d%s%s" % (status, len(BODY), END, body))
            if b"connection: close" in head.lower():
                return


async def serve():
    server = await asyncio.start_server(answer, port=PORT)
    async with await asyncio.start_server(lambda _, writer: writer.close(), port=READY_PORT):
        await server.serve_forever()


async def send(writer, path, connected_at):
    how, delay_s = choose_behavior(path, connected_at)
    start = f"GET {path} HTTP/1.1\r\nHost: web:{PORT}".encode()
    if how == "hangs":
        writer.write(start)
    elif how == "slow":
        writer.write(start)
        await asyncio.sleep(delay_s)
        writer.write(END)
    elif how == "errors":
        writer.write(start + b"\r\nContent-Length: none" + END)
    else:
        writer.write(start + END)
    if how in ("resets", "refuses"):  # a caller can refuse only the answer
        await asyncio.sleep(0.01)
        if how == "resets":
            reset(writer)
        raise ConnectionAbortedError


async def connect(address, kept):
    while kept:
        reader, writer, connected_at = kept.pop(0)
        if not reader.at_eof() and not writer.is_closing():
            return reader, writer, connected_at
        writer.close()
    return *await asyncio.open_connection(address, PORT), time.time()


async def request(address, path, kept):
    """Return "ok" or the failure. ``kept`` has the idle connections, or is None for a connection of its own."""
    reader, writer, connected_at = await connect(address, kept)
    keeps = False
    try:
        await send(writer, path, connected_at)
        head = await reader.readuntil(END)
        if not head.startswith(b"HTTP/1.1 200"):
            return head[:12].decode(errors="replace")
        if await reader.readexactly(len(BODY)) != BODY:
            return "wrong body"
        keeps = kept is not None and len(kept) < MAX_KEPT and b"connection: close" not in head.lower()
        return "ok"
    finally:
        if keeps:
            kept.append((reader, writer, connected_at))
        else:
            writer.close()


async def record(log, address, path, kept):
    began = time.time()
    try:
        outcome = await asyncio.wait_for(request(address, path, kept), TIMEOUT_S)
    except FAILURES as error:
        outcome = type(error).__name__
    log.write(json.dumps({"at": began, "seconds": time.time() - began, "outcome": outcome}) + "\n")


async def call(log, paths):
    address = socket.gethostbyname("web")
    kept = []
    async with asyncio.TaskGroup() as tasks:
        while True:
            await asyncio.sleep(INTERVAL_S - time.monotonic() % INTERVAL_S)
            if not is_paused():
                tasks.create_task(record(log, address, random.choice(paths), random.choice((kept, None))))


def is_paused():
    return Path("paused").exists()


if __name__ == "__main__":
    if sys.argv[1] == "serve":
        asyncio.run(serve())
    else:
        with Path("calls").open("a", buffering=1) as calls:
            asyncio.run(call(calls, sys.argv[2:]))
