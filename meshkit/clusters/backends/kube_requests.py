"""Send requests to an API server, and repeat them without applying a write twice.

``Requests`` sends a request again in three cases. The server has rejected a credential that can be renewed. The server
asks for it with the header Retry-After, because it is overloaded, starts, shuts down or has a new CRD. Or the
connection was lost, and the request may arrive twice.

Other writes are not safe to repeat. A second create, or a second patch of one version, would report a conflict with
the first. A second delete could remove an object that a controller has re-created. So after a lost response,
``complete_write`` and ``complete_delete`` first read the object.

API servers can add warnings to any response, also to errors (KEP-1693). ``collect_warnings`` receives them.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from email.utils import parsedate_to_datetime
from functools import partial
from http import HTTPStatus
from time import monotonic, sleep, time
from typing import Any

import urllib3

from meshkit.base.errors import ConflictError, ForbiddenError, LostConnectionError, MeshkitError, NotFoundError
from meshkit.base.kubernetes import kubectl
from meshkit.base.process.repeats import repeat
from meshkit.clusters.backends import api_server, kube_errors
from meshkit.clusters.backends.api_server import ApiServer, Request, ServerSession
from meshkit.clusters.backends.client_protocols import Manifest

WARNING_HEADER = re.compile(r'299 \S+ "((?:\\.|[^\\"])*)"')
_warnings: ContextVar[list[str] | None] = ContextVar("warnings", default=None)


@contextmanager
def collect_warnings() -> Iterator[list[str]]:
    """Yield a list that receives the warnings for the requests in this ``with`` block."""
    found: list[str] = []
    token = _warnings.set(found)
    try:
        yield found
    finally:
        _warnings.reset(token)


def _report_warnings(headers: Iterable[str]) -> None:
    """Pass on the texts in the Warning headers of a response."""
    if (found := _warnings.get()) is not None:
        found += [re.sub(r"\\(.)", r"\1", text) for header in headers for text in WARNING_HEADER.findall(header)]


# The shortest wait, and the limit for all waits of one request. The federation's lock expires after 60 seconds.
MIN_WAIT_S = 1.0
MAX_TOTAL_S = 20.0


def _send_patiently(send: Callable[[], urllib3.BaseHTTPResponse]) -> urllib3.BaseHTTPResponse:
    """Return the first response that asks for no retry, or that asks for a longer wait than the limit allows."""
    left_s = MAX_TOTAL_S
    while (wait_s := _get_wait_s(response := send())) and wait_s <= left_s:
        sleep(wait_s)
        left_s -= wait_s
    return response


def _get_wait_s(response: urllib3.BaseHTTPResponse) -> float:
    """Return the seconds until the retry that the server asks for, or 0 if it asks for none."""
    is_busy = response.status == HTTPStatus.TOO_MANY_REQUESTS or response.status >= HTTPStatus.INTERNAL_SERVER_ERROR
    if not is_busy or "Retry-After" not in response.headers:
        return 0.0
    try:
        return max(MIN_WAIT_S, urllib3.Retry().parse_retry_after(response.headers["Retry-After"]))
    except (urllib3.exceptions.InvalidHeader, ValueError, OverflowError):
        return MIN_WAIT_S


OK_BELOW = 300
FRESH_S = 2.0
TIMEOUT = urllib3.Timeout(connect=kube_errors.CONNECT_S, read=kube_errors.READ_S)


class Requests:
    """The requests to the API server of a kubeconfig context."""

    def __init__(self, context: str, api: ApiServer) -> None:
        self._context = context
        self._api = api
        self._last: tuple[float, str] = (0.0, "")

    def read_clock(self) -> datetime:
        """Return the server's time, to the second. Use the header of a recent response if there is one."""
        arrived_s, date = self._last
        if date and 0 <= (age_s := time() - arrived_s) < FRESH_S:
            with suppress(ValueError):
                return parsedate_to_datetime(date).astimezone(UTC) + timedelta(seconds=round(age_s))
        return self.get_date(self.send(Request("GET", "/version")))

    def send(self, request: Request, *, stream: bool = False) -> urllib3.BaseHTTPResponse:
        """Send a request, and raise MeshkitError for an error status. ``stream`` leaves the response's body unread."""
        attempt = partial(self._send_with_login, request, stream=stream)
        response = _send_patiently(partial(repeat, attempt, is_safe=request.is_repeatable))
        _report_warnings(response.headers.getlist("Warning"))
        if response.status >= OK_BELOW:
            raise self._create_status_error(response, f"{request.method} {request.path}")
        self._last = (time(), response.headers.get("Date", ""))
        return response

    def json(self, method: str, path: str, body: Any = None, **options: Any) -> Manifest:
        """Send a request, and return the object in its response. ``options`` are fields of ``Request``."""
        return self.parse(self.send(Request(method, path, body, **options)))

    def parse(self, response: urllib3.BaseHTTPResponse) -> Manifest:
        """Return the object in a response, or raise MeshkitError."""
        try:
            answer = json.loads(response.data)
        except (ValueError, RecursionError):
            answer = None
        if not isinstance(answer, dict):
            raise kube_errors.create_response_error(self._context, self._api.endpoint.url, response.data)
        return answer

    def get_date(self, response: urllib3.BaseHTTPResponse) -> datetime:
        """Return the server's time in a response, to the second, or raise MeshkitError."""
        try:
            return parsedate_to_datetime(response.headers["Date"]).astimezone(UTC)
        except (KeyError, ValueError) as error:
            raise kube_errors.create_response_error(self._context, self._api.endpoint.url, response.data) from error

    def _send_with_login(self, request: Request, *, stream: bool) -> urllib3.BaseHTTPResponse:
        """Return any response. Send the request again if the server rejects a credential that can be renewed."""
        session = self._api.get_session()
        response = self._send_once(session, request, stream=stream)
        if response.status == HTTPStatus.UNAUTHORIZED and self._api.discard(session):
            return self._send_once(self._api.get_session(), request, stream=stream)
        return response

    def _send_once(self, session: ServerSession, request: Request, *, stream: bool) -> urllib3.BaseHTTPResponse:
        try:
            response = api_server.send_request(session.client, request, session.headers, TIMEOUT)
            if not stream or response.status >= OK_BELOW:
                response.read(cache_content=True)
        except urllib3.exceptions.HTTPError as error:
            raise kube_errors.create_transport_error(self._context, self._api.endpoint.url, error) from error
        return response

    def _create_status_error(self, response: urllib3.BaseHTTPResponse, request: str) -> MeshkitError:
        if response.status == HTTPStatus.UNAUTHORIZED and not self._api.endpoint.is_https:
            text = "the API server needs credentials, which meshkit doesn't send over http://"
            hint = f"use an https:// URL in the kubeconfig, then check access: {kubectl(self._context)} get namespaces"
            return ForbiddenError(text, hint=hint, scope=self._context)
        certificate = self._api.get_certificate()
        return kube_errors.create_status_error(self._context, response.status, response.data, request, certificate)


