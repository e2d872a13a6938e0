"""Send HTTP requests, each with a deadline and a size limit, or several on one connection.

``http.client`` has timeouts only for single reads, so a slow server could block a thread forever. A timer closes the
connection at the deadline.
"""

from __future__ import annotations

import http.client
import json
import socket
import ssl
import threading
from collections.abc import Mapping
from time import monotonic
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from meshkit.base.pod.errors import ProgramError, StatusError

LIMIT = 16 << 20
"""Maximum response size in bytes. Lists of ConfigMaps with results need several MiB."""

MAX_REASON_LENGTH = 240


class Response(NamedTuple):
    """The status and body of an HTTP response."""

    status: int
    body: bytes

    def parse_object(self, server: str) -> dict[str, Any]:
        """Return the JSON object in the body. Raise ProgramError if the server did not return one."""
        try:
            found = json.loads(self.body)
        except (ValueError, RecursionError):
            found = None
        if not isinstance(found, dict):
            raise ProgramError(f"{server} did not return a JSON object")
        return found


class ServerVerification(NamedTuple):
    """The TLS context for a server, and the name in the server's certificate if it differs from the host."""

    context: ssl.SSLContext
    server_name: str = ""


def trust_ca(path: str, server_name: str = "") -> ServerVerification:
    """Return a verification with the CA in a file. Raise OSError if the file is missing or invalid."""
    return _create_verification(ssl.create_default_context(cafile=path), server_name)


def trust_ca_text(pem: str, server_name: str = "") -> ServerVerification:
    """Return a verification with only this CA. Raise OSError or ValueError if the text has no certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(cadata=pem)
    return _create_verification(context, server_name)


def _create_verification(context: ssl.SSLContext, server_name: str) -> ServerVerification:
    """Accept certificates without key identifiers, as Go does. Older clusters have them, and Python 3.13 refuses."""
    context.verify_flags = context.verify_flags & ~ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
    return ServerVerification(context, server_name)


class Connection(http.client.HTTPConnection):
    """An HTTP or HTTPS connection. The name in the server's certificate may differ from the host."""

    def __init__(self, host: str, port: int, timeout_s: float, trust: ServerVerification | None) -> None:
        super().__init__(host, port, timeout=timeout_s)
        self._trust = trust

    def connect(self) -> None:
        """Connect, and verify the server."""
        super().connect()
        if self._trust:
            name = self._trust.server_name or self.host
            self.sock = self._trust.context.wrap_socket(self.sock, server_hostname=name)

    def get(self, path: str, headers: Mapping[str, str]) -> http.client.HTTPResponse:
        """Return a response whose body is still unread. Raise StatusError, or the errors of ``http.client``."""
        self.request("GET", path, headers=headers)
        response = self.getresponse()
        if response.status != http.client.OK:
            raise StatusError(f"HTTP {response.status} for {path.partition('?')[0]}", response.status)
        return response


def request(  # noqa: PLR0913, most are keyword-only
    url: str,
    method: str = "GET",
    *,
    body: bytes | None = None,
    headers: Mapping[str, str] | None = None,
    trust: ServerVerification | None = None,
    timeout_s: float = 5.0,
    limit: int = LIMIT,
) -> Response:
    """Send a request and return the response.

    Raise ProgramError if the request fails, or if the response is late or too large.
    """
    where = urlsplit(url)
    secure = where.scheme == "https"
    if secure and trust is None:
        trust = ServerVerification(ssl.create_default_context())
    try:
        port = where.port or (443 if secure else 80)
    except ValueError as error:
        raise ProgramError(f"invalid port in {url}") from error
    connection = Connection(where.hostname or "", port, timeout_s, trust if secure else None)
    until = monotonic() + timeout_s
    timer = threading.Timer(timeout_s, _shut_down, [connection])
    timer.daemon = True
    timer.start()
    try:
        connection.request(method, where.path + (f"?{where.query}" if where.query else ""), body, dict(headers or {}))
        response = connection.getresponse()
        content = response.read(limit + 1)
    except (OSError, ValueError, http.client.HTTPException) as error:
        reason = "timed out" if monotonic() >= until else _describe(error)
        raise ProgramError(f"{method} {where.scheme}://{where.netloc}{where.path}: {reason}") from error
    finally:
        timer.cancel()
        connection.close()
    if len(content) > limit:
        raise ProgramError(f"{method} {where.netloc}{where.path}: the response is larger than {limit} bytes")
    if monotonic() >= until:  # the closed connection may look like the end of the body
        raise ProgramError(f"{method} {where.netloc}{where.path}: timed out")
    return Response(response.status, content)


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
    return str(error) or type(error).__name__


def _shut_down(connection: Any) -> None:
    """Shut down the connection, so that another thread that reads from the connection gets an error."""
    sock = connection.sock
    if sock is not None:
        try:
            socket.socket.shutdown(sock, socket.SHUT_RDWR)
        except OSError:
            return
