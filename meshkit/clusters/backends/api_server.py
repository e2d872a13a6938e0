"""Hold the address of an API server, and the current credentials and connections for it."""

from __future__ import annotations

import ssl
import threading
import warnings
from dataclasses import dataclass, field
from typing import Any

import urllib3
from kubernetes import client

from meshkit.clusters.backends import api_client, proxy, tls, tls_pools
from meshkit.clusters.backends.credentials import Credential, Login, create_entry_error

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
class Session:
    """A credential, and the headers and the client that use it. Header names can repeat."""

    credential: Credential
    headers: tuple[tuple[str, str], ...] = field(repr=False)
    tls: ssl.SSLContext | None
    client: client.ApiClient
    pool: urllib3.PoolManager

    def take_idle_socket(self, url: str) -> ssl.SSLSocket | None:
        """Return an idle connection to the server for a WebSocket, which saves two round trips."""
        pool = self.pool.connection_from_url(url)
        return pool.take_idle_socket() if isinstance(pool, tls_pools.TlsPool) else None


class ApiServer:
    """The API server of a kubeconfig context. Threads can share it."""

    def __init__(self, context: str, endpoint: Endpoint, login: Login) -> None:
        """Log in, or raise MeshkitError."""
        self.endpoint = endpoint
        self._context = context
        self._login = login
        self._lock = threading.Lock()
        self._session = self._create_session(login.get(), None)

    def get_session(self) -> Session:
        """Return the session for the next request. Renew expired credentials, in one thread at a time."""
        with self._lock:
            if (credential := self._login.get()) != self._session.credential:
                self._session = self._create_session(credential, self._session)
            return self._session

    def get_certificate(self) -> bytes:
        """Return the client certificate that was used last, without renewing it."""
        return self._session.credential.certificate

    def discard(self, session: Session) -> bool:
        """Stop using a session that the server rejected. Return whether another try can succeed."""
        with self._lock:
            return self._login.discard(session.credential)

    def _create_session(self, credential: Credential, old: Session | None) -> Session:
        headers = self.endpoint.headers
        if credential.header and "Authorization" not in dict(headers):
            headers += (("Authorization", credential.header),)
        if old and (old.credential.certificate, old.credential.key) == (credential.certificate, credential.key):
            return Session(credential, headers, old.tls, old.client, old.pool)
        context = self._create_tls_context(credential) if self.endpoint.is_https else None
        pool = create_pool(self.endpoint, context)
        return Session(
            credential=credential,
            headers=headers,
            tls=context,
            client=api_client.create_client(self.endpoint.url, pool),
            pool=pool,
        )

    def _create_tls_context(self, credential: Credential) -> ssl.SSLContext:
        context = tls.create_context(self.endpoint.ca, insecure=self.endpoint.insecure)
        if self.endpoint.ca and not context.cert_store_stats()["x509"]:
            raise create_entry_error(self._context, "the certificate authority has no certificate in PEM format")
        if credential.certificate and (problem := tls.add_identity(context, credential.certificate, credential.key)):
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
        options["proxy_ssl_context"] = tls.create_context(endpoint.ca, insecure=endpoint.insecure)
    if endpoint.proxy:
        return proxy.create_pool(endpoint.proxy, options)
    return tls_pools.use_tls_pools(urllib3.PoolManager(**options))


def _get_connection_options(endpoint: Endpoint) -> dict[str, Any]:
    """Return the official client's options for connections, with the TCP keepalives of Kubernetes' Go client."""
    configuration = client.Configuration(proxy="", no_proxy="")  # its pools don't support all of kubectl's proxies
    configuration.verify_ssl = not endpoint.insecure
    configuration.tls_server_name = endpoint.server_name or None
    configuration.connection_pool_maxsize = IDLE_CONNECTIONS
    configuration.keep_alive = True
    options = client.ApiClient(configuration).rest_client.pool_manager.connection_pool_kw
    return {name: value for name, value in options.items() if value is not None}
