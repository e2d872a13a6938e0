"""Hold the address of an API server, and the current credentials and connections for it.

An ``ApiServer`` asks its login for the credential before each request. A new token changes only the headers, but a new
client certificate needs new connections. A ``ServerSession`` keeps these parts together.

The ApiClient of the official Kubernetes library builds the URL, encodes the body and sends the request. It doesn't
decode the response, because its exceptions for error statuses contain the response's headers and body.
"""

from __future__ import annotations

import ssl
import threading
import warnings
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import urllib3
from kubernetes import client

from meshkit.clusters.backends import server_connections
from meshkit.clusters.backends.static_credentials import Credential, Login, create_entry_error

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


def send_request(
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


IDLE_CONNECTIONS = 32


@dataclass(frozen=True)
class Endpoint:
    """The settings of a server. ``ca`` has PEM certificates that replace the system's CAs."""

    url: str
    proxy: str = field(default="", repr=False)
    headers: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    ca: bytes = field(default=b"", repr=False)
    insecure: bool = False
    server_name: str = ""

    @property
    def is_https(self) -> bool:
        """Return whether connections use TLS."""
        return self.url.startswith("https:")


@dataclass(frozen=True)
class ServerSession:
    """A credential, and the headers and the client that use it. Header names can repeat."""

    credential: Credential
    headers: tuple[tuple[str, str], ...] = field(repr=False)
    tls: ssl.SSLContext | None
    client: client.ApiClient
    pool: urllib3.PoolManager

    def take_idle_socket(self, url: str) -> ssl.SSLSocket | None:
        """Return an idle connection to the server for a WebSocket, which saves two round trips."""
        pool = self.pool.connection_from_url(url)
        return pool.take_idle_socket() if isinstance(pool, server_connections.TlsPool) else None


class ApiServer:
    """The API server of a kubeconfig context. Threads can share it."""

    def __init__(self, context: str, endpoint: Endpoint, login: Login) -> None:
        """Log in, or raise MeshkitError."""
        self.endpoint = endpoint
        self._context = context
        self._login = login
        self._lock = threading.Lock()
        self._session = self._create_session(login.get(), None)

    def get_session(self) -> ServerSession:
        """Return the session for the next request. Renew expired credentials, in one thread at a time."""
        with self._lock:
            if (credential := self._login.get()) != self._session.credential:
                self._session = self._create_session(credential, self._session)
            return self._session

    def get_certificate(self) -> bytes:
        """Return the client certificate that was used last, without renewing it."""
        return self._session.credential.certificate

    def discard(self, session: ServerSession) -> bool:
        """Stop using a session that the server rejected. Return whether another try can succeed."""
        with self._lock:
            return self._login.discard(session.credential)

    def _create_session(self, credential: Credential, old: ServerSession | None) -> ServerSession:
        headers = self.endpoint.headers
        if credential.header and "Authorization" not in dict(headers):
            headers += (("Authorization", credential.header),)
        if old and (old.credential.certificate, old.credential.key) == (credential.certificate, credential.key):
            return ServerSession(credential, headers, old.tls, old.client, old.pool)
        context = self._create_tls_context(credential) if self.endpoint.is_https else None
        pool = create_pool(self.endpoint, context)
        return ServerSession(
            credential=credential,
            headers=headers,
            tls=context,
            client=create_client(self.endpoint.url, pool),
            pool=pool,
        )

    def _create_tls_context(self, credential: Credential) -> ssl.SSLContext:
        context = server_connections.create_context(self.endpoint.ca, insecure=self.endpoint.insecure)
        if self.endpoint.ca and not context.cert_store_stats()["x509"]:
            raise create_entry_error(self._context, "the certificate authority has no certificate in PEM format")
        if credential.certificate and (
            problem := server_connections.add_identity(context, credential.certificate, credential.key)
        ):
            raise create_entry_error(self._context, problem)
        return context


def create_pool(endpoint: Endpoint, context: ssl.SSLContext | None) -> urllib3.PoolManager:
    """Return a connection pool with an endpoint's proxy and a TLS context."""
    options = _get_connection_options(endpoint)
    if context:
        options["ssl_context"] = context
    if endpoint.insecure:  # urllib3 would warn about each request
        warnings.filterwarnings("ignore", category=urllib3.exceptions.InsecureRequestWarning)
    if endpoint.proxy.startswith("https:"):
        options["proxy_ssl_context"] = server_connections.create_context(endpoint.ca, insecure=endpoint.insecure)
    if endpoint.proxy:
        return server_connections.create_proxy_pool(endpoint.proxy, options)
    return server_connections.use_tls_pools(urllib3.PoolManager(**options))


def _get_connection_options(endpoint: Endpoint) -> dict[str, Any]:
    """Return the official client's options for connections, with the TCP keepalives of Kubernetes' Go client."""
    configuration = client.Configuration(proxy="", no_proxy="")  # its pools don't support all of kubectl's proxies
    configuration.verify_ssl = not endpoint.insecure
    configuration.tls_server_name = endpoint.server_name or None
    configuration.connection_pool_maxsize = IDLE_CONNECTIONS
    configuration.keep_alive = True
    options = client.ApiClient(configuration).rest_client.pool_manager.connection_pool_kw
    return {name: value for name, value in options.items() if value is not None}
