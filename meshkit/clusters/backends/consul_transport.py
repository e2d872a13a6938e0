"""Send the requests of python-consul2 with urllib3, and convert their failures to meshkit's errors.

urllib3 needs half as much CPU time as requests. After a lost connection, a transport repeats reads, and writes that
were not sent. Reads about access and trust are consistent, and snapshots travel in chunks.

The status code decides about the error where it can. But Consul returns 403 for unknown tokens too, and 500 for
elections, lost datacenters and invalid config entries alike. Only the text tells these apart, also within Consul.
"""

from __future__ import annotations

import ssl
from abc import abstractmethod
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial, partialmethod
from http import HTTPStatus
from typing import Any, TypeVar

import urllib3
from consul import base as consul_base

from meshkit.base.errors import (
    ElectionError,
    ForbiddenError,
    LostConnectionError,
    MeshkitError,
    NotFoundError,
    RejectedError,
    UnreachableError,
)
from meshkit.base.files import spool
from meshkit.base.process.repeats import repeat
from meshkit.clusters.backends import server_connections
from meshkit.clusters.backends.client_protocols import SnapshotTooLargeError
from meshkit.clusters.backends.server_connections import HandshakeLostError, TlsPool, verify_like_go
from meshkit.clusters.concurrent_calls import Turns

UNKNOWN_TOKEN = ("ACL not found", "primary-dc-down")
"""Parts of Consul's error messages for a token that has not been created or replicated yet."""

BUSY = (HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.SERVICE_UNAVAILABLE)
"""The status codes of Consul's rate limits, and of servers that are unavailable."""

NO_MESH_CA = "CA has not finished initializing"

UNKNOWN_KIND = "invalid config entry kind"
"""A permanent error. A follower adds "rpc error" to it, which otherwise marks temporary errors."""

ELECTION = (
    # agent/structs/errors.go and agent/consul/rpc.go in Consul 1.22
    "No cluster leader",
    "Not ready to serve consistent reads",
    "Raft leader not found in server lookup mapping",
    "please resubmit call for rechunking",
    # api.go in hashicorp/raft. A leader returns these errors directly, without "rpc error".
    "node is not the leader",
    "leadership lost while committing log",
    "leadership transfer in progress",
)
"""Parts of Consul's messages for errors during a change of the leader."""

TEMPORARY = (
    # agent/structs/errors.go and agent/pool/pool.go in Consul 1.22
    "No path to datacenter",
    "Remote DC has no server currently reachable",
    "No known Consul servers",
    "rpc error",
    # agent/consul/snapshot_endpoint.go. A follower relays snapshots on its own connection, without "rpc error".
    "dial tcp ",
    "read tcp ",
    "write tcp ",
    "failed to decode response",
    # The mesh CA after a start or an election.
    NO_MESH_CA,
    "CA is uninitialized",
    # api.go in hashicorp/raft
    "snapshot restored while committing log",
    "timed out enqueuing operation",
    "raft is already shutdown",
)
"""Parts of Consul's messages for other errors that can end by themselves."""


class UnknownTokenError(UnreachableError):
    """The ACL token does not exist yet. Callers that wait for Consul retry, as for an unreachable server."""


def create_status_error(datacenter: str, status: int, body: str) -> MeshkitError:
    """Return the error for a response with a status code of 400 or more."""
    reason = " ".join(line.strip().removeprefix("* ") for line in body.strip().splitlines())
    text = f"consul: {reason}"
    if status == HTTPStatus.FORBIDDEN:
        kind = UnknownTokenError if any(words in reason for words in UNKNOWN_TOKEN) else ForbiddenError
        return kind(text, scope=datacenter)
    if status == HTTPStatus.NOT_FOUND:
        return NotFoundError(text, scope=datacenter)
    if any(words in reason for words in ELECTION):
        hint = "run the command again. If Consul elects no leader within a minute, find the reason: meshkit check"
        return ElectionError(text, hint=hint, scope=datacenter)
    if status in BUSY or (any(words in reason for words in TEMPORARY) and UNKNOWN_KIND not in reason):
        return UnreachableError(text, scope=datacenter)
    return RejectedError(reason, scope=datacenter)


