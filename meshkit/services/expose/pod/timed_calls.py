"""Open one connection or send one request, and time its phases. The agent and the programs of traces share this.

Each phase has a time limit, so that a call always has a result. That includes the lookup, because with a silent DNS
server, getaddrinfo takes longer than commands wait for a pod.
"""

from __future__ import annotations

import queue
import socket
import threading
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from http.client import HTTPException
from time import monotonic
from typing import Any

from meshkit.base.pod.timed_http import TimedResponse
from meshkit.base.protocols import conversations, protocol_catalog
from meshkit.base.protocols.exchange_steps import Hello
from meshkit.services.expose.pod.proxy_names import ERROR_HEADER

LOOKUP_S = 11.0
"""Enough for two lost queries, which the resolver repeats after 5 s each."""


def resolve(host: str) -> list[str]:
    """Return a host's addresses. Raise OSError, or ValueError for an invalid name."""
    results: queue.SimpleQueue[list[str] | Exception] = queue.SimpleQueue()

    def ask() -> None:
        try:
            results.put([str(each[-1][0]) for each in socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)])
        except (OSError, ValueError) as error:
            results.put(error)

    threading.Thread(target=ask, name="lookup", daemon=True).start()
    try:
        result = results.get(timeout=LOOKUP_S)
    except queue.Empty:
        raise socket.gaierror(socket.EAI_AGAIN, f"name not resolved within {LOOKUP_S:g} s") from None
    if isinstance(result, Exception):
        raise result
    return result


def connect_to_any(addresses: Sequence[str], port: int, timeout_s: float) -> socket.socket:
    """Connect to the first address that accepts the connection, or raise the last one's error."""
    for address in addresses[:-1]:
        with suppress(OSError):
            return _open(address, port, timeout_s)
    return _open(addresses[-1], port, timeout_s)


def _open(address: str, port: int, timeout_s: float) -> socket.socket:
    """Return a connection, also if its reset has arrived before ``connect`` could return. Reading it shows its end."""
    with ExitStack() as cleanup:
        connection = cleanup.enter_context(socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET))
        connection.settimeout(timeout_s)
        with suppress(ConnectionResetError):
            connection.connect((address, port))
        cleanup.pop_all()
    return connection


REQUEST_S = 3.0
CONNECT_S = 2.5
"""Enough for one lost SYN."""

LISTEN_S = 1.0
"""The time to wait for a greeting. On the usual ports of greeters, and to measure times, it is ``CONNECT_S``."""


def connect(address: str, listen_s: float = CONNECT_S) -> dict[str, Any]:
    """Return the error and the times of one connection. ``seconds`` leaves out the wait for a silent server."""
    host, _, port = address.rpartition(":")
    result: dict[str, Any] = {"status": 0, "error": ""}
    began = monotonic()
    try:
        resolved = resolve(host)
        result["lookup_s"] = monotonic() - began
        connection = connect_to_any(resolved, int(port), CONNECT_S)
    except (OSError, ValueError, OverflowError) as error:
        return result | {"error": getattr(error, "strerror", "") or str(error), "seconds": monotonic() - began}
    result["seconds"] = monotonic() - began
    result["connect_s"] = result["seconds"] - result["lookup_s"]
    with connection, suppress(OSError, EOFError):
        if greeting := conversations.listen(
            connection, CONNECT_S if int(port) in protocol_catalog.GREETING_PORTS else listen_s
        ):
            result["seconds"] = monotonic() - began
            _, answer = conversations.leave(connection, greeting, Hello(client="meshkit-trace"), CONNECT_S)
            if answer and answer.outcome == "refused":
                result["refusal"] = answer.text
    return result


def send(request: bytes, address: str) -> dict[str, Any]:
    """Return the status, the error and the times of one request to ``HOST:PORT``."""
    host, _, port = address.rpartition(":")
    answer: dict[str, Any] = {"status": 0, "error": ""}
    began = monotonic()
    try:
        resolved = resolve(host)
        answer["lookup_s"] = monotonic() - began
        with connect_to_any(resolved, int(port), REQUEST_S) as connection:
            answer["connect_s"] = monotonic() - began - answer["lookup_s"]
            connection.sendall(request)
            with TimedResponse(connection, deadline=monotonic() + REQUEST_S) as response:
                response.begin()
                answer |= {"status": response.status, "error": response.getheader(ERROR_HEADER, "")}
    except OSError as error:
        answer["error"] = f"client {error.strerror or error}"
    except (HTTPException, ValueError):  # these quote the response, which can repeat a header
        answer["error"] = "client got a response that is not HTTP"
    return answer | {"seconds": monotonic() - began}
