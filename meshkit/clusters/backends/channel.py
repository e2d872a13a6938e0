"""Open WebSockets to the API server for port forwards and exec, with the kubeconfig's TLS and proxy settings."""

from __future__ import annotations

import ssl
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from time import monotonic
from typing import Any
from urllib.parse import urlsplit

import websocket

from meshkit.base.errors import UsageError
from meshkit.base.process.repeats import repeat
from meshkit.clusters.backends import kube_errors, proxy
from meshkit.clusters.backends.api_server import ApiServer, Endpoint, Session

# Timeouts in seconds. CONNECT_S limits each step of connecting. STALLED_S limits each read or write afterwards.
CONNECT_S = 5.0
STALLED_S = 15.0

PING_S = 15.0

FAILURES = (websocket.WebSocketException, OSError, ValueError)
"""Exceptions that websocket-client raises. WebSocketBadStatusException means that the API server rejected a request."""
_DIRECT = {"http_proxy_host": "unused", "http_no_proxy": ["*"]}  # without a host, the library reads HTTPS_PROXY


@dataclass(frozen=True)
class PodChannel:
    """Open WebSockets to a pod's ``exec`` or ``portforward`` subresource."""

    server: ApiServer
    path: str
    context: str
    pod: str

    def connect(self, protocols: Sequence[str], timeout_s: float = CONNECT_S) -> Any:
        """Open a WebSocket or raise MeshkitError. ``timeout_s`` applies to TCP, TLS and the response separately."""
        return repeat(partial(self._open, protocols, timeout_s))

    def _open(self, protocols: Sequence[str], timeout_s: float, *, may_renew: bool = True) -> Any:
        """Open a WebSocket. Try again if the server rejects a credential that can be renewed."""
        endpoint = self.server.endpoint
        session = self.server.get_session()
        try:
            return _connect(endpoint, session, self.path, protocols, timeout_s)
        except FAILURES as error:
            is_rejected = getattr(error, "status_code", None) == kube_errors.UNAUTHORIZED
            if is_rejected and self.server.discard(session) and may_renew:
                return self._open(protocols, timeout_s, may_renew=False)
            certificate = session.credential.certificate
            raise kube_errors.create_channel_error(self.context, endpoint.url, self.pod, certificate, error) from error


def _connect(endpoint: Endpoint, session: Session, path: str, protocols: Sequence[str], timeout_s: float) -> Any:
    options: dict[str, Any] = {"sslopt": {"context": session.tls, "server_hostname": endpoint.server_name}}
    if idle := session.take_idle_socket(endpoint.url):
        idle.settimeout(timeout_s)
        options["socket"] = idle
    else:
        options |= _create_proxy_options(endpoint, session, timeout_s) if endpoint.proxy else _DIRECT
    connection = websocket.create_connection(
        endpoint.url.replace("http", "ws", 1) + path,
        timeout=timeout_s,
        header=[f"{name}: {value}" for name, value in session.headers],
        subprotocols=list(protocols),
        suppress_origin=True,
        redirect_limit=0,  # the library would send the credentials to any server, even without TLS
        **options,
    )
    connection.settimeout(STALLED_S)
    return connection


def _create_proxy_options(endpoint: Endpoint, session: Session, timeout_s: float) -> dict[str, Any]:
    url = urlsplit(endpoint.proxy)
    server = urlsplit(endpoint.url)
    if url.scheme in proxy.SOCKS:
        host = server.hostname or ""
        with proxy.connect_socks(url, host, proxy.get_port(server), timeout_s) as connection:
            if session.tls is None:
                return {"socket": connection.dup()}
            return {"socket": session.tls.wrap_socket(connection, server_hostname=endpoint.server_name or host)}
    if url.scheme == "https":  # the library would send the proxy's password without TLS
        raise UsageError("can't connect to pods through an https:// proxy", hint="use an http:// or socks5:// proxy")
    return {
        "http_proxy_host": url.hostname,
        "http_proxy_port": proxy.get_port(url),
        "http_proxy_auth": proxy.get_login(url),
        "http_no_proxy": [""],  # otherwise, the library reads NO_PROXY
    }


def has_buffered_data(connection: Any) -> bool:
    """Return whether the TLS library has buffered data. Selectors don't report such data."""
    sock = connection.sock
    return isinstance(sock, ssl.SSLSocket) and sock.pending() > 0


class KeepAlive:
    """Send pings over a quiet WebSocket, as kubectl does.

    The library's TCP keepalives don't pass proxies and load balancers that end TCP. Many of these close a connection
    after 60 seconds without data.
    """

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._due = monotonic() + PING_S

    def ping_if_due(self) -> float:
        """Send a ping if it is due, and return the seconds until the next one. Reads report a lost connection."""
        if monotonic() >= self._due:
            self._due = monotonic() + PING_S
            with suppress(*FAILURES):
                self._connection.ping()
        return max(0.0, self._due - monotonic())

    def postpone(self) -> None:
        """Delay the next ping, because data has arrived."""
        self._due = monotonic() + PING_S
