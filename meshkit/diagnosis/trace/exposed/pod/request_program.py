"""Send an HTTP/1.1 request from a proxy's pod to several addresses, and measure its phases.

It reads the addresses and the request as JSON lines from stdin, so that headers appear in no command line or URL.
It writes the results by address, in the form of the agent's page ``/request``.
"""

from __future__ import annotations

import json
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from http.client import HTTPException
from time import monotonic
from typing import Any

from meshkit.base.pod.transport import TimedResponse
from meshkit.services.expose.pod import lookups
from meshkit.services.expose.pod.names import ERROR_HEADER

TIMEOUT_S = 3.0


def main() -> None:
    """Send the request to all addresses at the same time."""
    addresses = json.loads(sys.stdin.readline())
    request = json.loads(sys.stdin.readline())
    with ThreadPoolExecutor(len(addresses)) as pool:
        answers = pool.map(partial(send, request.encode()), addresses)
        sys.stdout.write(json.dumps(dict(zip(addresses, answers, strict=True))) + "\n")


def send(request: bytes, address: str) -> dict[str, Any]:
    """Return the status, the error and the times of one request to ``HOST:PORT``."""
    host, _, port = address.rpartition(":")
    answer: dict[str, Any] = {"status": 0, "error": ""}
    began = monotonic()
    try:
        resolved = lookups.resolve(host)
        answer["lookup_s"] = monotonic() - began
        with lookups.connect(resolved, int(port), TIMEOUT_S) as connection:
            answer["connect_s"] = monotonic() - began - answer["lookup_s"]
            connection.sendall(request)
            with TimedResponse(connection, deadline=monotonic() + TIMEOUT_S) as response:
                response.begin()
                answer |= {"status": response.status, "error": response.getheader(ERROR_HEADER, "")}
    except OSError as error:
        answer["error"] = f"client {error.strerror or error}"
    except (HTTPException, ValueError):  # these quote the response, which can repeat a header
        answer["error"] = "client got a response that is not HTTP"
    return answer | {"seconds": monotonic() - began}
