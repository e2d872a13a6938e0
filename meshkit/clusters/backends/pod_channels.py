"""Run commands in containers and forward ports to pods, like ``kubectl exec -i`` and ``kubectl port-forward``.

Both use a WebSocket to the API server, with the kubeconfig's TLS and proxy settings. Each frame starts with the number
of a channel. A command has stdin, stdout, stderr and its result as a Status object. A port forward has data and errors,
and needs one WebSocket for each connection.

The official client's exec and port forward drop ``Impersonate-User``, so they would act as another user. Its port
forward also has no timeouts and fails on reset connections. The API server's pod proxy is no alternative: firewalls and
NetworkPolicies block it on managed clusters, and it doesn't verify certificates.

https://github.com/kubernetes/kubernetes/blob/v1.34.4/staging/src/k8s.io/apimachinery/pkg/util/remotecommand/constants.go
https://github.com/kubernetes/kubernetes/blob/v1.34.4/pkg/kubelet/cri/streaming/portforward/websocket.go
"""

from __future__ import annotations

import contextlib
import http.client
import json
import select
import selectors
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from time import monotonic
from typing import Any, Self
from urllib.parse import urlsplit

import websocket

from meshkit.base.errors import (
    DeadlineError,
    LostConnectionError,
    MeshkitError,
    NoResponseError,
    UnreachableError,
    UsageError,
)
from meshkit.base.model.observer_protocol import CLOSED_BY_POD
from meshkit.base.process.repeats import repeat
from meshkit.base.redaction import shorten
from meshkit.clusters.backends import kube_errors, server_connections
from meshkit.clusters.backends.api_server import ApiServer, Endpoint, ServerSession
from meshkit.clusters.backends.client_protocols import Reply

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
            return _open_websocket(endpoint, session, self.path, protocols, timeout_s)
        except FAILURES as error:
            is_rejected = getattr(error, "status_code", None) == HTTPStatus.UNAUTHORIZED
            if is_rejected and self.server.discard(session) and may_renew:
                return self._open(protocols, timeout_s, may_renew=False)
            certificate = session.credential.certificate
            raise kube_errors.create_channel_error(self.context, endpoint.url, self.pod, certificate, error) from error


def _open_websocket(
    endpoint: Endpoint, session: ServerSession, path: str, protocols: Sequence[str], timeout_s: float
) -> Any:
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


def _create_proxy_options(endpoint: Endpoint, session: ServerSession, timeout_s: float) -> dict[str, Any]:
    url = urlsplit(endpoint.proxy)
    server = urlsplit(endpoint.url)
    if url.scheme in server_connections.SOCKS:
        host = server.hostname or ""
        with server_connections.connect_socks(url, host, server_connections.get_port(server), timeout_s) as connection:
            if session.tls is None:
                return {"socket": connection.dup()}
            return {"socket": session.tls.wrap_socket(connection, server_hostname=endpoint.server_name or host)}
    if url.scheme == "https":  # the library would send the proxy's password without TLS
        raise UsageError("can't connect to pods through an https:// proxy", hint="use an http:// or socks5:// proxy")
    return {
        "http_proxy_host": url.hostname,
        "http_proxy_port": server_connections.get_port(url),
        "http_proxy_auth": server_connections.get_proxy_login(url),
        "http_no_proxy": [""],  # otherwise, the library reads NO_PROXY
    }


def _has_buffered_data(connection: Any) -> bool:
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


EXEC_PROTOCOLS = ("v5.channel.k8s.io", "v4.channel.k8s.io")
STDIN = 0
STDOUT = 1
STDERR = 2
RESULT = 3
STDIN_CHUNK = 32 * 1024
"""The number of stdin bytes to send in each frame. Frames larger than the kubelet's buffer do not arrive intact."""

POLL_S = 0.25
MAX_LINE_LENGTH = 64 << 20
STDERR_KEPT = 2000
STDERR_BUFFER = 32 * 1024
"""More is buffered than shown, so that redaction sees the start of a secret."""


