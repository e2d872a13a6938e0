"""Give the bytes of a faulty peer to the parser of frames, and to the flows of a serving or a calling relay.

The first byte chooses the side and the size of each read. PING and PONG mean nothing to a flow, so here they stand for
local events: PING for the loss of the lane, and PONG for the application's next step, which its payload chooses.
"""

from __future__ import annotations

from meshkit.services.expose.pod.relay import frames
from meshkit.services.expose.pod.relay.flows import (
    MAX_WINDOW,
    OVERDRAFT,
    SERVER_OVERDRAFT,
    CallingFlow,
    Flow,
    ServingFlow,
    StreamTable,
)
from meshkit.services.expose.pod.relay.frames import POSITION, POSITIONS, ProtocolError, Reason, Request, encode

INSTANCE = b"instance"
IDENTITY = "caller"
REQUEST = Request(b"a" * 16, b"", 0, 0, 0, is_known=False, is_http=False, key="web.80", client="10.0.0.1")
MAX_RESUMES = 20
"""Each one repeats the kept bytes, so thousands would look like a hang."""

LOSE = encode(frames.PING)
WRITE, READ, CLOSE, FAIL = (encode(frames.PONG, each) for each in (b"w", b"r", b"c", b"f"))
OPEN = encode(frames.OPEN, REQUEST.encode())
REOPEN = encode(frames.OPEN, REQUEST._replace(instance=INSTANCE, turn=1, received=2, is_known=True).encode())
LATE_OPEN = encode(frames.OPEN, REQUEST._replace(instance=INSTANCE, turn=1).encode())
HELLO = encode(frames.HELLO, b"pod-name" + INSTANCE)
OPENED, END, DONE, UNKNOWN = map(encode, (frames.OPENED, frames.END, frames.DONE, frames.UNKNOWN))
DATA = encode(frames.DATA, b"some bytes")
CREDIT = encode(frames.CREDIT, POSITIONS.pack(1, 1 << 20))
RESUMED = encode(frames.RESUMED, POSITION.pack(2))
RESET, BUSY = (encode(frames.RESET, each.encode()) for each in (Reason.RESET, Reason.BUSY))

SERVED = (
    (OPEN, DATA, READ, WRITE, CREDIT, END, CLOSE, DONE, OPEN, DATA, RESET),
    (OPEN, DATA, WRITE, LOSE, REOPEN, DATA, READ, CLOSE, END, DONE),
    (LATE_OPEN, DATA, FAIL, DATA, DONE, OPEN),
)
CALLED = (
    (HELLO, WRITE, OPENED, DATA, CREDIT, READ, CLOSE, END, DONE, OPENED, DATA, RESET),
    (HELLO, WRITE, OPENED, DATA, LOSE, RESUMED, OPENED, DATA, FAIL, DONE),
    (HELLO, WRITE, CLOSE, CREDIT, BUSY, OPENED, LOSE, UNKNOWN),
)
SEEDS = [
    *(bytes([first]) + b"".join(each) for each in SERVED for first in (0, 254)),
    *(bytes([first]) + b"".join(each) for each in CALLED for first in (1, 255)),
]
WORDS = sorted({word for each in (*SERVED, *CALLED) for word in each})


class Side:
    """A relay with one lane at a time. It verifies that its own frames stay correct, whatever it receives."""

    other_overdraft: int

    def __init__(self) -> None:
        self.flow: Flow | None = None
        self.errors = 0
        self._resumes = 0
        self._has_sent_final = False

    def receive(self, kind: int, payload: bytes) -> None:
        try:
            if kind == frames.PING and self._resumes < MAX_RESUMES:
                self._resumes += 1
                self._lose_lane()
            elif kind == frames.PONG and self.flow:
                self._step(self.flow, payload)
            elif kind not in (frames.PING, frames.PONG):
                self._apply(kind, payload)
        except ProtocolError:
            self.errors += 1
            if self.flow:
                self.flow.give_up(Reason.CUT)
        if flow := self.flow:
            assert 0 <= flow.kept.size <= min(flow.sent, MAX_WINDOW)
            assert 0 <= flow.unread.size <= min(flow.received, MAX_WINDOW + self.other_overdraft)
            if flow.is_finished:
                self._replace_flow()

    def _send(self, kind: int, payload: bytes) -> None:
        assert not self._has_sent_final
        assert kind == frames.DATA or len(payload) <= frames.MAX_CONTROL_BYTES
        self._has_sent_final = kind in (frames.DONE, frames.RESET)

    def _step(self, flow: Flow, choice: bytes) -> None:
        if choice == b"r":
            flow.mark_delivered(flow.unread.size)
            flow.confirm()
        elif choice == b"f":
            flow.reset(Reason.RESET)
        elif choice == b"c" and flow.is_sending:
            flow.end()
        elif flow.is_sending and flow.room > 0:
            flow.send(b"answer"[: flow.room])

    def _apply(self, kind: int, payload: bytes) -> None:
        raise NotImplementedError

    def _lose_lane(self) -> None:
        raise NotImplementedError

    def _replace_flow(self) -> None:
        raise NotImplementedError


class Serving(Side):
    """A serving relay, whose application accepts each stream at once."""

    other_overdraft = OVERDRAFT

    def __init__(self) -> None:
        super().__init__()
        self._table = StreamTable[ServingFlow](INSTANCE)
        self._stream_id = b""

    def _apply(self, kind: int, payload: bytes) -> None:
        if self.flow:
            self.flow.receive(kind, payload)
        elif kind == frames.OPEN:
            self._open(frames.parse_request(payload))
        else:
            raise ProtocolError("unexpected frame")

    def _open(self, request: Request) -> None:
        if flow := self._table.find(IDENTITY, request, lambda flow: flow):
            self.flow = flow
            self._stream_id = request.stream_id
            self._has_sent_final = False
            flow.attach(self._send, request)
            if not flow.is_open:
                flow.open()

    def _lose_lane(self) -> None:
        if self.flow:
            self.flow.detach()
            self.flow = None

    def _replace_flow(self) -> None:
        self._table.remove(IDENTITY, self._stream_id)
        self.flow = None


class Calling(Side):
    """A calling relay, which starts another stream after each one."""

    flow: CallingFlow
    other_overdraft = SERVER_OVERDRAFT

    def __init__(self) -> None:
        super().__init__()
        self._attach(CallingFlow(REQUEST))

    def _attach(self, flow: CallingFlow) -> None:
        self.flow = flow
        self._has_sent_final = False
        flow.attach(self._send, INSTANCE)

    def _apply(self, kind: int, payload: bytes) -> None:
        if kind == frames.HELLO:
            frames.parse_hello(payload)
        else:
            self.flow.receive(kind, payload)

    def _lose_lane(self) -> None:
        self._attach(self.flow)

    def _replace_flow(self) -> None:
        refused = self.flow
        if refused.is_open or refused.reason != Reason.BUSY:
            self._attach(CallingFlow(REQUEST))
        else:
            self._attach(refused.restart(b"b" * 16))
            assert self.flow.sent == refused.sent


def read(data: bytes) -> int:
    """Return the number of protocol errors."""
    half_size, is_calling = divmod(data[0] if data else 0, 2)
    size = 1 + 2 * half_size
    side = Calling() if is_calling else Serving()
    parser = frames.FrameParser()
    try:
        for start in range(1, len(data), size):
            for kind, payload in parser.parse(data[start : start + size]):
                side.receive(kind, payload)
    except ProtocolError:
        return side.errors + 1
    return side.errors
