"""Send an HTTP/2 request and read the response (RFC 9113) with the library h2.

This module splits the data into frames itself, because h2 treats each GOAWAY as the end of the connection. When a
server shuts down gracefully, like Envoy while it drains, it sends GOAWAY and then finishes its responses.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from typing import Any, Literal

from h2 import events
from h2.config import H2Configuration
from h2.connection import H2Connection
from h2.errors import ErrorCodes
from h2.exceptions import ProtocolError
from h2.settings import SettingCodes, Settings

from meshkit.base.protocols.exchange_steps import MAX_BYTES, Answer, Exchange, Hello, Inbox, Send, Step
from meshkit.base.protocols.header_fields import Fields, find_value, override

STREAM = 1
FRAME_HEAD = 9
FRAME_LIMIT = 16384
"""The maximum payload of a frame in bytes that this client allows (RFC 9113, 6.5.2)."""

SETTINGS = 4
GOAWAY = 7


class CallError(Exception):
    """The response is invalid, or the server ended the stream or the connection. ``data`` is not HTTP/2."""

    def __init__(self, kind: Literal["invalid", "reset", "closed"], text: str, data: bytes = b"") -> None:
        super().__init__(text)
        self.kind = kind
        self.text = text
        self.data = data


class Call:
    """A request and its response on their own connection. ``store`` gets the parts of the response's body."""

    def __init__(
        self, fields: Sequence[Any], body: bytes, store: Callable[[bytes], object], head_limit: int = MAX_BYTES
    ) -> None:
        self.status = 0
        self.headers: Fields = ()
        self.trailers: Fields = ()
        self.ended = False
        self._left = memoryview(body)
        self._store = store
        self._received = bytearray()
        self._first = True
        self._connection = connection = H2Connection(H2Configuration(client_side=True, header_encoding=None))
        settings = {SettingCodes.ENABLE_PUSH: 0, SettingCodes.MAX_HEADER_LIST_SIZE: head_limit}
        connection.local_settings = Settings(client=True, initial_values=settings)
        connection.decoder.max_header_list_size = head_limit
        connection.initiate_connection()
        connection.send_headers(STREAM, fields, end_stream=not body)

    def get_outgoing(self) -> bytes:
        """Return data to send now: h2's frames and as much of the body as flow control allows."""
        while self._left and not self.ended:
            connection = self._connection
            room = min(connection.local_flow_control_window(STREAM), connection.max_outbound_frame_size)
            if room <= 0:
                break
            part = self._left[:room]
            self._left = self._left[room:]
            connection.send_data(STREAM, bytes(part), end_stream=not self._left)
        return self._connection.data_to_send()

    def get_farewell(self) -> bytes:
        """Return the frame that ends the connection."""
        self._connection.close_connection()
        return self._connection.data_to_send()

    def add_received(self, data: bytes) -> None:
        """Add received data for ``process_frames``."""
        self._received += data

    def process_frames(self, limit: int | None = None) -> bool:
        """Process up to ``limit`` received frames, and return whether there may be more. Raise CallError."""
        taken = 0
        try:
            for kind, frame in islice(self._split_frames(), limit):
                taken += 1
                if kind == GOAWAY:
                    _check_goaway(frame)
                    continue
                for event in self._connection.receive_data(frame):
                    self._take(event)
        except ProtocolError as error:
            raise CallError("invalid", f"invalid HTTP/2 response: {error}") from error
        return taken == limit

    def _split_frames(self) -> Iterator[tuple[int, bytes]]:
        """Yield complete frames and their types until the response ends. The first frame must be SETTINGS."""
        received = self._received
        while len(received) >= FRAME_HEAD and not self.ended:
            length = int.from_bytes(received[:3], "big")
            kind = received[3]
            if length > FRAME_LIMIT or (self._first and kind != SETTINGS):
                raise CallError("invalid", "invalid HTTP/2 response", bytes(received))
            if len(received) < FRAME_HEAD + length:
                return
            self._first = False
            frame = bytes(received[: FRAME_HEAD + length])
            del received[: FRAME_HEAD + length]
            yield kind, frame

    def _take(self, event: events.Event) -> None:
        if isinstance(event, events.ResponseReceived):
            self.headers = _decode_fields(event.headers)
            self.status = _parse_status(dict(self.headers).get(":status", ""))
        elif isinstance(event, events.DataReceived):
            self._store(event.data or b"")
            if event.flow_controlled_length:
                self._connection.acknowledge_received_data(event.flow_controlled_length, STREAM)
        elif isinstance(event, events.TrailersReceived):
            self.trailers = _decode_fields(event.headers)
        elif isinstance(event, events.StreamEnded):
            self.ended = True
        elif isinstance(event, events.StreamReset):
            raise CallError("reset", f"the target reset the stream: {_name_error(int(event.error_code or 0))}")


def exchange(hello: Hello, inbox: Inbox) -> Exchange:
    """Send a GET request, and read the response's status."""
    call = Call(create_fields(hello, "GET", hello.path), body=b"", store=lambda _: None)
    try:
        yield from run(call, inbox, lambda: bool(call.status))
    except CallError as error:
        return describe_error(error)
    return Answer("served", status=call.status)


def create_fields(hello: Hello, method: str, path: str, more: Fields = ()) -> Fields:
    """Return the fields of a request. The user's headers replace the defaults and ``more``."""
    scheme = "https" if hello.is_secure else "http"
    authority = find_value(hello.headers, "host") or hello.authority
    defaults = [("user-agent", hello.client), ("x-padding", "x" * hello.padding), *more]
    # HTTP/2 allows only one value for TE. h2 itself removes the other headers of HTTP/1.1 connections.
    given = [(name, value) for name, value in hello.headers if name.lower() not in ("host", "te")]
    return [
        (":method", method),
        (":scheme", scheme),
        (":authority", authority),
        (":path", path),
        *override(defaults, given),
    ]


def run(call: Call, inbox: Inbox, is_enough: Callable[[], bool]) -> Generator[Step, bytes, None]:
    """Exchange frames until the response ends or is long enough. Then end the connection."""
    while not call.ended and not is_enough():
        if outgoing := call.get_outgoing():
            with suppress(ConnectionError):  # the server's last frames explain why it has closed
                yield Send(outgoing)
        yield from inbox.peek(1)
        call.add_received((yield from inbox.take(len(inbox.data))))
        call.process_frames()
    with suppress(OSError, ProtocolError):
        yield Send(call.get_farewell())


def describe_error(error: CallError) -> Answer:
    """Return the answer for a call that didn't end with a response."""
    return Answer("foreign") if error.data else Answer("refused", error.text)


def _check_goaway(frame: bytes) -> None:
    """Raise CallError if the target won't finish this stream (RFC 9113, 6.8)."""
    payload = frame[FRAME_HEAD:]
    last = int.from_bytes(payload[:4], "big") & 0x7FFFFFFF
    code = int.from_bytes(payload[4:8], "big")
    if code or last < STREAM:
        raise CallError("closed", f"the target closed the connection: {_name_error(code)}")


def _name_error(code: int) -> str:
    try:
        return ErrorCodes(code).name
    except ValueError:
        return str(code)


def _parse_status(text: str) -> int:
    if len(text) == 3 and text.isascii() and text.isdigit():  # noqa: PLR2004, RFC 9110, 15
        return int(text)
    raise CallError("invalid", "invalid HTTP/2 response: no valid status")


def _decode_fields(headers: Sequence[Any] | None) -> Fields:
    return [(name.decode("latin-1"), value.decode("latin-1")) for name, value in headers or ()]