class Exec:
    """A command in a container, which runs through a WebSocket to the pod's exec subresource."""

    def __init__(self, pod_channel: PodChannel) -> None:
        self._channel = pod_channel
        self._context = pod_channel.context
        self._pod = pod_channel.pod
        self._connection: Any = None
        self._keep_alive = KeepAlive(None)
        self._stderr = ""

    def __enter__(self) -> Self:
        """Start the command."""
        self._connection = self._channel.connect(EXEC_PROTOCOLS)
        self._keep_alive = KeepAlive(self._connection)
        return self

    def __exit__(self, *_: object) -> None:
        """Close the connection, which also closes the command's stdin."""
        if self._connection is not None:
            self._connection.shutdown()

    def send(self, data: bytes) -> None:
        try:
            for begin in range(0, len(data), STDIN_CHUNK):
                self._connection.send_binary(bytes((STDIN,)) + data[begin : begin + STDIN_CHUNK])
        except (websocket.WebSocketException, OSError) as error:
            raise self._create_lost_error(error) from error

    def lines(self, until: float, stopped: Callable[[], bool]) -> Iterator[bytes]:
        rest = b""
        while (part := self._read(until, stopped)) is not None:
            *whole, rest = (rest + part).split(b"\n")
            yield from whole
            if len(rest) > MAX_LINE_LENGTH:
                limit = MAX_LINE_LENGTH >> 20
                raise MeshkitError(f"pod {self._pod} sent a line longer than {limit} MiB", scope=self._context)
        if rest:
            yield rest

    def chunks(self, until: float) -> Iterator[bytes]:
        while (part := self._read(until, lambda: False)) is not None:
            yield part

    def _read(self, until: float, stopped: Callable[[], bool]) -> bytes | None:
        """Return the next bytes from stdout, or None after the command succeeded.

        Return an empty value if the command writes nothing for POLL_S.
        """
        while self._wait(until, stopped):
            self._keep_alive.postpone()
            try:
                opcode, frame = self._connection.recv_data_frame(control_frame=True)
            except (websocket.WebSocketException, OSError) as error:
                raise self._create_lost_error(error) from error
            if opcode == websocket.ABNF.OPCODE_CLOSE:
                raise self._create_lost_error(None)
            if opcode != websocket.ABNF.OPCODE_BINARY or not frame.data:
                continue
            number = frame.data[0]
            payload = bytes(frame.data[1:])
            if number == STDOUT and payload:
                return payload
            if number == STDERR:
                self._stderr = (self._stderr + payload.decode(errors="replace"))[-STDERR_BUFFER:]
            elif number == RESULT:
                self._check_result(payload)
                return None
        return b""

    def _wait(self, until: float, stopped: Callable[[], bool]) -> bool:
        """Wait up to POLL_S and return whether there are bytes to read."""
        if stopped():
            raise MeshkitError("interrupted", scope=self._context)
        left = until - time.monotonic()
        if left <= 0:
            raise DeadlineError(
                f"the command in pod {self._pod} did not end in time",
                hint="check the pod's node and the network connection to the cluster",
                detail=shorten(self._stderr, STDERR_KEPT, keep="end"),
                scope=self._context,
            )
        self._keep_alive.ping_if_due()
        ready = select.poll()  # select() fails for file descriptors from 1024
        ready.register(self._connection.sock, select.POLLIN)
        return _has_buffered_data(self._connection) or bool(ready.poll(1000 * min(POLL_S, left)))

    def _check_result(self, payload: bytes) -> None:
        """Raise MeshkitError with the command's stderr if the command failed."""
        try:
            result = json.loads(payload)
        except ValueError:
            result = {}
        if result.get("status") != "Success":
            reason = str(result.get("message") or "the command failed without a message")
            detail = shorten(self._stderr.strip(), STDERR_KEPT, keep="end")
            raise MeshkitError(f"pod {self._pod}: {reason}", detail=detail, scope=self._context)

    def _create_lost_error(self, error: Exception | None) -> UnreachableError:
        reason = server_connections.describe_failure(error) if error else ""
        why = f" ({reason})" if reason else ""
        kind = LostConnectionError if error and server_connections.is_lost(error) else UnreachableError
        return kind(
            f"lost the connection to pod {self._pod}{why}",
            hint=kube_errors.create_pod_hint(self._context),
            detail=shorten(self._stderr.strip(), STDERR_KEPT, keep="end"),
            scope=self._context,
        )


FORWARD_CHUNK = 64 * 1024
FORWARD_PROTOCOLS = ("v4.channel.k8s.io",)
DATA = 0
ERROR = 1

HOST = "127.0.0.1"

# Timeouts in seconds. OPEN_S limits each step of opening a port forward, and GET_S limits each response.
OPEN_S = 3.0
GET_S = 5.0

MAX_REPLY_LENGTH = 16384
MAX_WHOLE_REPLY_LENGTH = 4 << 20


