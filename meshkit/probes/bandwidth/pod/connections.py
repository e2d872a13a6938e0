"""Open the sender's connections. No data is sent before the receiver has shown its secret."""

from __future__ import annotations

import hmac
import socket
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field

from meshkit.probes.bandwidth.pod import kernel, wire

TIMEOUT_S = 10.0
RETRY_S = 0.25
NO_ROUTE_STATUSES = (b"200", b"403")
"""The responses of a mesh probe whose chart has no route to the receiver."""


class TransferError(Exception):
    """A failure with a ``kind`` that selects the hint: ``not_connected``, ``foreign``, ``broken`` or ``no_data``."""

    def __init__(self, kind: str, text: str) -> None:
        super().__init__(text)
        self.kind = kind


@dataclass(frozen=True)
class Target:
    """The receiver. ``patience_s`` is how long a new load balancer or intention may take to work."""

    host: str
    port: int
    sender_secret: str = field(repr=False)
    receiver_secret: str = field(repr=False)
    patience_s: float


@contextmanager
def connect(target: Target, kinds: Sequence[str]) -> Iterator[list[socket.socket]]:
    """Yield a non-blocking connection for each kind, or raise TransferError."""
    until = time.monotonic() + target.patience_s
    while True:
        with ExitStack() as opened:
            try:
                connections = [_open(target, kind, opened) for kind in kinds]
                for connection in connections:
                    _check_response(target, connection)
            except (OSError, TransferError) as error:
                if time.monotonic() >= until:
                    kind = error.kind if isinstance(error, TransferError) else "not_connected"
                    raise TransferError(kind, describe(error)) from error
            else:
                yield connections
                return
        time.sleep(RETRY_S)


def describe(error: Exception) -> str:
    """Return the reason of an error, without its number."""
    text = str(getattr(error, "strerror", "") or error)
    return text[:1].lower() + text[1:]


def _open(target: Target, kind: str, opened: ExitStack) -> socket.socket:
    connection = opened.enter_context(socket.create_connection((target.host, target.port), TIMEOUT_S))
    kernel.reset_on_close(connection)
    if kind == wire.PING:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.sendall(wire.create_request(target.sender_secret, kind))
    return connection


def _check_response(target: Target, connection: socket.socket) -> None:
    head = b""
    while wire.END_OF_HEAD not in head and len(head) < wire.MAX_HEAD_BYTES:
        part = connection.recv(wire.MAX_HEAD_BYTES)
        if not part:
            raise TransferError("not_connected", "the connection was closed without a response")
        head += part
    if not hmac.compare_digest(wire.get_header(head, wire.SECRET_HEADER), target.receiver_secret.encode()):
        kind = "foreign" if head[9:12] in NO_ROUTE_STATUSES else "not_connected"
        raise TransferError(kind, "another program responded instead of the receiver")
    connection.setblocking(False)  # noqa: FBT003 - it takes no keywords
