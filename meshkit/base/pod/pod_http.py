"""Send HTTP requests from a pod, each with a deadline and a size limit.

``request`` sends one request on a new connection, and a ``Connection`` sends several. Both raise errors whose texts
contain no header and no part of a response, so that programs can log them.

A TLS handshake costs both sides more than a small request. So programs that poll get a connection with
``take_connection``, and give it back afterwards. All threads of a program share these idle connections.
"""

from __future__ import annotations

import http.client
import json
import select
import socket
import ssl
import threading
from collections.abc import Callable, Hashable, Iterator, Mapping
from contextlib import closing, contextmanager
from time import monotonic
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from meshkit.base.pod.log import ProgramError, RequestError, StatusError
from meshkit.base.pod.timed_http import ServerVerification, Transport

LIMIT = 16 << 20
"""Maximum response size in bytes. Lists of ConfigMaps with results need several MiB."""

TIMEOUT_S = 5.0
MAX_REASON_LENGTH = 240


class Response(NamedTuple):
    """The status, body and headers of an HTTP response."""

    status: int
    body: bytes
    headers: http.client.HTTPMessage

    def parse_object(self, server: str) -> dict[str, Any]:
        """Return the JSON object in the body. Raise ProgramError if the server did not return one."""
        try:
            found = json.loads(self.body)
        except (ValueError, RecursionError):
            found = None
        if not isinstance(found, dict):
            raise ProgramError(f"{server} did not return a JSON object")
        return found


def trust_ca_text(pem: str, server_name: str = "") -> ServerVerification:
    """Return a verification with only this CA. Raise OSError or ValueError if the text has no certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(cadata=pem)
    # Accept certificates without key identifiers, as Go does. Older clusters have them, and Python 3.13 refuses.
    context.verify_flags = context.verify_flags & ~ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
    return ServerVerification(context, server_name)


class Connection:
    """A connection to the server of a URL, for one thread. It opens with the first request, and again after errors."""

    def __init__(self, url: str, trust: ServerVerification | None = None, proxy: str = "") -> None:
        try:
            server = urlsplit(url)
            self._transport = Transport(server, trust, proxy)
        except (ValueError, http.client.InvalidURL) as error:
            raise RequestError("the URL has an invalid host or port") from error
        self._origin = f"{server.scheme}://{server.netloc.rpartition('@')[2]}"

    def request(  # noqa: PLR0913, most are keyword-only
        self,
        path: str,
        method: str = "GET",
        *,
        body: bytes | None = None,
        headers: Mapping[str, str] | None = None,
        timeout_s: float = TIMEOUT_S,
        limit: int = LIMIT,
    ) -> Response:
        """Return the response. Raise RequestError if it is missing, late, incomplete or too large."""
        with self._convert_errors(method, path):
            self._transport.set_deadline(timeout_s)
            self._transport.request(method, path, body, headers or {})
            with self._transport.getresponse() as response:
                content = response.read(limit + 1)
                if len(content) > limit:
                    raise OSError(f"the response is larger than {limit} bytes")
                if response.length:  # with a size, read() accepts an early end
                    raise http.client.IncompleteRead(content, response.length)
                return Response(response.status, content, response.headers)

    def read_lines(self, path: str, headers: Mapping[str, str], duration_s: float) -> Iterator[bytes]:
        """Yield the lines of a response that the server ends after a time. Raise StatusError or RequestError."""
        with self._convert_errors("GET", path):
            self._transport.set_deadline(TIMEOUT_S)
            self._transport.request("GET", path, headers=headers)
            self._transport.set_deadline(duration_s + TIMEOUT_S)
            with self._transport.getresponse() as response:
                if response.status != http.client.OK:
                    raise StatusError(f"HTTP {response.status} for {path.partition('?')[0]}", response.status)
                yield from response

    def start_upgrade(self, path: str, headers: Mapping[str, str]) -> socket.socket:
        """Ask for another protocol, and return the socket before the response. Raise RequestError."""
        with self._convert_errors("GET", path):
            self._transport.set_deadline(TIMEOUT_S)
            self._transport.request("GET", path, headers=headers)
        connection: socket.socket = self._transport.sock
        return connection

    def is_idle(self) -> bool:
        """Return whether the connection is open, and the server has neither closed it nor sent anything unasked."""
        if self._transport.sock is None:
            return False
        events = select.poll()
        events.register(self._transport.sock, select.POLLIN)
        return not events.poll(0)

    def close(self) -> None:
        """Close the connection."""
        self._transport.close()

    @contextmanager
    def _convert_errors(self, method: str, path: str) -> Iterator[None]:
        try:
            yield
        except (OSError, ValueError, http.client.HTTPException) as error:
            self.close()
            raise RequestError(f"{method} {self._origin}{path.partition('?')[0]}: {_describe(error)}") from error


def request(  # noqa: PLR0913, most are keyword-only
    url: str,
    method: str = "GET",
    *,
    body: bytes | None = None,
    headers: Mapping[str, str] | None = None,
    trust: ServerVerification | None = None,
    proxy: str = "",
    timeout_s: float = TIMEOUT_S,
    limit: int = LIMIT,
) -> Response:
    """Send one request on a new connection. See ``Connection.request``."""
    with closing(Connection(url, trust, proxy)) as connection:
        where = urlsplit(url)
        path = (where.path or "/") + (f"?{where.query}" if where.query else "")
        return connection.request(path, method, body=body, headers=headers, timeout_s=timeout_s, limit=limit)


def format_reason(body: bytes, token: str) -> str:
    """Return the start of a refusal's text on one line, without the request's token."""
    text = body.decode(errors="replace")
    if token:
        text = text.replace(token, "TOKEN")
    return " ".join(text.split())[:MAX_REASON_LENGTH]


def _describe(error: Exception) -> str:
    if isinstance(error, ssl.SSLCertVerificationError):  # which is also a ValueError
        return f"can't verify the server's certificate: {error.verify_message}"
    if isinstance(error, ValueError):  # its message may contain a header with a token
        return "invalid HTTP request"
    if isinstance(error, TimeoutError):
        return "timed out"
    if isinstance(error, http.client.IncompleteRead):
        return "the response is incomplete"
    if isinstance(error, OSError) and str(error):
        return str(error)
    return type(error).__name__  # the message can contain a part of the response


MAX_KEPT_S = 25.0
"""After this time, a new connection shows whether the server's name, address and certificate still work."""

MAX_IDLE = 8


class KeptConnection(NamedTuple):
    """A connection that one thread has taken. ``server`` stands for the address and for what verifies it."""

    connection: Connection
    server: Hashable
    expires_at: float

    def give_back(self) -> None:
        """Offer the connection for the next request, or close it."""
        with _lock:
            _idle.append(self)
            _close_unusable()


_lock = threading.Lock()
_idle: list[KeptConnection] = []


def take_connection(server: Hashable, create: Callable[[], Connection]) -> KeptConnection:
    """Return an idle connection to a server, or else a new one."""
    with _lock:
        _close_unusable()
        if found := next((each for each in reversed(_idle) if each.server == server), None):
            _idle.remove(found)
            return found
    return KeptConnection(create(), server, monotonic() + MAX_KEPT_S)


def _close_unusable() -> None:
    for each in list(_idle):
        if len(_idle) > MAX_IDLE or monotonic() >= each.expires_at or not each.connection.is_idle():
            _idle.remove(each)
            each.connection.close()
