"""Notice when a dialed lane has died silently, and return it to its pool after each stream.

The serving relay answers each frame within ``CHECK_S``, and a quiet lane sends pings. If an answer is overdue, a free
lane closes. One with a stream only tells the stream, because the answer may still come.
"""

from __future__ import annotations

import random
import socket
from typing import Protocol

from meshkit.services.expose.pod.relay import frames
from meshkit.services.expose.pod.relay.ciphers import Cipher
from meshkit.services.expose.pod.relay.frames import Hello, ProtocolError
from meshkit.services.expose.pod.relay.lanes import MAX_AGE_S, PING_S, Lane
from meshkit.services.expose.pod.relay.relay_contract import PeerSettings
from meshkit.services.expose.pod.relay.relay_state import RelayState
from meshkit.services.expose.pod.relay.streams import CHECK_S

ANSWER_S = 1.0
"""The time that a lane has for an answer that is due, in addition to the time of its handshake."""

QUIET_S = 4.0
"""The silence after a stream's frames that causes a ping. So a download notices a dead lane too."""

ANSWERED = (frames.OPEN, frames.DATA, frames.END, frames.RESET)

BUSY_AGE_S = 600.0
"""The age by which a lane with traffic is replaced, so that new gateways get their share."""

OVERLAP_S = 1.0
"""The time for which a retired lane is still used, while its replacement opens."""


class User(Protocol):
    """A stream, as its lane warns it."""

    def suspect_lane(self) -> None:
        """Look for another lane, because an answer is overdue."""

    def trust_lane(self) -> None:
        """Keep the lane, which has answered after all."""


class Owner(Protocol):
    """A pool, as its lanes use it."""

    state: RelayState
    peer: PeerSettings
    patience_s: float
    known: dict[str, Hello]

    def add(self, lane: CallingLane) -> None:
        """Take a new or free lane."""

    def replace(self, lane: CallingLane) -> None:
        """Dial a replacement for a retired lane."""

    def remove(self, lane: CallingLane) -> None:
        """Forget a lane that has closed."""

    def add_patience(self, late_s: float) -> None:
        """Note that an answer has arrived this long after it was due."""

    def count_success(self, hello: Hello) -> None:
        """Note that a serving relay has accepted a lane."""

    def meet_old_release(self, lane: CallingLane) -> None:
        """Close a lane that has reached a proxy of 0.4.0."""


class CallingLane(Lane):
    """A lane that this relay has dialed."""

    def __init__(self, pool: Owner, connection: socket.socket, cipher: Cipher, address: str) -> None:
        super().__init__(pool.state, connection, cipher, address)
        self.pool = pool
        self.hello: Hello | None = None
        self.destination: Hello | None = None
        """The serving relay, as soon as the handshake or its HELLO has named it."""
        self.user: User | None = None
        self.max_age_s = MAX_AGE_S
        self._age_share = random.uniform(0.5, 1)  # noqa: S311 - so that lanes don't all take a new port at once
        self.retired_at = 0.0
        self.is_on_trial = False
        """Whether the lane is free, but must answer a ping before it gets a stream."""
        self._handshake_s = 0.0
        self._answer_due = 0.0
        self._ping_due = 0.0
        self._is_suspect = False
        self._has_pinged = False
        self._timer.start(pool.peer["timeout_s"])

    @property
    def is_old(self) -> bool:
        """Return whether the lane should be replaced."""
        return self._loop.now - self.born_at > self._age_share * self.max_age_s

    def send(self, kind: int, payload: bytes = b"") -> None:
        """Add a frame to the output, and expect its answer."""
        super().send(kind, payload)
        if not self._answer_due and kind in ANSWERED:
            self._has_pinged = False
            self._expect_answer(CHECK_S + ANSWER_S)

    def ping(self) -> None:
        """Find out soon whether the lane still works."""
        self.send(frames.PING)
        self._has_pinged = True
        self._expect_answer(ANSWER_S)
        self.flush()

    def release(self) -> None:
        """Return to the pool."""
        super().release()
        self.max_age_s = BUSY_AGE_S
        self.user = None
        self._has_pinged = True
        self._hear()
        self.flush()
        self.pool.add(self)

    def retire(self) -> None:
        """Close soon after becoming free."""
        if not self.retired_at:
            self.retired_at = self._loop.now
            self._timer.start(OVERLAP_S)
            self.pool.replace(self)

    def _expect_answer(self, delay_s: float) -> None:
        due = self._loop.now + delay_s + self._handshake_s + self.pool.patience_s
        self._answer_due = min(self._answer_due or due, due)
        self._timer.start(self._answer_due - self._loop.now)

    def _start(self) -> None:
        if self.cipher.peer != self.pool.peer["spiffe_id"]:
            raise ProtocolError("the certificate is that of another service")
        if not self.cipher.alpn.startswith(frames.ALPN):
            self.pool.meet_old_release(self)
            return
        self.is_ready = True
        self.destination = self.pool.known.get(self.cipher.alpn)
        self._handshake_s = self._loop.now - self.born_at
        self.pool.add(self)
        self._expect_answer(CHECK_S + ANSWER_S)

    def _receive_plain(self, plain: bytes) -> None:
        if plain:  # the end of the handshake is no answer to the first frames
            super()._receive_plain(plain)
        elif self.cipher.has_ended:
            self.close()
        elif self.hello:
            self._hear()
        if plain and self.is_on_trial and not self.is_closed:
            self.is_on_trial = False
            self.pool.add(self)

    def _hear(self) -> None:
        quiet_s = PING_S if self._has_pinged or not self.stream else QUIET_S
        self._has_pinged = False
        late_s = self._loop.now - self._answer_due
        self._answer_due = 0.0
        self._ping_due = self._loop.now + quiet_s
        self._timer.start(quiet_s)
        if self._is_suspect and self.user:
            self.pool.add_patience(late_s)
            self.user.trust_lane()
        self._is_suspect = False

    def _receive_frame(self, kind: int, payload: bytes) -> None:
        if kind == frames.HELLO and not self.hello:
            self.hello = frames.parse_hello(payload)
            self.destination = self.hello
            self.pool.count_success(self.hello)
        elif kind == frames.RETIRE:
            self.retire()
        else:
            raise ProtocolError("unexpected frame")

    def _check(self) -> None:
        now = self._loop.now
        is_overdue = 0 < self._answer_due <= now
        if not self.is_ready or (not self.user and (is_overdue or self.retired_at)):
            self.close()
        elif is_overdue and self.user:
            self._is_suspect = True
            self.user.suspect_lane()
        elif not self._answer_due and now >= self._ping_due:
            self.ping()
        else:
            self._timer.start((self._answer_due or self._ping_due) - now)

    def _forget(self) -> None:
        self.user = None
        self.pool.remove(self)
