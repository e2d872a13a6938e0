"""Open and close TCP connections in a proxy's pod. This program answers the greetings of servers.

It reads a JSON list of ``HOST:PORT`` from stdin, and writes the results by address. The arguments are the result for
a success, and the text that precedes a server's refusal. Without arguments, each result has the form of
``request_program``, with the times of its phases.
"""

from __future__ import annotations

import json
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from time import monotonic
from typing import Any

from meshkit.base.protocols import blocking, catalog
from meshkit.base.protocols.steps import Hello
from meshkit.services.expose.pod import lookups

MAX_THREADS = 64
TIMEOUT_S = 2.5
"""Enough for one lost SYN."""

LISTEN_S = 1.0
"""The time to wait for a greeting. On the usual ports of greeters, and to measure times, it is ``TIMEOUT_S``."""


def main() -> None:
    """Connect to all addresses at the same time."""
    addresses = json.loads(sys.stdin.readline())
    with ThreadPoolExecutor(MAX_THREADS) as pool:
        results = dict(zip(addresses, pool.map(_describe if sys.argv[1:] else connect, addresses), strict=True))
    sys.stdout.write(json.dumps(results) + "\n")


def _describe(address: str) -> str:
    result = connect(address, LISTEN_S)
    return f"{sys.argv[2]}{result['refusal']}" if "refusal" in result else result["error"] or sys.argv[1]


def connect(address: str, listen_s: float = TIMEOUT_S) -> dict[str, Any]:
    """Return the error and the times of one connection. ``seconds`` leaves out the wait for a silent server."""
    host, _, port = address.rpartition(":")
    result: dict[str, Any] = {"status": 0, "error": ""}
    began = monotonic()
    try:
        resolved = lookups.resolve(host)
        result["lookup_s"] = monotonic() - began
        connection = lookups.connect(resolved, int(port), TIMEOUT_S)
    except (OSError, ValueError, OverflowError) as error:
        return result | {"error": getattr(error, "strerror", "") or str(error), "seconds": monotonic() - began}
    result["seconds"] = monotonic() - began
    result["connect_s"] = result["seconds"] - result["lookup_s"]
    with connection, suppress(OSError, EOFError):
        if greeting := blocking.listen(connection, TIMEOUT_S if int(port) in catalog.GREETING_PORTS else listen_s):
            result["seconds"] = monotonic() - began
            _, answer = blocking.leave(connection, greeting, Hello(client="meshkit-trace"), TIMEOUT_S)
            if answer and answer.outcome == "refused":
                result["refusal"] = answer.text
    return result
