"""Connect to API servers through HTTP and SOCKS5 proxies, with the same rules as kubectl.

PySocks opens the SOCKS5 connections of both requests and WebSockets. It sends a login only with a password, and only
up to 127 bytes of each. python-socks has a higher limit, but refuses letters outside of ASCII, and websocket-client
would import its two dozen modules in each command.
"""

from __future__ import annotations

import socket
from collections.abc import Mapping
from contextlib import suppress
from typing import Any
from urllib.parse import SplitResult, unquote, urlsplit
from urllib.request import getproxies_environment

import socks
import urllib3
from urllib3.connection import HTTPConnection

from meshkit.base.errors import UsageError
from meshkit.base.protocols.proxy_exceptions import LOOPBACK, is_exempt
from meshkit.clusters.backends import server_connections
from meshkit.clusters.backends.server_connections import SocksError

SOCKS = ("socks5", "socks5h")
DEFAULT_PORTS = {"http": 80, "https": 443} | dict.fromkeys(SOCKS, 1080)


def choose(server: str, proxy_url: str) -> str:
    """Return the URL of the proxy for an API server, or an empty string. ``proxy_url`` is from the kubeconfig.

    NO_PROXY applies only to proxies from the environment. Raise UsageError if the URL is invalid.
    """
    target = urlsplit(server)
    variables = getproxies_environment()
    exceptions = f"{LOOPBACK},{variables.get('no', '')}"
    is_direct = is_exempt(target.hostname or "localhost", exceptions, port=get_port(target), like_go=True)
    url = proxy_url or ("" if is_direct else variables.get(target.scheme, ""))
    if not url:
        return ""
    with suppress(ValueError):  # its text can contain the password
        proxy = urlsplit(url if "://" in url else f"http://{url}")
        if proxy.hostname and proxy.scheme in DEFAULT_PORTS and proxy.port != 0:
            return proxy.geturl()
    raise UsageError(
        f"{'proxy-url in the kubeconfig' if proxy_url else f'{target.scheme.upper()}_PROXY'} is not a valid proxy URL",
        hint="use a URL such as http://HOST:PORT or socks5://USER:PASSWORD@HOST:PORT",
    )


def get_port(url: SplitResult) -> int:
    """Return a URL's port, or the default port of its scheme."""
    return url.port or DEFAULT_PORTS.get(url.scheme, 0)


def get_login(proxy: SplitResult) -> tuple[str, str] | None:
    """Return the user and the password in a proxy's URL, or None."""
    return (unquote(proxy.username), unquote(proxy.password or "")) if proxy.username else None


class _ProxyPool(urllib3.ProxyManager):
    """A pool that keeps repeated headers. For http:// servers, urllib3 would join the groups to impersonate."""

    def _set_proxy_headers(self, url: str, headers: Mapping[str, str] | None = None) -> Mapping[str, str]:
        return headers or super()._set_proxy_headers(url)


def create_pool(url: str, options: dict[str, Any]) -> urllib3.PoolManager:
    """Return a connection pool that uses a proxy. ``options`` are those of a pool without a proxy."""
    proxy = urlsplit(url)
    if proxy.scheme not in SOCKS:
        login = get_login(proxy)
        headers = (
            urllib3.make_headers(proxy_basic_auth=":".join(login), proxy_basic_auth_encoding="utf-8") if login else {}
        )
        address = f"{proxy.scheme}://{proxy.netloc.rpartition('@')[2]}"
        return server_connections.use_tls_pools(_ProxyPool(address, proxy_headers=headers, **options))

    class Connection(HTTPConnection):
        def _new_conn(self) -> socket.socket:
            try:
                return connect_socks(proxy, self.host, self.port, float(self.timeout or 0))
            except OSError as error:
                raise urllib3.exceptions.ProxyError("SOCKS5", error) from error

    class TlsConnection(Connection, server_connections.TlsConnection):
        pass

    class Pool(urllib3.HTTPConnectionPool):
        ConnectionCls = Connection

    class TlsPool(server_connections.TlsPool):
        ConnectionCls = TlsConnection

    pool = urllib3.PoolManager(**options)
    pool.pool_classes_by_scheme = {"http": Pool, "https": TlsPool}
    return pool


def connect_socks(proxy: SplitResult, host: str, port: int, timeout_s: float) -> socket.socket:
    """Return a connection through a SOCKS5 proxy, which resolves the host name. Raise OSError if that fails."""
    user, password = get_login(proxy) or (None, None)
    try:
        connection: socket.socket = socks.create_connection(
            (host, port),
            timeout_s,
            proxy_type=socks.SOCKS5,
            proxy_addr=proxy.hostname,
            proxy_port=get_port(proxy),
            proxy_username=user,
            proxy_password=password,
            socket_options=HTTPConnection.default_socket_options,
        )
    except socks.ProxyError as error:
        raise _convert_socks_error(error.socket_err or error, host, has_login=bool(password)) from None
    return connection


def _convert_socks_error(cause: OSError, host: str, *, has_login: bool) -> OSError:
    """Return the error of the socket, or one that says why the proxy has refused."""
    if isinstance(cause, socks.SOCKS5AuthError):
        return SocksError("the proxy rejected the user or the password" if has_login else "the proxy requires a login")
    if isinstance(cause, socks.SOCKS5Error):
        return SocksError(f"the proxy can't connect to {host} (SOCKS5 reply {cause})")
    if isinstance(cause, socks.ProxyError):
        return SocksError("the proxy closed the connection, or doesn't speak SOCKS5")
    return cause
