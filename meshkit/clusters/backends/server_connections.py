"""Open connections to servers as kubectl and Consul do, and tell why a connection failed.

The TLS contexts accept the same CAs as Go does, on all versions of Python. The pools extend those of urllib3, which
raises the same exceptions if a connection ends during the handshake and after a request. Only in the first case, no
request can have arrived, so callers can repeat any write. The pools also hand idle connections over to WebSockets.

Connections to API servers use HTTP and SOCKS5 proxies with the same rules as kubectl. The SOCKS5 handshake is here,
because libraries refuse logins that kubectl accepts. PySocks 1.7 fails above 127 bytes and without a password, and
python-socks 3.2 with letters outside of ASCII.

The texts of urllib3 and websocket-client can quote any data. So ``describe_failure`` uses only the types and codes of
an exception and its causes.
"""

from __future__ import annotations

import http.client
import ipaddress
import os
import re
import socket
import ssl
import tempfile
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import SplitResult, unquote, urlsplit
from urllib.request import getproxies_environment

import urllib3
from urllib3 import exceptions
from urllib3.connection import HTTPConnection, HTTPSConnection
from urllib3.util import ssl_
from websocket import WebSocketAddressException, WebSocketConnectionClosedException, WebSocketTimeoutException

from meshkit.base.errors import UsageError
from meshkit.base.protocols.proxy_exceptions import LOOPBACK, is_exempt

_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----[\sA-Za-z0-9+/=]+-----END CERTIFICATE-----")


def verify_like_go(context: ssl.SSLContext) -> ssl.SSLContext:
    """Let a context accept certificates without key identifiers, and trust intermediate CAs. Return the context.

    Python 3.13 rejects such certificates, which older EKS and GKE clusters have.
    https://github.com/kubernetes-client/python/issues/2394
    """
    context.verify_flags = context.verify_flags & ~ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
    return context


def create_context(ca: bytes, *, insecure: bool = False) -> ssl.SSLContext:
    """Return a context that trusts the PEM certificates in ``ca``, or else the system's CAs.

    As in Go, other text and damaged certificates in ``ca`` are skipped, and RSA keys need only 1024 bits.
    """
    context = ssl_.create_urllib3_context(cert_reqs=ssl.CERT_NONE if insecure else ssl.CERT_REQUIRED)
    ciphers = [cipher["name"] for cipher in context.get_ciphers() if cipher["protocol"] != "TLSv1.3"]
    context.set_ciphers(":".join([*ciphers, "@SECLEVEL=1"]))
    for certificate in _CERTIFICATE.findall(ca):
        with suppress(ssl.SSLError):
            context.load_verify_locations(cadata=certificate.decode())
    if not ca and not insecure:
        context.load_default_certs()
    return verify_like_go(context)


def add_identity(context: ssl.SSLContext, certificate: bytes, key: bytes) -> str:
    """Add a client certificate and its key in PEM format to a context. Return the problem, or an empty string."""
    try:
        with tempfile.TemporaryDirectory(prefix="meshkit-login-") as folder:  # the library reads only files
            paths = Path(folder, "client.crt"), Path(folder, "client.key")
            for path, content in zip(paths, (certificate, key), strict=True):
                path.write_bytes(content)
            context.load_cert_chain(*paths, password=b"")  # without a password, OpenSSL would prompt for one
    except ssl.SSLError as error:
        if error.reason == "KEY_VALUES_MISMATCH":
            return "the client key doesn't belong to the client certificate"
        return "the client certificate or its key is not in unencrypted PEM format"
    except OSError:
        return "can't write the client certificate to a temporary directory; check TMPDIR"
    return ""


_PROXY_STATUS = re.compile(r"(?:Tunnel connection failed|failed CONNECT via proxy status): (\d{3})\b")
_REASONS = (
    ((socket.gaierror, WebSocketAddressException), "can't resolve the host name"),
    ((TimeoutError, exceptions.ReadTimeoutError, WebSocketTimeoutException), "timed out"),
    ((http.client.RemoteDisconnected,), "the server sent no response"),
    (
        (WebSocketConnectionClosedException, ssl.SSLEOFError, http.client.NotConnected),
        "the server closed the connection",
    ),
    ((http.client.IncompleteRead,), "the response is incomplete"),
    ((http.client.HTTPException, exceptions.InvalidHeader), "the response is not valid HTTP"),
    ((exceptions.DecodeError,), "can't decompress the response"),
)
_LOSSES = (
    ConnectionResetError,
    ConnectionAbortedError,
    BrokenPipeError,
    ssl.SSLEOFError,
    ssl.SSLZeroReturnError,
    http.client.IncompleteRead,
    WebSocketConnectionClosedException,
)


class SocksError(ConnectionError):
    """A SOCKS5 proxy refused a connection. The text is safe to show."""


def describe_failure(error: BaseException) -> str:
    """Return the first known reason in an exception and its causes, or an empty string."""
    for cause in _list_causes(error):
        if reason := _get_reason(cause):
            return reason
    return ""


def is_lost(error: BaseException) -> bool:
    """Return whether the other side closed or reset a connection that it had accepted."""
    return any(isinstance(cause, _LOSSES) for cause in _list_causes(error))


