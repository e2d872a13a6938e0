"""Download from download_server.py, verify the digest of each body, and print the results as JSON.

``ADDRESS ready`` waits for an answer, and ``ADDRESS download SECONDS`` runs one download.
``ADDRESS answers COUNT`` times the first answers of new connections.
``ADDRESS mixed SECONDS`` sends small requests beside downloads.
``ADDRESS paused COUNT DIRECT_ADDRESS`` starts downloads without reading them. It prints a line when the server can't
send any more, and reads the downloads when stdin ends.
"""

from __future__ import annotations

import hashlib
import json
import sys
import time
import uuid
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException, HTTPResponse
from statistics import median
from typing import Any

TIMEOUT_S = 90.0
BLOCK_BYTES = 128 << 10
DIGEST_BYTES = hashlib.sha256().digest_size
DOWNLOADS = 4
SMALL_CLIENTS = 2
WARM_UP_SHARE = 0.25
STALL_S = 3.0
ANSWER_PAUSE_S = 0.25
FILL_S = 120.0
"""The longest time in which paused downloads fill the buffers on their path."""

Result = tuple[int, str]
"""The verified bytes of a response, and the error if it failed."""

Json = dict[str, Any]


class TransferError(Exception):
    """A response with a wrong status or digest."""


def start(connection: HTTPConnection, path: str, *, close: bool = False) -> Callable[[], int]:
    """Send a request and read the response's headers. Return a function that verifies the body and returns its size."""
    path = f"{path}/{uuid.uuid4().hex}"
    connection.request("GET", path, headers={"Connection": "close"} if close else {})
    response = connection.getresponse()
    return lambda: verify(path, response)


def verify(path: str, response: HTTPResponse) -> int:
    """Read a body, and return its size. Raise TransferError if it doesn't end with the right digest."""
    if response.status != HTTPStatus.OK:
        raise TransferError(f"status {response.status} {response.getheader('x-meshkit-error', '')}".strip())
    digest = hashlib.sha256(path.encode())
    size = 0
    while len(block := response.read(BLOCK_BYTES)) == BLOCK_BYTES:
        digest.update(hashlib.sha256(block).digest())
        size += BLOCK_BYTES
    digest.update(block[:-DIGEST_BYTES])
    if block[-DIGEST_BYTES:] != digest.digest():
        raise TransferError("wrong digest")
    return size + len(block)


def attempt(transfer: Callable[[], int]) -> Result:
    """Run a transfer, and return its failure as a text."""
    try:
        return transfer(), ""
    except TransferError as error:
        return 0, str(error)
    except (OSError, HTTPException) as error:
        return 0, type(error).__name__


def get(connection: HTTPConnection, path: str, *, close: bool = False) -> Result:
    """Send a request and verify its response. After a failure, the next request opens a new connection."""

    def transfer() -> int:
        read = start(connection, path, close=close)
        return read()

    size, error = attempt(transfer)
    if error:
        connection.close()
    return size, error


def summarize(results: list[Result]) -> Json:
    """Return the number of transfers, their verified bytes, and their errors by reason."""
    errors = Counter(error for _, error in results if error)
    return {"requests": len(results), "bytes": sum(size for size, _ in results), "errors": errors}


def connect(address: str, timeout_s: float = TIMEOUT_S) -> closing[HTTPConnection]:
    """Return a connection, which opens with its first request."""
    return closing(HTTPConnection(address, timeout=timeout_s))


def fetch(address: str, seconds: str) -> Result:
    """Download for some seconds. The server closes the connection directly after its last byte."""
    with connect(address) as connection:
        return get(connection, f"/timed/{seconds}", close=True)


def wait_for_answer(address: str) -> Json:
    """Send small requests until one succeeds, and return the last result."""
    end = time.monotonic() + TIMEOUT_S
    while True:
        with connect(address, STALL_S) as connection:
            size, error = get(connection, "/small")
        if not error or time.monotonic() > end:
            return summarize([(size, error)])
        time.sleep(0.2)


def time_answers(address: str, count: str) -> Json:
    """Return the median milliseconds from the start of a new connection to the end of its first answer."""
    results = []
    times = []
    for _ in range(int(count)):
        time.sleep(ANSWER_PAUSE_S)
        began = time.monotonic()
        with connect(address) as connection:
            results.append(get(connection, "/small", close=True))
        times.append(1000 * (time.monotonic() - began))
    return summarize(results) | {"median_ms": median(times), "first_ms": times[0]}


def download(address: str, seconds: str) -> Json:
    """Return the rate of one download, from the start of its connection to its last byte."""
    began = time.monotonic()
    found = summarize([fetch(address, seconds)])
    return found | {"mb_per_s": found["bytes"] / (time.monotonic() - began) / 1e6}


def mix(address: str, seconds: str) -> Json:
    """Return the rates of downloads, and of small requests that start when the downloads have gained speed."""
    began = time.monotonic()
    end = began + float(seconds)

    def repeat() -> tuple[list[Result], float]:
        time.sleep(WARM_UP_SHARE * float(seconds))
        first = time.monotonic()
        results: list[Result] = []
        with connect(address) as connection:
            while not results or time.monotonic() < end:
                results.append(get(connection, "/small"))
        return results, sum(not error for _, error in results) / (time.monotonic() - first)

    with ThreadPoolExecutor(DOWNLOADS + SMALL_CLIENTS) as pool:
        downloads = [pool.submit(fetch, address, seconds) for _ in range(DOWNLOADS)]
        clients = [pool.submit(repeat) for _ in range(SMALL_CLIENTS)]
    found = summarize([each.result() for each in downloads] + [one for each in clients for one in each.result()[0]])
    return found | {
        "mb_per_s": found["bytes"] / (time.monotonic() - began) / 1e6,
        "requests_per_s": sum(each.result()[1] for each in clients),
    }


def ask(address: str, path: str) -> int:
    """Call ``/sent`` or ``/stop``, and return the bytes that the server has written."""
    with connect(address) as connection:
        connection.request("GET", path)
        return int(connection.getresponse().read())


def wait_for_stall(direct: str) -> bool:
    """Wait until the server writes nothing more, and return False if it still does after ``FILL_S``."""
    end = time.monotonic() + FILL_S
    sent = ask(direct, "/sent")
    while time.monotonic() < end:
        time.sleep(STALL_S)
        before = sent
        sent = ask(direct, "/sent")
        if sent == before:
            return True
    return False


def pause(address: str, count: str, direct: str) -> Json:
    """Pause endless downloads until all buffers are full. Then let the server end them, and verify them."""
    readers: list[Callable[[], int]] = []

    def begin(_: int) -> int:
        readers.append(start(HTTPConnection(address, timeout=TIMEOUT_S), "/endless", close=True))
        return 0

    with ThreadPoolExecutor(int(count)) as pool:
        try:
            started = list(pool.map(lambda number: attempt(lambda: begin(number)), range(int(count))))
            is_stalled = wait_for_stall(direct)
            print(flush=True)
            sys.stdin.read()
        finally:
            with suppress(OSError):  # the downloads fail too
                ask(direct, "/stop")
        results = [each for each in started if each[1]] + list(pool.map(attempt, readers))
    return summarize(results) | {"stalled": is_stalled}


MODES: dict[str, Callable[..., Json]] = {
    "ready": wait_for_answer,
    "answers": time_answers,
    "download": download,
    "mixed": mix,
    "paused": pause,
}

if __name__ == "__main__":
    print(json.dumps(MODES[sys.argv[2]](sys.argv[1], *sys.argv[3:])))
