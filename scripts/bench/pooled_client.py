"""Send HTTP requests over connections that stay open, never retry one, and print the results as JSON.

``URL rate RATE DATACENTER`` prints an empty line when the datacenter answers, and sends requests until stdin ends.
``URL connect RATE DATACENTER`` does the same with a new connection for each request, and waits longer.
``URL load CONNECTIONS DATACENTER SECONDS`` sends as many requests as possible. Only the datacenter's answers count.
A response with the header x-sha256 fails if its body has another digest.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import sys
import time
from collections import Counter, deque
from typing import Any
from urllib.parse import urlsplit

TIMEOUT_S = 2.0
CONNECT_TIMEOUT_S = 10.0
LOAD_TIMEOUT_S = 10.0
START_S = 90.0
WRONG_DIGEST = "wrong digest"
SETTLED = 20
"""The number of answers in a row after which a measurement starts."""


class Client:
    """A pool of connections, which it uses in turn. Like HTTP libraries, it drops those that the server has closed."""

    def __init__(self, url: str, *, keeps_connections: bool = True) -> None:
        self._url = urlsplit(url)
        self.keeps_connections = keeps_connections
        self._address = ""
        self._idle: deque[tuple[asyncio.StreamReader, asyncio.StreamWriter]] = deque()
        self.bytes = 0

    async def send(self, timeout_s: float, path: str = "") -> tuple[str, str]:
        """Return the datacenter that answered, or an empty string and the error. The default path is the URL's."""
        request = f"GET {path or self._url.path} HTTP/1.1\r\nHost: {self._url.netloc}\r\n\r\n".encode()
        while self._idle and (self._idle[0][0].at_eof() or self._idle[0][1].is_closing()):
            self._idle.popleft()[1].close()
        pair = self._idle.popleft() if self._idle else None
        try:
            async with asyncio.timeout(timeout_s):
                reader, writer = pair = pair or await self._connect()
                writer.write(request)
                head = await reader.readuntil(b"\r\n\r\n")
                status, *lines = head.decode().lower().split("\r\n")
                headers = dict(line.split(": ", 1) for line in lines if line)
                body = await reader.readexactly(int(headers.get("content-length", 0)))
        except (OSError, EOFError) as error:
            if pair:
                pair[1].close()
            return "", type(error).__name__
        self.bytes += len(request) + len(head) + len(body)
        if headers.get("connection") == "close" or not self.keeps_connections:
            writer.close()
        else:
            self._idle.append(pair)
        if "x-sha256" in headers and headers["x-sha256"] != hashlib.sha256(body).hexdigest():
            return "", WRONG_DIGEST
        code = status.split()[1]
        return (headers["x-cluster"], "") if code == "200" else ("", f"{code} {headers.get('x-meshkit-error', '')}")

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Open a connection. Resolve the name only once, so that the loss of a DNS server's node fails no request."""
        reader, writer = await asyncio.open_connection(self._address or self._url.hostname, self._url.port)
        self._address = writer.get_extra_info("peername")[0]
        return reader, writer


async def keep_rate(client: Client, rate: int, datacenter: str) -> Any:
    """Return the start, the datacenter, the duration and the error of each request. ``*`` accepts any datacenter."""
    results: list[tuple[float, str, float, str]] = []

    async def send() -> None:
        began = time.time()
        answered, error = await client.send(TIMEOUT_S if client.keeps_connections else CONNECT_TIMEOUT_S)
        results.append((began, answered, time.time() - began, error))

    stop = asyncio.create_task(asyncio.to_thread(sys.stdin.read))
    is_settled = False
    start = due = time.monotonic()
    async with asyncio.TaskGroup() as tasks:
        while not stop.done():
            tasks.create_task(send())
            if not is_settled:
                recent = [name for _, name, _, _ in results[-SETTLED:] if name and datacenter in (name, "*")]
                if is_settled := len(recent) == SETTLED:
                    print(flush=True)
                elif due > start + START_S:
                    print("the last request ended with", results[-1][3] or results[-1][1], flush=True)
                    break
            due += 1 / rate
            await asyncio.sleep(max(0.0, due - time.monotonic()))
    return results


async def saturate(client: Client, connections: int, datacenter: str, seconds: float) -> Any:
    """Return the rates after the connections have opened, and the errors and bytes of all requests."""
    errors = Counter[str]()
    answers = Counter[str]()

    async def repeat(end: float) -> None:
        while time.monotonic() < end:
            answered, error = await client.send(LOAD_TIMEOUT_S)
            errors[error or ("" if answered == datacenter else f"answered by {answered}")] += 1
            answers[answered] += 1

    for duration in (seconds / 4, seconds):
        began = time.monotonic()
        errors[""] = 0
        await asyncio.gather(*(repeat(began + duration) for _ in range(connections)))
    rate = errors.pop("") / (time.monotonic() - began)
    answered = answers.total() - answers[""]
    size = client.bytes / max(1, answered)
    rates = {"requests_per_s": rate, "mb_per_s": rate * size / 1e6}
    return {**rates, "answers": answered, "bytes": client.bytes, "errors": errors}


async def main(url: str, mode: str, number: str, datacenter: str, seconds: str = "0") -> None:
    """Run one of the modes."""
    shared = (Client(url, keeps_connections=mode != "connect"), int(number), datacenter)
    work = saturate(*shared, float(seconds)) if mode == "load" else keep_rate(*shared)
    print(json.dumps(await work))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