class Forward:
    """A listener on 127.0.0.1 that opens a WebSocket to the pod's portforward subresource for each connection."""

    def __init__(self, pod_channel: PodChannel, port: int, local_port: int = 0) -> None:
        self._channel = pod_channel
        self._where = f"port {port} of pod {pod_channel.pod}"
        self._local_port = local_port
        self._lock = threading.Lock()
        self._open: set[socket.socket] = set()
        self._listener: socket.socket | None = None
        self._thread = threading.Thread(target=self._accept, name="port forward", daemon=True)

    def __enter__(self) -> int:
        """Start listening and return the local port."""
        self._listener = socket.create_server(("127.0.0.1", self._local_port))
        # Connections inherit this option. Without it, the second part of a response waits 40 ms for a delayed ACK.
        self._listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._thread.start()
        port: int = self._listener.getsockname()[1]
        return port

    def __exit__(self, *_: object) -> None:
        """Stop listening and close open connections."""
        if self._listener is None:
            return
        _end(self._listener)  # interrupts accept(), which close() doesn't do on Linux
        self._listener.close()
        self._thread.join()
        with self._lock:
            for connection in self._open:
                _end(connection)

    def get_bodies(self, paths: Sequence[str]) -> list[str]:
        """Send HTTP GETs as ``Kube.loopback_get`` describes."""
        tunnel = _Tunnel(self._channel.connect(FORWARD_PROTOCOLS, OPEN_S))
        with _connect(tunnel) as connection:
            try:
                return get_from(self._channel.context, self._where, connection, paths)
            except UnreachableError:
                self._check_tunnel(tunnel)
                raise

    def send(self, payload: bytes, timeout_s: float, *, until_closed: bool) -> Reply:
        """Send bytes as ``Kube.loopback_send`` describes."""
        tunnel = _Tunnel(self._channel.connect(FORWARD_PROTOCOLS, OPEN_S))
        with _connect(tunnel) as connection:
            reply = send_to(connection, payload, timeout_s, until_closed=until_closed)
        if reply.ended:
            self._check_tunnel(tunnel)
        return reply

    def get(self, path: str) -> tuple[int, str]:
        """Send one HTTP GET as ``Kube.pod_get`` describes."""
        where = self._where
        tunnel = _Tunnel(self._channel.connect(FORWARD_PROTOCOLS))
        scope = self._channel.context
        hint = kube_errors.create_pod_hint(scope)
        with _connect(tunnel) as connection:
            try:
                client = _create_client(connection, kube_errors.READ_S)
                client.request("GET", path)
                with client.getresponse() as response:
                    ends_with_connection = response.length is None and not response.chunked
                    body = response.read().decode(errors="replace")
            except TimeoutError as error:
                text = f"{where} did not respond within {kube_errors.READ_S:g} s"
                raise UnreachableError(text, hint=hint, scope=scope) from error
            except (OSError, http.client.HTTPException) as error:
                self._check_tunnel(tunnel)
                if tunnel.failure:
                    raise UnreachableError(f"can't reach {where}", hint, tunnel.failure, scope=scope) from error
                if isinstance(error, ConnectionError):
                    raise NoResponseError(f"{where} closed the connection without a response", scope=scope) from error
                raise _create_response_error(scope, where, error) from error
        if ends_with_connection:
            self._check_tunnel(tunnel)
        return response.status, body

    def _check_tunnel(self, tunnel: _Tunnel) -> None:
        """Raise LostConnectionError if the tunnel was cut, which a client can't tell from an end in the pod."""
        if tunnel.is_lost:
            scope = self._channel.context
            hint = kube_errors.create_pod_hint(scope)
            raise LostConnectionError(f"can't reach {self._where}", hint, tunnel.failure, scope=scope)

    def _accept(self) -> None:
        listener = self._listener
        while listener is not None:
            try:
                local, _ = listener.accept()
            except OSError:
                return
            with self._lock:
                self._open.add(local)
            threading.Thread(target=self._serve, args=(local,), name="port forward connection", daemon=True).start()

    def _serve(self, local: socket.socket) -> None:
        """Relay a local connection to the pod.

        Close the connection on errors, so that the local client does not wait.
        """
        try:
            _join(local, _Tunnel(self._channel.connect(FORWARD_PROTOCOLS)))
        except MeshkitError:
            pass  # the caller's request fails and reports the datacenter
        finally:
            with self._lock:
                self._open.discard(local)
            local.close()


class _Tunnel:
    """A WebSocket with a data channel and an error channel. Closing it ends both directions.

    ``failure`` is why the tunnel ended, or an empty string if the pod closed the connection. ``is_lost`` is whether
    the connection to the API server ended without a message.
    """

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._opened: set[int] = set()
        self.keep_alive = KeepAlive(connection)
        self.failure = ""
        self.is_lost = False

    def fileno(self) -> int:
        return int(self._connection.sock.fileno())

    def pending(self) -> bool:
        """Return whether the TLS library has buffered data. Selectors don't report such data."""
        return _has_buffered_data(self._connection)

    def read(self) -> bytes | None:
        """Return the next data from the pod, or None after the end of the connection or an error.

        Return an empty value for a frame without data.
        """
        try:
            opcode, frame = self._connection.recv_data_frame(control_frame=True)
        except FAILURES as error:
            reason = server_connections.describe_failure(error) or "invalid response"
            self.failure = f"lost the connection to the API server ({reason})"
            self.is_lost = server_connections.is_lost(error)
            return None
        if opcode == websocket.ABNF.OPCODE_CLOSE:
            return None
        if opcode != websocket.ABNF.OPCODE_BINARY or not frame.data:
            return b""
        number = frame.data[0]
        payload = bytes(frame.data[1:])
        if number not in self._opened:  # the first frame has the port number
            self._opened.add(number)
            return b""
        if number == DATA:
            return payload
        message = payload.decode(errors="replace")
        self.failure = "" if CLOSED_BY_POD.search(message) else message
        return None

    def write(self, payload: bytes) -> None:
        # If the other side has closed the tunnel, the next read finds out why.
        with contextlib.suppress(ConnectionError, ssl.SSLEOFError):
            self._connection.send_binary(bytes((DATA,)) + payload)

    def close(self) -> None:
        """Close the connection without waiting for the closing handshake."""
        self._connection.shutdown()


