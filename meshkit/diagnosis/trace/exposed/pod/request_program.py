"""Send an HTTP/1.1 request from a proxy's pod to several addresses, and measure its phases.

It reads the addresses and the request as JSON lines from stdin, so that headers appear in no command line or URL.
It writes the results by address, in the form of the agent's page ``/request``.
"""

from __future__ import annotations

import json
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from meshkit.services.expose.pod.timed_calls import send


def main() -> None:
    """Send the request to all addresses at the same time."""
    addresses = json.loads(sys.stdin.readline())
    request = json.loads(sys.stdin.readline())
    with ThreadPoolExecutor(len(addresses)) as pool:
        answers = pool.map(partial(send, request.encode()), addresses)
        sys.stdout.write(json.dumps(dict(zip(addresses, answers, strict=True))) + "\n")
