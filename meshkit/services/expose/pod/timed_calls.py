"""Open one connection or send one request, and time its phases. The agent and the programs of traces share this."""

from __future__ import annotations

from contextlib import suppress
from http.client import HTTPException
from time import monotonic
from typing import Any

from meshkit.base.pod.transport import TimedResponse
from meshkit.base.protocols import blocking, catalog
from meshkit.base.protocols.steps import Hello
from meshkit.services.expose.pod import lookups
from meshkit.services.expose.pod.names import ERROR_HEADER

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
        resolved = lookups.resolve(host)
        result["lookup_s"] = monotonic() - began
        connection = lookups.connect(resolved, int(port), CONNECT_S)
    except (OSError, ValueError, OverflowError) as error:
        return result | {"error": getattr(error, "strerror", "") or str(error), "seconds": monotonic() - began}
    result["seconds"] = monotonic() - began
    result["connect_s"] = result["seconds"] - result["lookup_s"]
    with connection, suppress(OSError, EOFError):
        if greeting := blocking.listen(connection, CONNECT_S if int(port) in catalog.GREETING_PORTS else listen_s):
            result["seconds"] = monotonic() - began
            _, answer = blocking.leave(connection, greeting, Hello(client="meshkit-trace"), CONNECT_S)
            if answer and answer.outcome == "refused":
                result["refusal"] = answer.text
    return result


def send(request: bytes, address: str) -> dict[str, Any]:
    """Return the status, the error and the times of one request to ``HOST:PORT``."""
    host, _, port = address.rpartition(":")
    answer: dict[str, Any] = {"status": 0, "error": ""}
    began = monotonic()
    try:
        resolved = lookups.resolve(host)
        answer["lookup_s"] = monotonic() - began
        with lookups.connect(resolved, int(port), REQUEST_S) as connection:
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
