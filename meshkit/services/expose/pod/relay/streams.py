"""Connect an application's socket to its flow, so that the application observes what a direct connection would show.

These rules follow from Linux's TCP, and each has a test that fails without it:

1. A socket resets its connection when it closes, until both directions have ended. So a killed relay sends no FIN.
2. Linux reports a reset only once. If ``send`` has taken it, ``recv`` returns the remaining bytes and then a false end.
   Only the error EPIPE means that a FIN came before the reset.
3. A reset discards the bytes that the application's kernel has not confirmed, so the relay waits for those.
"""

from __future__ import annotations

import errno
import fcntl
import socket
import sys
import termios
import time
from abc import ABC, abstractmethod
from contextlib import suppress
from typing import Generic, TypeVar

from meshkit.services.expose.pod.relay import event_loop, frames
from meshkit.services.expose.pod.relay.event_loop import FAILED, GRACEFUL, HUNG_UP, READABLE, WRITABLE, Timer, Watch
from meshkit.services.expose.pod.relay.flows import FIRST_WINDOW, Flow
from meshkit.services.expose.pod.relay.frames import Reason
from meshkit.services.expose.pod.relay.lanes import Lane
from meshkit.services.expose.pod.relay.relay_contract import RECEIVE_BYTES, Ending
from meshkit.services.expose.pod.relay.relay_state import SOCKET_BYTES, RelayState

BUFFER = memoryview(bytearray((128 << 10) - frames.HEADER.size))
"""With its header, a full frame fills whole TLS records."""

TIGHT_BYTES = FIRST_WINDOW // 4
"""The unconfirmed bytes of a stream while memory is tight. Fewer would not cause new credit at once."""

BLOCKED_BYTES = 2 * RECEIVE_BYTES
"""The kernel's memory for a socket that the relay doesn't read, or whose application doesn't."""

TRANSFER_BYTES = 16 << 10
"""A stream counts as a transfer while this much arrives at once, or while its application pauses."""

CHECK_S = 1.0
"""The time within which a relay confirms each frame, and notices a stream's deadlines."""

RESUME_S = 45.0
"""The time that a stream has to find another lane. It covers the restart of a cluster's only gateway."""

QUEUE_S = 10.0
"""A stream also waits until no other one has moved for this time. Thousands of handshakes can outlast a deadline."""

STUCK_S = 5.0
POLL_S = 0.002
"""How long a reset waits for an application that takes no more bytes, and the first pause between two looks."""

FlowKind = TypeVar("FlowKind", bound=Flow)