def _list_causes(error: BaseException) -> list[BaseException]:
    causes = [error]
    for cause in causes:
        inner = (*cause.args, getattr(cause, "reason", None), cause.__cause__)
        causes.extend(each for each in inner if isinstance(each, BaseException) and each not in causes)
    return causes


def _get_reason(error: BaseException) -> str:
    if isinstance(error, SocksError):
        return str(error)
    if status := _PROXY_STATUS.match(str(error)):
        return f"the proxy returned HTTP status {status[1]}"
    if reason := next((text for kinds, text in _REASONS if isinstance(error, kinds)), ""):
        return reason
    if isinstance(error, ssl.SSLError):  # these attributes are constants of OpenSSL
        code = getattr(error, "reason", None) or ""
        reason = "the response is not TLS" if code == "WRONG_VERSION_NUMBER" else code.lower().replace("_", " ")
        return getattr(error, "verify_message", None) or reason
    return os.strerror(error.errno).lower() if isinstance(error, OSError) and isinstance(error.errno, int) else ""


class HandshakeLostError(urllib3.exceptions.HTTPError):
    """The other side closed or reset a connection before the end of the TLS handshake."""


class TlsConnection(HTTPSConnection):
    """A connection that raises HandshakeLostError."""

    def connect(self) -> None:
        """Connect to the server, also through a proxy."""
        try:
            super().connect()
        except OSError as error:
            if is_lost(error):
                raise HandshakeLostError from error
            raise

    def send(self, data: Any) -> None:
        """Send a part of a request. Let urllib3 read the response of a server that refuses a long body and closes."""
        try:
            super().send(data)
        except ssl.SSLEOFError as error:
            raise BrokenPipeError from error  # urllib3 ignores this error, but not that of TLS


class TlsPool(urllib3.HTTPSConnectionPool):
    """A pool of such connections."""

    ConnectionCls = TlsConnection

    def take_idle_socket(self) -> ssl.SSLSocket | None:
        """Remove an idle connection from the pool, and return its socket for another protocol."""
        connection = self._get_conn()
        if isinstance(connection, TlsConnection) and isinstance(idle := connection.sock, ssl.SSLSocket):
            connection.sock = None
            return idle
        connection.close()
        return None


def use_tls_pools(pools: urllib3.PoolManager) -> urllib3.PoolManager:
    """Let the HTTPS connections of a pool manager raise HandshakeLostError. Return the manager."""
    pools.pool_classes_by_scheme = {**pools.pool_classes_by_scheme, "https": TlsPool}
    return pools


SOCKS = ("socks5", "socks5h")
DEFAULT_PORTS = {"http": 80, "https": 443} | dict.fromkeys(SOCKS, 1080)

# Methods of authentication and types of addresses in SOCKS5 (RFC 1928).
NO_LOGIN = 0
PASSWORD = 2
IPV4 = 1
NAME = 3
IPV6 = 4


def choose_proxy(server: str, proxy_url: str) -> str:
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


def get_proxy_login(proxy: SplitResult) -> tuple[str, str] | None:
    """Return the user and the password in a proxy's URL, or None."""
    return (unquote(proxy.username), unquote(proxy.password or "")) if proxy.username else None


class _ProxyPool(urllib3.ProxyManager):
    """A pool that keeps repeated headers. For http:// servers, urllib3 would join the groups to impersonate."""

    def _set_proxy_headers(self, url: str, headers: Mapping[str, str] | None = None) -> Mapping[str, str]:
        return headers or super()._set_proxy_headers(url)


def create_proxy_pool(url: str, options: dict[str, Any]) -> urllib3.PoolManager:
    """Return a connection pool that uses a proxy. ``options`` are those of a pool without a proxy."""
    proxy = urlsplit(url)
    if proxy.scheme not in SOCKS:
        login = get_proxy_login(proxy)
        headers = (
            urllib3.make_headers(proxy_basic_auth=":".join(login), proxy_basic_auth_encoding="utf-8") if login else {}
        )
        address = f"{proxy.scheme}://{proxy.netloc.rpartition('@')[2]}"
        return use_tls_pools(_ProxyPool(address, proxy_headers=headers, **options))

    class SocksConnection(HTTPConnection):
        def _new_conn(self) -> socket.socket:
            try:
                return connect_socks(proxy, self.host, self.port, float(self.timeout or 0))
            except OSError as error:
                raise urllib3.exceptions.ProxyError("SOCKS5", error) from error

    class SocksTlsConnection(SocksConnection, TlsConnection):
        pass

    class SocksPool(urllib3.HTTPConnectionPool):
        ConnectionCls = SocksConnection

    class SocksTlsPool(TlsPool):
        ConnectionCls = SocksTlsConnection

    pool = urllib3.PoolManager(**options)
    pool.pool_classes_by_scheme = {"http": SocksPool, "https": SocksTlsPool}
    return pool


def connect_socks(proxy: SplitResult, host: str, port: int, timeout_s: float) -> socket.socket:
    """Return a connection through a SOCKS5 proxy, which resolves the host name. Raise OSError if that fails."""
    connection = socket.create_connection((proxy.hostname, get_port(proxy)), timeout_s)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    try:
        _log_in(connection, get_proxy_login(proxy))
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