@contextmanager
def convert_errors(datacenter: str) -> Iterator[None]:
    """Raise MeshkitError instead of the exceptions of connections and of invalid responses in this ``with`` block."""
    try:
        yield
    except (urllib3.exceptions.HTTPError, OSError) as error:
        raise _create_transport_error(datacenter, error) from error
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as error:
        raise MeshkitError(
            "invalid response from the Consul server", detail=type(error).__name__, scope=datacenter
        ) from error


def _create_transport_error(datacenter: str, error: Exception) -> UnreachableError:
    cause = error.args[0] if error.args else None
    if isinstance(cause, ssl.SSLCertVerificationError):
        text = f"can't verify the Consul server's certificate: {cause.verify_message}"
        return UnreachableError(text, scope=datacenter)
    text = "the Consul server did not respond"
    if not server_connections.is_lost(error):
        return UnreachableError(text, detail=server_connections.describe_failure(error), scope=datacenter)
    lost = LostConnectionError(text, detail=server_connections.describe_failure(error), scope=datacenter)
    lost.was_sent = not isinstance(error, HandshakeLostError)
    return lost


TIMEOUT_S = (5.0, 10.0)
"""Timeouts in seconds for connecting and for reading.

Connecting includes opening the port forward, which takes seconds while meshkit reads hundreds of clusters. ``trace``
needs time to try another server. Consul waits up to 7 s for a remote datacenter (rpc_hold_timeout).
"""

SNAPSHOT_TIMEOUT_S = (10.0, 120.0)
"""Timeouts in seconds for connecting and for a snapshot.

After a restore, the leader may need up to a minute to start again.
"""

CONNECTIONS = 10
"""The maximum number of idle connections to a server."""

USUAL_CONNECTIONS = 2
PATIENCE_S = 0.75
"""Requests wait this long for one of the usual connections. A new one passes the API server and the kubelet, and takes
as long as five requests from a distant machine, or fifty from a near one.
"""

PAUSES_S = (0.0, 0.0)
"""The pauses before the repetitions of a request. A server that has ended also closes each connection."""

NO_CHECK_TIME = 0x200000
"""OpenSSL's X509_V_FLAG_NO_CHECK_TIME, which Python's ssl module doesn't define."""

CONSISTENT_PATHS = ("/v1/acl/", "/v1/config/", "/v1/connect/")
"""The reads about access and trust. By default, a restarted server answers from old data while it replays its log."""

REFUSALS = (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN)

T = TypeVar("T")


class BaseTransport(consul_base.HTTPClient):  # type: ignore[misc]
    """The way to one server. All methods raise MeshkitError if a request fails."""

    def __init__(self, datacenter: str, port: int) -> None:
        super().__init__("127.0.0.1", port, "https")
        self.base_uri = ""  # a connection pool needs paths instead of URLs
        self._datacenter = datacenter

    @abstractmethod
    def close(self) -> None:
        """Close idle connections."""

    @abstractmethod
    def read_certificate(self) -> str:
        """Return the server's certificate in PEM format."""

    @abstractmethod
    def transfer_snapshot(self, method: str, token: str, content: spool.Content = b"") -> spool.Content:
        """Send or receive a snapshot."""

    @abstractmethod
    def is_accepted(self, method: str, target: str, token: str = "", data: str = "") -> bool:
        """Send an idempotent request, and return False if the server refuses it for its token. Keep no response."""

    @abstractmethod
    def _exchange(self, method: str, target: str, data: str, headers: Mapping[str, str]) -> urllib3.BaseHTTPResponse:
        """Send a request once, and return any response."""

    def _send(  # noqa: PLR0913 - the library's arguments
        self,
        method: str,
        callback: Callable[[consul_base.Response], T],
        path: str,
        *,
        params: Any = None,
        data: str = "",
        headers: Mapping[str, str] | None = None,
    ) -> T:
        """Send a request, and pass a successful response to ``callback``. ``path`` is not escaped yet."""
        if method == "GET" and path.startswith(CONSISTENT_PATHS):
            params = [*(params or ()), ("consistent", "")]

        def send() -> T:
            response = self._exchange(method, self.uri(path, params), data, headers or {})
            _check_status(self._datacenter, response)
            return callback(_convert(response))

        return self._repeat(method, send)

    def _repeat(self, method: str, send: Callable[[], T]) -> T:
        """Call ``send``. After a lost connection, repeat a read, or a write that was not sent."""

        def attempt() -> T:
            with convert_errors(self._datacenter):
                return send()

        return repeat(attempt, is_safe=method == "GET", pauses_s=PAUSES_S)

    get = partialmethod(_send, "GET")
    put = partialmethod(_send, "PUT")
    post = partialmethod(_send, "POST")
    delete = partialmethod(_send, "DELETE")


