"""Repeat requests when an API server asks for it with the header Retry-After, as kubectl does.

API servers do this when they are overloaded, start, shut down or have a new CRD.
"""

from __future__ import annotations

from collections.abc import Callable
from time import sleep

import urllib3

from meshkit.clusters.backends.kube_errors import SERVER_ERROR, TOO_MANY

# The shortest wait, and the limit for all waits of one request. The federation's lock expires after 60 seconds.
MIN_WAIT_S = 1.0
MAX_TOTAL_S = 20.0


def send_patiently(send: Callable[[], urllib3.BaseHTTPResponse]) -> urllib3.BaseHTTPResponse:
    """Return the first response that asks for no retry, or that asks for a longer wait than the limit allows."""
    left_s = MAX_TOTAL_S
    while (wait_s := _get_wait_s(response := send())) and wait_s <= left_s:
        sleep(wait_s)
        left_s -= wait_s
    return response


def _get_wait_s(response: urllib3.BaseHTTPResponse) -> float:
    """Return the seconds until the retry that the server asks for, or 0 if it asks for none."""
    if (response.status != TOO_MANY and response.status < SERVER_ERROR) or "Retry-After" not in response.headers:
        return 0.0
    try:
        return max(MIN_WAIT_S, urllib3.Retry().parse_retry_after(response.headers["Retry-After"]))
    except (urllib3.exceptions.InvalidHeader, ValueError, OverflowError):
        return MIN_WAIT_S
