"""Open WebSockets to the API server for port forwards and exec, with the kubeconfig's TLS and proxy settings."""

from __future__ import annotations

import ssl
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from time import monotonic
from typing import Any
from urllib.parse import urlsplit

import websocket

from meshkit.backends import kube_errors, proxy, tls
from meshkit.errors import UsageError

CONNECT_S, STALLED_S = 5.0, 15.0
"""Timeouts in seconds. CONNECT_S limits each step of connecting. STALLED_S limits each read or write afterwards."""

PING_S = 15.0

FAILURES = (websocket.WebSocketException, OSError, ValueError)
"""Exceptions that websocket-client raises. WebSocketBadStatusException means that the API server rejected a request."""
_DIRECT = {"http_proxy_host": "unused", "http_no_proxy": ["*"]}  # without a host, the library reads HTTPS_PROXY


@dataclass(frozen=True)
class PodChannel:
    """Open WebSockets to a pod's ``exec`` or ``portforward`` subresource.

    ``headers`` returns HTTP headers with the current credentials.
    """

    configuration: Any
    url: str
    headers: Callable[[], dict[str, str]]
    context: str
    pod: str

    def connect(self, protocols: Sequence[str], timeout_s: float = CONNECT_S) -> Any:
        """Open a WebSocket or raise MeshkitError. ``timeout_s`` applies to TCP, TLS and the response separately."""
        try:
            return _connect(self.configuration, self.url, self.headers(), protocols, timeout_s)
        except FAILURES as error:
            host, certificate = self.configuration.host, self.configuration.cert_file
            raise kube_errors.create_channel_error(self.context, host, self.pod, certificate, error) from error


def _connect(configuration: Any, url: str, headers: dict[str, str], protocols: Sequence[str], timeout_s: float) -> Any:
    options: dict[str, Any] = {}
    if url.startswith("https:"):  # loading the default certificates takes 60 ms
        options["sslopt"] = {
            "context": tls.create_context(configuration),
            "server_hostname": configuration.tls_server_name,
        }
    options |= _create_proxy_options(configuration, timeout_s) if configuration.proxy else _DIRECT
    connection = websocket.create_connection(
        url.replace("http", "ws", 1),
        timeout=timeout_s,
        header=[f"{name}: {value}" for name, value in headers.items()],
        subprotocols=list(protocols),
        suppress_origin=True,
        redirect_limit=0,  # the library would send the credentials to any server, even without TLS
        **options,
    )
    connection.settimeout(STALLED_S)
    return connection


def _create_proxy_options(configuration: Any, timeout_s: float) -> dict[str, Any]:
    url, server = urlsplit(configuration.proxy), urlsplit(configuration.host)
    if url.scheme in proxy.SOCKS:
        host = server.hostname or ""
        with proxy.connect_socks(url, host, proxy.get_port(server), timeout_s) as connection:
            name = configuration.tls_server_name or host
            return {"socket": tls.create_context(configuration).wrap_socket(connection, server_hostname=name)}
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
