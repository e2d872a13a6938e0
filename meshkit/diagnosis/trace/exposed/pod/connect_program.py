"""Open and close TCP connections in the pod of a proxy that lacks the page ``/pods``, as those of 0.3.0 do.

It reads a JSON list of ``HOST:PORT`` from stdin, and writes the results by address. The arguments are the result for
a success, and the text that precedes a server's refusal. Without arguments, each result has the form of
``request_program``, with the times of its phases.
"""

from __future__ import annotations

import json
import sys
from concurrent.futures import ThreadPoolExecutor

from meshkit.services.expose.pod.timed_calls import LISTEN_S, connect

MAX_THREADS = 64


def main() -> None:
    """Connect to all addresses at the same time."""
    addresses = json.loads(sys.stdin.readline())
    with ThreadPoolExecutor(MAX_THREADS) as pool:
        results = dict(zip(addresses, pool.map(_describe if sys.argv[1:] else connect, addresses), strict=True))
    sys.stdout.write(json.dumps(results) + "\n")


def _describe(address: str) -> str:
    result = connect(address, LISTEN_S)
    return f"{sys.argv[2]}{result['refusal']}" if "refusal" in result else result["error"] or sys.argv[1]
