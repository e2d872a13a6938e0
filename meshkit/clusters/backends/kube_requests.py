"""Send requests to an API server, and repeat those that are safe to repeat."""

from __future__ import annotations

import json
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from email.utils import parsedate_to_datetime
from functools import partial
from time import time
from typing import Any

import urllib3

from meshkit.base.errors import ForbiddenError, MeshkitError
from meshkit.base.kubernetes import kubectl
from meshkit.base.process.repeats import repeat
from meshkit.clusters.backends import api_client, api_warnings, kube_errors, retry_after
from meshkit.clusters.backends.api_client import Request
from meshkit.clusters.backends.api_server import ApiServer, Session
from meshkit.clusters.backends.base.kube import Manifest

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
        response = retry_after.send_patiently(partial(repeat, attempt, is_safe=request.is_repeatable))
        api_warnings.report(response.headers.getlist("Warning"))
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
        if response.status == kube_errors.UNAUTHORIZED and self._api.discard(session):
            return self._send_once(self._api.get_session(), request, stream=stream)
        return response

    def _send_once(self, session: Session, request: Request, *, stream: bool) -> urllib3.BaseHTTPResponse:
        try:
            response = api_client.send(session.client, request, session.headers, TIMEOUT)
            if not stream or response.status >= OK_BELOW:
                response.read(cache_content=True)
        except urllib3.exceptions.HTTPError as error:
            raise kube_errors.create_transport_error(self._context, self._api.endpoint.url, error) from error
        return response

    def _create_status_error(self, response: urllib3.BaseHTTPResponse, request: str) -> MeshkitError:
        if response.status == kube_errors.UNAUTHORIZED and not self._api.endpoint.is_https:
            text = "the API server needs credentials, which meshkit doesn't send over http://"
            hint = f"use an https:// URL in the kubeconfig, then check access: {kubectl(self._context)} get namespaces"
            return ForbiddenError(text, hint=hint, scope=self._context)
        certificate = self._api.get_certificate()
        return kube_errors.create_status_error(self._context, response.status, response.data, request, certificate)
