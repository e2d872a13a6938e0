"""Open TLS connections as kubectl and Consul do, and tell why a connection failed.

The contexts accept the same CAs as Go does, on all versions of Python. The pools extend those of urllib3, which raises
the same exceptions if a connection ends during the handshake and after a request. Only in the first case, no request
can have arrived, so callers can repeat any write. The pools also hand idle connections over to WebSockets.

The texts of urllib3 and websocket-client can quote any data. So ``describe_failure`` uses only the types and codes of
an exception and its causes.
"""

from __future__ import annotations

import http.client
import os
import re
import socket
import ssl
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Any

import urllib3
from urllib3 import exceptions
from urllib3.connection import HTTPSConnection
from urllib3.util import ssl_
from websocket import WebSocketAddressException, WebSocketConnectionClosedException, WebSocketTimeoutException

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
