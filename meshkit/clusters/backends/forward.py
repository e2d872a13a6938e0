"""Forward local ports to pods, like ``kubectl port-forward``.

The port forward of the official client has no timeouts and fails on reset connections. The API server's pod proxy
is no alternative: firewalls and NetworkPolicies block it on managed clusters, and it doesn't verify certificates.
https://github.com/kubernetes/kubernetes/blob/v1.34.4/pkg/kubelet/cri/streaming/portforward/websocket.go
"""

from __future__ import annotations

import contextlib
import http.client
import selectors
import socket
import ssl
import threading
from collections.abc import Sequence
from time import monotonic
from typing import Any

import websocket

from meshkit.base.errors import LostConnectionError, MeshkitError, NoResponseError, UnreachableError
from meshkit.base.model.observer import CLOSED_BY_POD
from meshkit.clusters.backends import channel, connection_failure, kube_errors
from meshkit.clusters.backends.base.kube import Reply
from meshkit.clusters.backends.channel import PodChannel

CHUNK = 64 * 1024
PROTOCOLS = ("v4.channel.k8s.io",)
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
        tunnel = _Tunnel(self._channel.connect(PROTOCOLS, OPEN_S))
        with _connect(tunnel) as connection:
            try:
                return get_from(self._channel.context, self._where, connection, paths)
            except UnreachableError:
                self._check_tunnel(tunnel)
                raise

    def send(self, payload: bytes, timeout_s: float, *, until_closed: bool) -> Reply:
        """Send bytes as ``Kube.loopback_send`` describes."""
        tunnel = _Tunnel(self._channel.connect(PROTOCOLS, OPEN_S))
        with _connect(tunnel) as connection:
            reply = send_to(connection, payload, timeout_s, until_closed=until_closed)
        if reply.ended:
            self._check_tunnel(tunnel)
        return reply

    def get(self, path: str) -> tuple[int, str]:
        """Send one HTTP GET as ``Kube.pod_get`` describes."""
        where = self._where
        tunnel = _Tunnel(self._channel.connect(PROTOCOLS))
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
            _join(local, _Tunnel(self._channel.connect(PROTOCOLS)))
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
        self.keep_alive = channel.KeepAlive(connection)
        self.failure = ""
        self.is_lost = False

    def fileno(self) -> int:
        return int(self._connection.sock.fileno())

    def pending(self) -> bool:
        """Return whether the TLS library has buffered data. Selectors don't report such data."""
        return channel.has_buffered_data(self._connection)

    def read(self) -> bytes | None:
        """Return the next data from the pod, or None after the end of the connection or an error.

        Return an empty value for a frame without data.
        """
        try:
            opcode, frame = self._connection.recv_data_frame(control_frame=True)
        except channel.FAILURES as error:
            reason = connection_failure.describe(error) or "invalid response"
            self.failure = f"lost the connection to the API server ({reason})"
            self.is_lost = connection_failure.is_lost(error)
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
    with local, contextlib.closing(tunnel), contextlib.suppress(*channel.FAILURES):
        _relay(local, tunnel)


def _relay(local: socket.socket, tunnel: _Tunnel) -> None:
    """Copy data in both directions in one thread, because two threads can't share a TLS connection."""
    local.settimeout(channel.STALLED_S)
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
                sent = local.recv(CHUNK)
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
    return UnreachableError(f"no valid response from {where}", detail=connection_failure.describe(error), scope=scope)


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