RESOLUTION = timedelta(seconds=1)
"""The resolution of ``creationTimestamp``."""

SET_BY_SERVER = frozenset({"resourceVersion", "creationTimestamp"})


def complete_write(requests: Requests, request: Request, object_path: str) -> Manifest:
    """Send a create or a patch that the server refuses a second time, and return the object."""
    try:
        return requests.parse(requests.send(request))
    except LostConnectionError as error:
        if error.is_final:
            raise
    return repeat(lambda: _repeat_write(requests, request, object_path))


def _repeat_write(requests: Requests, request: Request, object_path: str) -> Manifest:
    if found := _find_result(requests, request, object_path):
        return found
    try:
        return requests.parse(requests.send(request))
    except ConflictError:
        if found := _find_result(requests, request, object_path):  # the first request has arrived late
            return found
        raise


def _find_result(requests: Requests, request: Request, object_path: str) -> Manifest | None:
    """Return the object if it has the content of the request."""
    with suppress(NotFoundError, ForbiddenError):
        found = requests.json("GET", object_path)
        if has_content(found, request.body):
            return found
    return None


def has_content(found: Any, wanted: Any) -> bool:
    """Return whether a stored value has all written fields. The server adds defaults and omits empty fields."""
    if isinstance(wanted, dict) and isinstance(found, dict):
        return all(has_content(found.get(key), value) for key, value in wanted.items() if key not in SET_BY_SERVER)
    if isinstance(wanted, list) and isinstance(found, list):
        return len(found) == len(wanted) and all(map(has_content, found, wanted))
    if isinstance(wanted, dict) and found is None:
        return has_content({}, wanted)
    return bool(found == wanted) or (found is None and not wanted)


def complete_delete(requests: Requests, request: Request) -> bool:
    """Send a delete, and return whether the object existed. After a lost response, assume that it did."""
    began_s = monotonic()
    try:
        requests.parse(requests.send(request))
    except NotFoundError:
        return False
    except LostConnectionError as error:
        if error.is_final or not _repeat_delete(requests, request, began_s):
            raise
    return True


def _repeat_delete(requests: Requests, request: Request, began_s: float) -> bool:
    """Delete the object if it is older than the first request. Return False if it may be a re-created one."""
    try:
        response = requests.send(Request("GET", request.path))
    except NotFoundError:
        return True
    except ForbiddenError:
        return False
    metadata = requests.parse(response)["metadata"]
    if metadata.get("deletionTimestamp"):
        return True
    began = requests.get_date(response) - timedelta(seconds=monotonic() - began_s)
    is_older = datetime.fromisoformat(metadata["creationTimestamp"]) + RESOLUTION <= began
    preconditions = request.body.get("preconditions", {})
    if not is_older and not preconditions:
        return False
    body = request.body | {"preconditions": {"uid": metadata["uid"], **preconditions}}
    with suppress(NotFoundError):
        requests.send(replace(request, body=body, is_idempotent=True))
    return True
