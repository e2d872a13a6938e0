"""Connect to API servers through HTTP and SOCKS5 proxies, with the same rules as kubectl.

The SOCKS5 handshake is here, because libraries refuse logins that kubectl accepts. PySocks 1.7 fails above 127 bytes
and without a password, and python-socks 3.2 with letters outside of ASCII.
"""

from __future__ import annotations

import ipaddress
import socket
from collections.abc import Mapping
from contextlib import suppress
from typing import Any
from urllib.parse import SplitResult, unquote, urlsplit
from urllib.request import getproxies_environment

import urllib3
from urllib3.connection import HTTPConnection

from meshkit.base.errors import UsageError
from meshkit.base.protocols.proxy_exceptions import LOOPBACK, is_exempt
from meshkit.clusters.backends import server_connections
from meshkit.clusters.backends.server_connections import SocksError

SOCKS = ("socks5", "socks5h")
DEFAULT_PORTS = {"http": 80, "https": 443} | dict.fromkeys(SOCKS, 1080)

# Methods of authentication and types of addresses in SOCKS5 (RFC 1928).
NO_LOGIN = 0
PASSWORD = 2
IPV4 = 1
NAME = 3
IPV6 = 4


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

    class SocksConnection(HTTPConnection):
        def _new_conn(self) -> socket.socket:
            try:
                return connect_socks(proxy, self.host, self.port, float(self.timeout or 0))
            except OSError as error:
                raise urllib3.exceptions.ProxyError("SOCKS5", error) from error

    class SocksTlsConnection(SocksConnection, server_connections.TlsConnection):
        pass

    class SocksPool(urllib3.HTTPConnectionPool):
        ConnectionCls = SocksConnection

    class SocksTlsPool(server_connections.TlsPool):
        ConnectionCls = SocksTlsConnection

    pool = urllib3.PoolManager(**options)
    pool.pool_classes_by_scheme = {"http": SocksPool, "https": SocksTlsPool}
    return pool


def connect_socks(proxy: SplitResult, host: str, port: int, timeout_s: float) -> socket.socket:
    """Return a connection through a SOCKS5 proxy, which resolves the host name. Raise OSError if that fails."""
    connection = socket.create_connection((proxy.hostname, get_port(proxy)), timeout_s)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    try:
        _log_in(connection, get_login(proxy))
        connection.sendall(b"\5\1\0" + _encode_host(host) + port.to_bytes(2))
        _, failure, _, kind = _receive(connection, 4)
        if failure:
            raise SocksError(f"the proxy can't connect to {host} (SOCKS5 reply {failure})")  # noqa: TRY301
        _receive(connection, ({IPV4: 4, IPV6: 16}.get(kind) or _receive(connection, 1)[0]) + 2)
    except BaseException:
        connection.close()
        raise
    return connection


def _log_in(connection: socket.socket, login: tuple[str, str] | None) -> None:
    connection.sendall(b"\5" + _with_length(bytes((NO_LOGIN, PASSWORD) if login else (NO_LOGIN,))))
    method = _receive(connection, 2)[1]
    if login and method == PASSWORD:  # RFC 1929
        connection.sendall(b"\1" + b"".join(_with_length(part.encode()) for part in login))
        if _receive(connection, 2)[1]:
            raise SocksError("the proxy rejected the user or the password")
    elif method != NO_LOGIN:
        raise SocksError("the proxy requires a login")


def _encode_host(host: str) -> bytes:
    try:
        packed = ipaddress.ip_address(host).packed
    except ValueError:
        return bytes((NAME,)) + _with_length(host.encode("idna"))
    return bytes((IPV6 if ":" in host else IPV4,)) + packed


def _with_length(field: bytes) -> bytes:
    return bytes((len(field),)) + field


def _receive(connection: socket.socket, size: int) -> bytes:
    received = b""
    while len(received) < size:
        if not (part := connection.recv(size - len(received))):
            raise SocksError("the proxy closed the connection")
        received += part
    return received
