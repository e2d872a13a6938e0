"""Keep the state of one stream in one relay: what it has sent, what it has received, and what it must say next.

Each relay sends its application's bytes, then perhaps END, and then exactly one final frame. That is RESET if its
application's connection has failed. Otherwise, it is DONE, after both ENDs or after the other relay's RESET. A stream
is finished, and its lane is free, once both final frames have passed.

A relay sends only as far as the other one has given credit. So lanes stay readable while an application pauses, and
the gateways hold nothing. It keeps each byte until CREDIT confirms it. If the lane is lost, the caller repeats OPEN on
another one, both relays report how much they have received, and each repeats the rest, with its END and final frame.

A stream must reach the application at most once, although OPEN can be lost, repeated or late. ``StreamTable`` ensures
that. The caller helps, by sending its final frame only after the serving relay has answered.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from typing import Generic, TypeVar

from meshkit.services.expose.pod.relay import frames
from meshkit.services.expose.pod.relay.byte_queues import ByteQueue
from meshkit.services.expose.pod.relay.frames import POSITION, POSITIONS, ProtocolError, Reason, Request

FIRST_WINDOW = 256 << 10
MAX_WINDOW = 16 << 20
"""The credit for a stream. It doubles in each round trip while the application keeps up, and shrinks while not."""

MAX_STEP = 1 << 20
"""A relay gives new credit after it has delivered a quarter of the window, or this many bytes."""

OVERDRAFT = 1 << 20
"""The bytes beyond its credit that a relay may send from a failed connection, so that the reset can follow at once."""

SERVER_OVERDRAFT = 64 << 20
"""The overdraft of a serving relay. It must cover the receive buffer for an external host, which can reach 32 MiB."""

Output = Callable[[int, bytes], None]
"""Sends a frame of a kind with a payload."""


class Flow:
    """One relay's half of a stream. Without an output, it only stores what the application sends."""

    def __init__(self, *, overdraft: int, other_overdraft: int) -> None:
        self.overdraft = overdraft
        self._other_overdraft = other_overdraft
        self.sent = 0
        self.kept = ByteQueue()
        """The last bytes sent, which the other relay has not confirmed."""
        self.has_sent_end = False
        self.is_sending = True
        """Whether the application's bytes and its end are still wanted."""
        self.received = 0
        self.unread = ByteQueue()
        """The last bytes received, which the application has not taken."""
        self.has_got_end = False
        self.is_open = False
        self.is_known = True
        self.is_finished = False
        self.needs_confirmation = False
        self.reason: Reason | None = None
        """The first reason for a reset that this relay has learned of."""
        self._output: Output | None = None
        self._limit = FIRST_WINDOW
        self._granted = FIRST_WINDOW
        self._window = FIRST_WINDOW
        self._credited = 0
        self._final: tuple[int, bytes] | None = None
        self._has_written_final = False

    @property
    def room(self) -> int:
        """Return how many more bytes the application may send now. It is negative after an overdraft."""
        return min(self._limit - self.sent, MAX_WINDOW - self.kept.size)

    def send(self, data: bytes) -> None:
        """Pass on bytes of the application."""
        self.sent += len(data)
        self.kept.append(data)
        self._write(frames.DATA, data)

    def end(self) -> None:
        """Pass on the application's end."""
        self.has_sent_end = True
        self.is_sending = False
        self._write(frames.END)
        self._conclude()

    def reset(self, reason: Reason) -> None:
        """Report that the application's connection has failed, and drop the bytes that it has not taken."""
        self.unread.clear()
        self.is_sending = False
        if not self._final:
            self.reason = reason
            self._final = (frames.RESET, reason.encode())
            self._conclude()

    def give_up(self, reason: Reason) -> None:
        """Finish without the other relay's answer. The lane can carry no further stream."""
        final = self._final or (frames.RESET, reason.encode())
        self._write(*final)
        if self.kept.size or not self._final:
            self.reason = self.reason or reason
        self._output = None
        self._finish()

    def mark_delivered(self, count: int, max_window: int = MAX_WINDOW) -> None:
        """Drop bytes that the application has taken, and give new credit if that is due."""
        self.unread.drop(count)
        step = self.received - self.unread.size - self._credited
        if step >= min(self._window // 4, MAX_STEP):
            change = step if self.unread.size < self._window // 8 else -step // 2
            self._window = max(FIRST_WINDOW, min(MAX_WINDOW, max_window, self._window + change))
            self._credited += step
            self.confirm()

    def confirm(self) -> None:
        """Send CREDIT. Call this soon after ``needs_confirmation`` is set, because it also shows that a lane works."""
        self.needs_confirmation = False
        if not self._final:  # after a refusal, the caller's bytes must fit into another pod's first window
            self._granted = max(self._granted, self.received - self.unread.size + self._window)
        self._write(frames.CREDIT, POSITIONS.pack(self.received, self._granted))

    def detach(self) -> None:
        """Stop using the current lane."""
        self._output = None

    def receive(self, kind: int, payload: bytes) -> None:
        """Apply a frame of the other relay, or raise ProtocolError."""
        if kind == frames.DATA:
            self._receive_data(payload)
        elif kind == frames.CREDIT:
            position, limit = frames.parse_positions(POSITIONS, payload)
            self._confirm_up_to(position)
            self._limit = max(self._limit, limit)
        elif kind == frames.END:
            self.has_got_end = True
            self.needs_confirmation = True
            self._conclude()
        elif kind == frames.RESET:
            self.reason = self.reason or frames.parse_reason(payload)
            self._finish()
        elif kind == frames.DONE and self._has_written_final:
            self._finish()
        else:
            raise ProtocolError("unexpected frame")

    def _receive_data(self, data: bytes) -> None:
        if self.has_got_end or self.received + len(data) > self._granted + self._other_overdraft:
            raise ProtocolError("data beyond the end or the credit")
        self.received += len(data)
        self.needs_confirmation = True
        if not self._final:
            self.unread.append(data)

    def _confirm_up_to(self, position: int) -> None:
        """Drop the kept bytes before a position. Until the stream is open, another pod may still need them."""
        confirmed = self.sent - self.kept.size
        if not confirmed <= position <= self.sent:
            raise ProtocolError("impossible position")
        if self.is_open:
            self.kept.drop(position - confirmed)

    def _repeat(self, output: Output, position: int) -> None:
        """Continue on a new lane, for a relay that has received the bytes before a position."""
        self._confirm_up_to(position)
        self._output = output
        self._has_written_final = False
        for part in self.kept.read_from(position - (self.sent - self.kept.size)):
            self._write(frames.DATA, part)
        if self.has_sent_end:
            self._write(frames.END)
        if self.received:  # the last credit may have been lost
            self.confirm()
        self._conclude()

    def _finish(self) -> None:
        self.is_sending = False
        self._final = self._final or (frames.DONE, b"")
        self._conclude()
        self._output = None
        self.is_finished = True

    def _conclude(self) -> None:
        """Send the final frame if it is due."""
        if self.has_sent_end and self.has_got_end:
            self._final = self._final or (frames.DONE, b"")
        if self._final and self._output and self.is_known:
            self._write(*self._final)
            self._has_written_final = True

    def _write(self, kind: int, payload: bytes = b"") -> None:
        if self._output and not self._has_written_final:
            self._output(kind, payload)


class CallingFlow(Flow):
    """The half of the relay that has accepted the client. ``request`` has the fields for the first OPEN."""

    def __init__(self, request: Request) -> None:
        super().__init__(overdraft=OVERDRAFT, other_overdraft=SERVER_OVERDRAFT)
        self.is_known = False
        self.turns = 0
        self.request = request
        self._resuming: Output | None = None

    def attach(self, output: Output, instance: bytes = b"") -> None:
        """Start or resume the stream on a lane. To resume, pass the instance that the first lane led to."""
        request = self.request
        if self.turns:
            request = request._replace(
                instance=instance, turn=self.turns, received=self.received, is_known=self.is_known
            )
        output(frames.OPEN, request.encode())
        self.detach()
        if self.turns:
            self._resuming = output
        else:
            self._repeat(output, 0)
        self.turns += 1

    def detach(self) -> None:
        """Stop using the current lane."""
        super().detach()
        self._resuming = None

    def receive(self, kind: int, payload: bytes) -> None:
        """Apply a frame of the serving relay, or raise ProtocolError."""
        if self._resuming:
            self._resume(self._resuming, kind, payload)
            return
        if not self.is_known:
            self.is_known = True
            self._conclude()
        if kind == frames.OPENED:
            self.is_open = True
        elif self.is_open or kind not in (frames.DATA, frames.END):
            super().receive(kind, payload)
        else:
            raise ProtocolError("data before the stream is open")

    def restart(self, stream_id: bytes) -> CallingFlow:
        """Return a new flow with the same bytes, after the serving relay has refused this one."""
        flow = CallingFlow(self.request._replace(stream_id=stream_id))
        for part in self.kept.parts:
            flow.send(part)
        if self.has_sent_end:
            flow.end()
        return flow

    def _resume(self, output: Output, kind: int, payload: bytes) -> None:
        if kind == frames.RESUMED:
            self.is_known = True
            self._repeat(output, *frames.parse_positions(POSITION, payload))
        elif kind == frames.UNKNOWN:
            self.give_up(Reason.CUT)
        else:
            raise ProtocolError("unexpected frame")
        self._resuming = None


class ServingFlow(Flow):
    """The half of the relay that connects to the application."""

    def __init__(self) -> None:
        super().__init__(overdraft=SERVER_OVERDRAFT, other_overdraft=OVERDRAFT)
        self.turn = -1
        self.was_abandoned = False

    def attach(self, output: Output, request: Request) -> None:
        """Start or resume the stream on the lane on which a request has arrived, or raise ProtocolError."""
        self._confirm_up_to(request.received)
        self.turn = request.turn
        self.needs_confirmation = True
        if request.turn:
            output(frames.RESUMED, POSITION.pack(self.received))
        if self.is_open:
            output(frames.OPENED, b"")
        self._repeat(output, request.received)

    def open(self) -> None:
        """Report that the application has accepted the connection."""
        self.is_open = True
        self.needs_confirmation = True  # the caller has kept its bytes in spite of any earlier CREDIT
        self._write(frames.OPENED)

    def give_up(self, reason: Reason) -> None:
        """Finish without the caller's answer."""
        self.was_abandoned = True
        super().give_up(reason)


Item = TypeVar("Item")

MAX_TOMBSTONES = 20_000
"""The number of finished streams that a table remembers. It is far above those of one lost gateway."""


class StreamTable(Generic[Item]):
    """The streams of a serving relay, by the caller's identity and the stream's ID. So none can take another's."""

    def __init__(self, instance: bytes) -> None:
        self.instance = instance
        self.streams: dict[tuple[str, bytes], Item] = {}
        self._flows: dict[tuple[str, bytes], ServingFlow] = {}
        self._tombstones: dict[str, OrderedDict[bytes, None]] = {}
        self._tombstone_count = 0

    def find(self, identity: str, request: Request, create: Callable[[ServingFlow], Item]) -> Item | None:
        """Return the stream that a request resumes, or a new one. Return None if the answer must be UNKNOWN."""
        name = (identity, request.stream_id)
        if flow := self._flows.get(name):
            return self.streams[name] if request.turn > flow.turn else None
        may_be_elsewhere = request.turn and request.instance != self.instance
        if request.is_known or may_be_elsewhere or request.stream_id in self._tombstones.get(identity, ()):
            return None
        flow = ServingFlow()
        self.streams[name] = create(flow)
        self._flows[name] = flow
        return self.streams[name]

    def remove(self, identity: str, stream_id: bytes) -> None:
        """Remove a finished stream. Remember it if another OPEN for it can still arrive."""
        name = (identity, stream_id)
        del self.streams[name]
        flow = self._flows.pop(name)
        if flow.turn or flow.was_abandoned:
            self._add_tombstone(identity, stream_id)

    def _add_tombstone(self, identity: str, stream_id: bytes) -> None:
        """Remember a stream. The identity with the most loses its oldest, so that its flood displaces no other's."""
        self._tombstones.setdefault(identity, OrderedDict())[stream_id] = None
        if self._tombstone_count < MAX_TOMBSTONES:
            self._tombstone_count += 1
        else:
            max(self._tombstones.values(), key=len).popitem(last=False)