class Transport(BaseTransport):
    """The connections to one server through a port forward.

    Verify server certificates, but not their dates. This machine's clock may be wrong, and meshkit must reach servers
    with an expired certificate to renew the certificate.
    """

    def __init__(self, datacenter: str, port: int, ca_file: str) -> None:
        super().__init__(datacenter, port)
        context = verify_like_go(ssl.create_default_context(cafile=ca_file))
        context.verify_flags = ssl.VerifyFlags(context.verify_flags | NO_CHECK_TIME)
        self._pool = TlsPool(self.host, port, maxsize=CONNECTIONS, ssl_context=context)
        self._turns = Turns(USUAL_CONNECTIONS, PATIENCE_S)

    def close(self) -> None:
        """Close idle connections."""
        self._pool.close()

    def read_certificate(self) -> str:
        """Return the server's certificate in PEM format, without verifying it."""
        return self._repeat("GET", partial(ssl.get_server_certificate, (self.host, self.port), timeout=TIMEOUT_S[1]))

    def transfer_snapshot(self, method: str, token: str, content: spool.Content = b"") -> spool.Content:
        """Send or receive a snapshot in chunks."""

        def transfer() -> spool.Content:
            response = self._pool.urlopen(
                method,
                "/v1/snapshot",
                body=spool.split(content),
                headers={"X-Consul-Token": token, "Content-Length": str(len(content))},
                retries=False,
                timeout=urllib3.Timeout(connect=SNAPSHOT_TIMEOUT_S[0], read=SNAPSHOT_TIMEOUT_S[1]),
                preload_content=False,
            )
            with response:
                if response.status == HTTPStatus.REQUEST_ENTITY_TOO_LARGE:
                    raise SnapshotTooLargeError(
                        f"Consul refused the snapshot of {len(content):,} bytes as too large",
                        hint=f"set limits.http_max_request_body_size to {len(content)} in the Consul chart's value "
                        "server.extraConfig, then run this command again. Undo this change when the data is restored",
                        scope=self._datacenter,
                    )
                _check_status(self._datacenter, response)
                return spool.collect(response.stream(spool.CHUNK_BYTES))

        return self._repeat(method, transfer)

    def is_accepted(self, method: str, target: str, token: str = "", data: str = "") -> bool:
        """Return only whether the server accepts a request. Its response may be a key, or a whole snapshot."""

        def send() -> bool:
            response = self._pool.urlopen(
                method,
                target,
                body=data.encode() or None,
                headers={"X-Consul-Token": token} if token else {},
                retries=False,
                timeout=urllib3.Timeout(connect=TIMEOUT_S[0], read=TIMEOUT_S[1]),
                preload_content=False,
            )
            with response:  # closes the connection, unless the body has been read
                is_refused = response.status in REFUSALS
                if not is_refused:
                    _check_status(self._datacenter, response)
                if is_refused or token:
                    response.drain_conn()  # a new connection would need another port forward
                return not is_refused

        return self._repeat("GET", send)

    def _exchange(self, method: str, target: str, data: str, headers: Mapping[str, str]) -> urllib3.BaseHTTPResponse:
        with self._turns.take():
            return self._pool.urlopen(
                method,
                target,
                body=data.encode() or None,
                headers={"Accept-Encoding": "gzip", **headers},
                retries=False,
                timeout=urllib3.Timeout(connect=TIMEOUT_S[0], read=TIMEOUT_S[1]),
            )


def _check_status(datacenter: str, response: urllib3.BaseHTTPResponse) -> None:
    """Raise an exception if a request failed. For 404 and redirects, the library's callbacks would return a value."""
    if response.status >= HTTPStatus.BAD_REQUEST:
        raise create_status_error(datacenter, response.status, response.data.decode(errors="replace"))
    if response.status >= HTTPStatus.MULTIPLE_CHOICES:
        raise ValueError(f"unexpected HTTP status {response.status}")


def _convert(response: urllib3.BaseHTTPResponse) -> consul_base.Response:
    """Return a response for the library's callbacks."""
    text = response.data.decode(errors="replace")
    return consul_base.Response(response.status, response.headers, text, response.data)