class Stream(ABC, Generic[FlowKind]):
    """One connection of an application, or of Envoy. It ends once its socket is closed and its flow is finished."""

    def __init__(self, state: RelayState, flow: FlowKind, owner: str) -> None:
        self.flow = flow
        self.lane: Lane | None = None
        self._state = state
        self._loop = state.loop
        self._owner = owner
        self._watch: Watch | None = None
        self._is_connected = False
        self._is_shut = False
        self._has_hung_up = False
        self._has_ended = False
        self._is_first_to_end: bool | None = None
        """Whether this relay's application has ended or reset the connection before the other one."""
        self._is_reset_late = False
        self._began_at = state.loop.now
        self._opened_at = 0.0
        self._deadline = 0.0
        self._confirm_due = 0.0
        self._undelivered = (0, 0.0)
        """The bytes that a reset waits for, and the time at which their number last changed."""
        self._cost = 0
        self._transfer_at = 0.0
        """The last time at which the stream has counted as a transfer, or 0 if it no longer does."""
        self._timer = Timer(state.loop, self._check)

    @property
    def is_overfull(self) -> bool:
        """Return whether the lane must not be read, to save memory."""
        return bool(self.flow.unread.size) and self._state.memory.is_tight(self._owner)

    def receive(self, kind: int, payload: bytes) -> None:
        """Apply a frame, or raise ProtocolError."""
        flow = self.flow
        flow.receive(kind, payload)
        if kind == frames.DATA:
            return
        if kind in (frames.END, frames.RESET):
            self._note_end(is_own=False, is_late=kind == frames.RESET and flow.has_got_end)
        if flow.is_finished:
            self._leave_lane()
            self.advance()

    def on_events(self, events: int) -> None:
        """Read from the application, and continue."""
        if events & FAILED:
            self._read_rest(0)
        elif events & (READABLE | HUNG_UP):
            self._has_hung_up = bool(events & HUNG_UP)
            self._read()
        self.advance()

    def advance(self) -> None:
        """Deliver what has arrived, pass ends on, and choose the events to wait for."""
        flow = self.flow
        unread = flow.unread
        if self._is_connected and unread.size:
            self._deliver()
        if self._is_connected and (flow.has_got_end or flow.is_finished):
            self._wind_up()
        if self.lane:
            self.lane.flush()
        if flow.is_finished and not self._has_socket():
            self._end()
            return
        if flow.needs_confirmation and not self._confirm_due:
            self._confirm_due = self._loop.now + CHECK_S
            self._timer.start(CHECK_S)
        can_read = self._get_room() > 0
        if self._watch and self._is_connected:
            events = (READABLE if can_read else 0) | (WRITABLE if unread.size else 0)
            self._watch.wait_for(events if events or not self._has_hung_up else None)
        held = flow.kept.size + unread.size + (self.lane.output.size if self.lane else 0)
        if unread.size or (not can_read and flow.is_sending):
            held += BLOCKED_BYTES
        cost = (held // SOCKET_BYTES + 1) * SOCKET_BYTES  # in steps, so that small messages change nothing
        if cost != self._cost:
            self._state.memory.add(self._owner, cost - self._cost)
            self._cost = cost

    def abort(self, reason: Reason) -> None:
        """Reset both applications' connections. This relay's application gets no further byte."""
        self._drop_socket(reason)
        self.advance()

    def give_up(self, reason: Reason) -> None:
        """End without the other relay's answer. The application still gets the bytes that have arrived."""
        if not self.flow.is_finished:
            self.flow.give_up(reason)
            self._close_lane()
        self.advance()

    def close(self) -> None:
        """End at once, after a bug."""
        self._close_socket()
        self.give_up(Reason.CUT)

    @abstractmethod
    def lose_lane(self) -> None:
        """Continue without the lane, which has closed."""

    @abstractmethod
    def describe(self) -> Ending:
        """Return the stream's line for the counters and the record."""

    @abstractmethod
    def _get_last_move(self) -> float:
        """Return when a stream that was ahead of this one has last found a new lane."""

    @abstractmethod
    def _forget(self) -> None:
        """Remove the ended stream from its owner."""

    def _has_socket(self) -> bool:
        return self._watch is not None

    def _get_room(self) -> int:
        """Return how many bytes the relay may read from the application now."""
        flow = self.flow
        if not flow.is_sending or (self.lane and self.lane.output.size):
            return 0
        if flow.kept.size >= TIGHT_BYTES and self._state.memory.is_tight(self._owner):
            return 0
        return flow.room

    def _read(self) -> None:
        room = self._get_room()
        if not self._watch or room <= 0:
            return
        try:
            count = self._watch.socket.recv_into(BUFFER, min(room, len(BUFFER)))
        except BlockingIOError:
            return
        except OSError:
            self._drop_socket(Reason.RESET)
            return
        if not count:
            self._send_end()
            return
        self.flow.send(bytes(BUFFER[:count]))
        if 0 < self._confirm_due < self._loop.now + CHECK_S / 2:  # a packet of its own would wake up all hops
            self._confirm()

    def _confirm(self) -> None:
        self._confirm_due = 0.0
        if self.flow.needs_confirmation:
            self.flow.confirm()

    def _read_rest(self, taken_error: int) -> None:
        """Pass on what a failed socket holds, and then the reset. ``taken_error`` is one that another call has got."""
        flow = self.flow
        with suppress(OSError):
            while self._watch and flow.is_sending and flow.room + flow.overdraft >= len(BUFFER):
                if count := self._watch.socket.recv_into(BUFFER):
                    flow.send(bytes(BUFFER[:count]))
                    continue
                if taken_error in (0, errno.EPIPE):
                    self._send_end()
                break
        self._drop_socket(Reason.RESET)

    def _send_end(self) -> None:
        self._note_end(is_own=True)
        self.flow.end()

    def _deliver(self) -> None:
        assert self._watch  # noqa: S101 - for mypy
        memory = self._state.memory
        if self.flow.unread.size >= TRANSFER_BYTES:
            memory.add_transfers(self._owner, not self._transfer_at)
            self._transfer_at = self._loop.now
            self._timer.start(CHECK_S)
        try:
            count = event_loop.send(self._watch.socket, self.flow.unread)
        except OSError as error:
            self._read_rest(error.errno or errno.ECONNRESET)
        else:
            self.flow.mark_delivered(count, memory.get_window(self._owner) if self._transfer_at else FIRST_WINDOW)

    def _wind_up(self) -> None:
        """Pass the other application's end or reset on, once the bytes before it are delivered."""
        assert self._watch  # noqa: S101 - for mypy
        flow = self.flow
        if flow.reason == Reason.DENIED:
            self._close_socket()
            return
        if flow.has_got_end and not flow.unread.size and not self._is_shut:
            self._is_shut = True
            with suppress(OSError):  # the next event reports the failure
                self._watch.socket.shutdown(socket.SHUT_WR)
        if flow.has_got_end and flow.has_sent_end:
            if self._is_shut:
                self._watch.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, GRACEFUL)
                self._close_socket()
        elif flow.is_finished:
            self._reset_after_delivery(self._watch.socket)

    def _reset_after_delivery(self, connection: socket.socket) -> None:
        in_kernel = int.from_bytes(fcntl.ioctl(connection, termios.TIOCOUTQ, bytes(4)), sys.byteorder)
        left = self.flow.unread.size + in_kernel
        if left != self._undelivered[0]:
            self._undelivered = (left, self._loop.now)
        stuck_s = self._loop.now - self._undelivered[1]
        if not left or stuck_s > STUCK_S:
            self._close_socket()
        else:
            self._timer.start(POLL_S + stuck_s / 4)

    def _drop_socket(self, reason: Reason) -> None:
        self._note_end(is_own=True, is_late=reason == Reason.RESET and self.flow.has_sent_end)
        self._close_socket()
        self.flow.reset(reason)

    def _close_socket(self) -> None:
        self._is_connected = False
        if self._watch:
            self._watch.close()
            self._watch = None

    def _note_end(self, *, is_own: bool, is_late: bool = False) -> None:
        self._is_reset_late |= is_late
        if self._is_first_to_end is None:
            self._is_first_to_end = is_own

    def _leave_lane(self) -> None:
        if lane := self.lane:
            self.lane = None
            lane.release()

    def _close_lane(self) -> None:
        self.flow.detach()
        if lane := self.lane:
            self.lane = None
            lane.stream = None
            lane.close()

    def _set_deadline(self, delay_s: float) -> None:
        """Give up after a delay, unless the stream continues on a lane until then."""
        self._deadline = self._deadline or self._loop.now + delay_s
        self._timer.start(CHECK_S)

    def _check(self) -> None:
        if self._confirm_due > self._loop.now:
            self._timer.start(self._confirm_due - self._loop.now)
        else:
            self._confirm()
        if self._deadline and not self.flow.is_finished:
            left_s = max(self._deadline, self._get_last_move() + QUEUE_S) - self._loop.now
            # If thousands of waiting streams checked every second, no CPU time would remain for their handshakes.
            self._timer.start(max(left_s, CHECK_S))
            if left_s <= 0:
                self.give_up(Reason.CUT)
        if self._loop.now - self._transfer_at < CHECK_S:
            self._timer.start(CHECK_S)
        elif not self.flow.unread.size:
            self._end_transfer()
        self.advance()

    def _end_transfer(self) -> None:
        if self._transfer_at:
            self._transfer_at = 0.0
            self._state.memory.add_transfers(self._owner, -1)

    def _end(self) -> None:
        if not self._has_ended:
            self._has_ended = True
            self._timer.close()
            self._state.memory.add(self._owner, -self._cost)
            self._end_transfer()
            self._forget()

    def _describe_times(self) -> tuple[float, float, float]:
        """Return the start as a Unix time, the duration, and the time until the stream was open."""
        duration_s = self._loop.now - self._began_at
        connect_s = self._opened_at - self._began_at if self._opened_at else duration_s
        return round(time.time() - duration_s, 6), round(duration_s, 3), round(connect_s, 3)

    def _describe_reason(self) -> str:
        """Return the reason for a reset. An application that has closed normally resets whatever it gets later."""
        reason = self.flow.reason
        return "" if reason is None or (reason == Reason.RESET and self._is_reset_late) else reason
