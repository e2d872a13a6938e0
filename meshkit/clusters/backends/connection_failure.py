"""Describe why a connection failed, without the text of urllib3 or websocket-client, which can quote any data."""

from __future__ import annotations

import http.client
import os
import re
import socket
import ssl

from urllib3 import exceptions
from websocket import WebSocketAddressException, WebSocketConnectionClosedException, WebSocketTimeoutException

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


def describe(error: BaseException) -> str:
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
