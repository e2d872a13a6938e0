"""Collect the statuses of a cluster's proxies for a command, which would otherwise need a port forward to each pod."""

from __future__ import annotations

from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from http import HTTPStatus
from ipaddress import IPv4Address
from time import monotonic
from typing import Any
from uuid import UUID

from meshkit.base.pod import pod_http
from meshkit.base.pod.log import ProgramError, QueryError
from meshkit.base.pod.pod_server import Page, create_json_page

URL = "http://{address}:9100/status/{uid}"
THREADS = 8
TIMEOUT_S = 1.5
"""The time for all pods together. The command reads the missing ones itself."""

MAX_BYTES = 128 << 10
"""Larger statuses, from hundreds of Services in each namespace, could exhaust the agent's memory."""


def create_page(query: Mapping[str, str]) -> Page:
    """Return new statuses by UID, for a query with pairs ``UID=ADDRESS``. Omit the pods that don't answer."""
    try:
        urls = {uid: URL.format(address=IPv4Address(address), uid=UUID(uid)) for uid, address in query.items()}
    except ValueError as error:
        raise QueryError("each parameter must be a pod's UID with its IPv4 address") from error
    deadline = monotonic() + TIMEOUT_S
    with ThreadPoolExecutor(THREADS) as pool:
        reads = {uid: pool.submit(_read, url, deadline) for uid, url in urls.items()}
    return create_json_page({uid: status for uid, read in reads.items() if (status := read.result())})


def _read(url: str, deadline: float) -> dict[str, Any] | None:
    if (left_s := deadline - monotonic()) > 0:
        with suppress(ProgramError):
            response = pod_http.request(url, timeout_s=left_s, limit=MAX_BYTES)
            if response.status == HTTPStatus.OK:
                return response.parse_object("the proxy")
    return None