def _connect(tunnel: _Tunnel) -> socket.socket:
    """Return a socket that is connected to the pod. Closing the socket closes the tunnel."""
    ours, theirs = socket.socketpair()
    threading.Thread(target=_join, args=(theirs, tunnel), name="port forward connection", daemon=True).start()
    return ours


def _join(local: socket.socket, tunnel: _Tunnel) -> None:
    """Relay data until either side closes its connection, then close both connections."""
    with local, contextlib.closing(tunnel), contextlib.suppress(*FAILURES):
        _relay(local, tunnel)


def _relay(local: socket.socket, tunnel: _Tunnel) -> None:
    """Copy data in both directions in one thread, because two threads can't share a TLS connection."""
    local.settimeout(STALLED_S)
    with selectors.DefaultSelector() as selector:
        selector.register(local, selectors.EVENT_READ)
        selector.register(tunnel, selectors.EVENT_READ)
        while True:
            wait_s = tunnel.keep_alive.ping_if_due()
            ready = {tunnel} if tunnel.pending() else {key.fileobj for key, _ in selector.select(wait_s)}
            if tunnel in ready:
                tunnel.keep_alive.postpone()
                received = tunnel.read()
                if received is None:
                    return
                local.sendall(received)
            if local in ready:
                sent = local.recv(FORWARD_CHUNK)
                if not sent:
                    return
                tunnel.write(sent)


def _end(end: socket.socket) -> None:
    with contextlib.suppress(OSError):
        end.shutdown(socket.SHUT_RDWR)


def get_from(scope: str, where: str, connection: socket.socket, paths: Sequence[str]) -> list[str]:
    """Send HTTP GETs through a port forward and return the bodies. Raise UnreachableError for a status other than 200.

    Envoy's admin API listens on loopback only, and its image may have no HTTP client to run with exec.
    """
    client = _create_client(connection, GET_S)
    try:
        return [_body(scope, where, client, path) for path in paths]
    except (OSError, http.client.HTTPException) as error:
        raise _create_response_error(scope, where, error) from error


def _create_response_error(scope: str, where: str, error: Exception) -> UnreachableError:
    return UnreachableError(
        f"no valid response from {where}", detail=server_connections.describe_failure(error), scope=scope
    )


def _create_client(connection: socket.socket, timeout_s: float) -> http.client.HTTPConnection:
    connection.settimeout(timeout_s)
    client = http.client.HTTPConnection(HOST)
    client.sock = connection
    client.auto_open = 0
    return client


def _body(scope: str, where: str, client: http.client.HTTPConnection, path: str) -> str:
    client.request("GET", path)
    with client.getresponse() as response:
        body = response.read().decode(errors="replace")
    if response.status != http.client.OK:
        raise UnreachableError(f"no valid response from {where}", detail=f"HTTP status {response.status}", scope=scope)
    return body


def send_to(connection: socket.socket, payload: bytes, timeout_s: float, *, until_closed: bool = False) -> Reply:
    """Send bytes and wait for the end of the connection, the timeout or, without ``until_closed``, the first bytes."""
    began = monotonic()
    data = b""
    limit = MAX_WHOLE_REPLY_LENGTH if until_closed else MAX_REPLY_LENGTH
    try:
        connection.settimeout(timeout_s)
        connection.sendall(payload)
        while len(data) < limit and (left := began + timeout_s - monotonic()) > 0:
            connection.settimeout(left)
            part = connection.recv(MAX_REPLY_LENGTH)
            if not part:
                return Reply(data, ended=True, took_s=monotonic() - began)
            data += part
            if not until_closed and (b"\r\n\r\n" in data or not data.startswith(b"HTTP/")):
                break
    except TimeoutError:
        return Reply(data, ended=False, took_s=monotonic() - began)
    except OSError:  # a port forward always ends with a reset
        return Reply(data, ended=True, took_s=monotonic() - began)
    return Reply(data, ended=False, took_s=monotonic() - began)
