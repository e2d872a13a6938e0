"""Send requests to an API server with the ApiClient of the official Kubernetes library.

The library builds the URL, encodes the body and sends the request. It doesn't decode the response, because its
exceptions for error statuses contain the response's headers and body.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import urllib3
from kubernetes import client

JSON = "application/json"
USER_AGENT = "meshkit"


@dataclass(frozen=True)
class Request:
    """A REST request. ``path`` is already escaped, and ``body`` consists of JSON values.

    ``is_idempotent`` marks a write that has the same result if it arrives twice.
    """

    method: str
    path: str
    body: Any = field(default=None, repr=False)
    query: Mapping[str, str] = field(default_factory=dict)
    content_type: str = JSON
    accept: str = JSON
    is_idempotent: bool = False

    @property
    def is_repeatable(self) -> bool:
        """Return whether the request may arrive twice."""
        return self.is_idempotent or self.method == "GET" or "dryRun" in self.query


def create_client(url: str, pool: urllib3.PoolManager) -> client.ApiClient:
    """Return the library's client for a server, with a pool that has the kubeconfig's TLS and proxy settings."""
    api_client = client.ApiClient(client.Configuration(host=url, proxy="", no_proxy=""))
    api_client.user_agent = USER_AGENT
    api_client.rest_client.pool_manager = _SingleAttempts(pool)
    return api_client


def send(
    api_client: client.ApiClient, request: Request, login: Sequence[tuple[str, str]], timeout: urllib3.Timeout
) -> urllib3.BaseHTTPResponse:
    """Send a request with the headers in ``login``, and return any response before its body arrives.

    Raise urllib3's HTTPError if no response arrives.
    """
    own_headers = {"Accept": request.accept, "Accept-Encoding": "gzip"}
    if request.body is not None:
        own_headers["Content-Type"] = request.content_type
    # The body skips this step, which would send the attributes of any object, also of one that hides a secret.
    method, url, library_headers, _, _ = api_client.param_serialize(
        request.method, request.path, query_params=dict(request.query), header_params=own_headers
    )
    # The library's dict can't repeat Impersonate-Group. Kubernetes reads names as UTF-8, and urllib3 sends Latin-1.
    headers = urllib3.HTTPHeaderDict(library_headers)
    headers.extend([(name, value.encode().decode("latin-1")) for name, value in login])
    try:
        answer = api_client.call_api(
            method,
            url,
            header_params=headers,
            body=request.body,
            _request_timeout=(timeout.connect_timeout, timeout.read_timeout),
        )
    except client.ApiException as error:
        if not isinstance(cause := error.__context__, urllib3.exceptions.SSLError):
            raise
        raise cause from cause.__cause__  # the library keeps only the text of a TLS error
    response: urllib3.BaseHTTPResponse = answer.response
    return response


@dataclass(frozen=True)
class _SingleAttempts:
    """A pool that neither repeats requests nor follows redirects.

    With the library's setting ``retries``, urllib3 would still parse the header Location, and fail if it is invalid.
    """

    pool: urllib3.PoolManager

    def request(self, method: str, url: str, **options: Any) -> urllib3.BaseHTTPResponse:
        return self.pool.request(method, url, retries=False, redirect=False, **options)

    def clear(self) -> None:
        self.pool.clear()
