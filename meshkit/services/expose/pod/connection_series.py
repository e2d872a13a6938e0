"""Open many empty connections to each pod, to find faults that affect only a share of the new connections."""

from __future__ import annotations

import socket
import time
from collections import Counter
from collections.abc import Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from typing import NamedTuple, TypedDict

from meshkit.services.expose.pod.timed_calls import CONNECT_S

MAX_COUNT = 60
MAX_THREADS = 32
INTERVAL_S = 0.03
"""The time between two connections to one pod. A burst would overflow the accept queue of a healthy server."""

DURATION_S = 6.0
"""No connection starts after this time, so many timeouts shorten a series."""

KINDS: dict[type[OSError], str] = {
    ConnectionRefusedError: "refused",
    ConnectionResetError: "reset",
    TimeoutError: "timeout",
}


class Series(TypedDict):
    """The connections to one address."""

    attempts: int
    failures: dict[str, int]
    """The numbers by kind: ``refused``, ``reset``, ``timeout``, or the system's text for another error."""
    times_s: list[float]
    """The time of each successful handshake. A lost packet adds a second."""


class _Attempt(NamedTuple):
    failure: str
    seconds: float


def run(addresses: Sequence[str], count: int) -> dict[str, Series]:
    """Open and close up to ``count`` connections to each ``IP:PORT``."""
    deadline = time.monotonic() + DURATION_S
    futures: dict[str, list[Future[_Attempt | None]]] = {address: [] for address in addresses}
    with ThreadPoolExecutor(MAX_THREADS) as pool:
        for _ in range(count):
            for address in addresses:
                futures[address].append(pool.submit(_connect, address, deadline))
            time.sleep(INTERVAL_S)
    return {address: _summarize(each) for address, each in futures.items()}


def _connect(address: str, deadline: float) -> _Attempt | None:
    host, _, port = address.rpartition(":")
    began = time.monotonic()
    if began > deadline:
        return None
    failure = ""
    try:
        socket.create_connection((host, int(port)), CONNECT_S).close()
    except OSError as error:
        failure = KINDS.get(type(error)) or error.strerror or type(error).__name__
    return _Attempt(failure, time.monotonic() - began)


def _summarize(futures: Sequence[Future[_Attempt | None]]) -> Series:
    attempts = [attempt for each in futures if (attempt := each.result())]
    return Series(
        attempts=len(attempts),
        failures=dict(Counter(each.failure for each in attempts if each.failure)),
        times_s=[each.seconds for each in attempts if not each.failure],
    )
