"""Serve the page ``/pods``, which tests the addresses of one port and returns the results by ``HOST:PORT``.

Users who may only diagnose can read this page. So it takes no address, method or header, and returns no response body.
Its parameters are the port's ``key``, the addresses as ``to``, and the ``test``.
"""

from __future__ import annotations

import re
import threading
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from http import HTTPStatus

from meshkit.base.pod.errors import StatusError
from meshkit.base.pod.server import Page, create_json_page, create_text_page
from meshkit.services.expose.pod import timed_calls
from meshkit.services.expose.pod.names import DRAINED
from meshkit.services.expose.pod.trial_requests import format_request
from meshkit.services.expose.pod.view import Export, Import, Json, View

PAGE = "/pods"

PODS = "pods"
IMPORT = "import"
ENTRANCES = "entrances"
"""The values of ``to``: a served port's pods, a called port's name, or the Service's and the proxies' addresses."""

CONNECT = "connect"
CALL = "call"
"""The values of ``test``: a connection, or a request for ``path``. On TCP ports, a call waits for a greeting."""

UNKNOWN_PORT = HTTPStatus.CONFLICT
"""Status 404 means that a proxy lacks the whole page."""

MAX_ADDRESSES = 10
MAX_PAGES = 16
QUEUE_S = 2.0
"""How many pages run at the same time, and how long another one waits."""

HTTP_LISTEN_S = 0.05
"""The wait for a greeting on a port whose server should send none."""

PATH = re.compile(r"/[!-~]*")
"""A space or a line break would let a path add headers or a second request."""

Query = Mapping[str, str]


class DirectTester:
    """The handler of the page."""

    def __init__(self, get_view: Callable[[], View]) -> None:
        self._get_view = get_view
        self._pages = threading.BoundedSemaphore(MAX_PAGES)

    def __call__(self, query: Query) -> Page:
        """Run the tests, or return the reason for a refusal as text."""
        if not self._pages.acquire(timeout=QUEUE_S):
            return create_text_page("too many other tests are in progress", HTTPStatus.TOO_MANY_REQUESTS)
        try:
            return create_json_page(_run(self._get_view(), query))
        except StatusError as error:
            return create_text_page(str(error), error.status)
        finally:
            self._pages.release()


def list_addresses(view: View, export: Export) -> list[str]:
    """Return the first ready addresses of a served port as ``HOST:PORT``."""
    found = [(export["host"], export["port"])] if export["host"] else view.find_endpoints(export)
    return [f"{host}:{port}" for host, port in found[:MAX_ADDRESSES]]


def _run(view: View, query: Query) -> Json:
    to = query.get("to", PODS)
    for export in view.exports:
        if export["key"] == query.get("key") and to == PODS:
            return _test_export(view, export, query)
    for port in view.imports:
        if port["key"] == query.get("key") and to in (IMPORT, ENTRANCES):
            addresses = [f"{port['hostname']}:{port['port']}"] if to == IMPORT else _list_entrances(view, port)
            return _test_each(_choose_test(port, port["hostname"], query), addresses)
    raise StatusError("the proxy's configuration lacks this port", UNKNOWN_PORT)


def _list_entrances(view: View, port: Import) -> list[str]:
    found = [f"{host}:{port['listen']}" for host, _ in view.find_proxies()]
    if cluster_ip := view.services.get(port["service"], {}).get("clusterIP"):
        found.append(f"{cluster_ip}:{port['port']}")
    return found


def _test_export(view: View, export: Export, query: Query) -> Json:
    addresses = list_addresses(view, export)
    if query.get("test") == CALL and (refusal := _find_refusal(view, export)):
        raise StatusError(refusal, HTTPStatus.FORBIDDEN)
    return _test_each(_choose_test(export, export.get("hostname", export["name"]), query), addresses)


def _find_refusal(view: View, export: Export) -> str:
    """Return why the pods must get no direct request, or an empty string."""
    if export["jwt"]:
        return "a direct request would bypass the check of JWTs"
    if view.get_state(export) == DRAINED:
        return "a direct request would bypass a drain"
    if not any(map(view.is_allowed, export["callers"])):
        return "a direct request would bypass the intentions"
    if export["protocol"] not in ("http", "tcp"):
        return "the pods of this port expect HTTP/2"
    return ""


def _choose_test(port: Import | Export, hostname: str, query: Query) -> Callable[[str], Json]:
    test = query.get("test", CONNECT)
    is_tcp = port["protocol"] == "tcp"
    if test == CONNECT:
        return partial(timed_calls.connect, listen_s=timed_calls.LISTEN_S if is_tcp else HTTP_LISTEN_S)
    if test != CALL or query.get("to") == ENTRANCES:
        raise StatusError("these addresses have no such test", HTTPStatus.BAD_REQUEST)
    if is_tcp:
        return timed_calls.connect
    path = query.get("path", "/")
    if not PATH.fullmatch(path):
        raise StatusError("path must start with / and be percent-encoded", HTTPStatus.BAD_REQUEST)
    return partial(timed_calls.send, format_request(hostname, port["port"], port["protocol"], path).encode())


def _test_each(test: Callable[[str], Json], addresses: Sequence[str]) -> Json:
    with ThreadPoolExecutor(MAX_ADDRESSES) as pool:
        return dict(zip(addresses, pool.map(test, addresses), strict=True))
