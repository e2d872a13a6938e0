"""Run the relay's flows without sockets or clocks, in an order that a seed decides.

The classes drive the flows as ``streams``, ``calling_streams`` and ``serving_streams`` do. A lane delivers any number
of bytes at a time, can stall, and can lose everything after any byte. Each side notices a loss by itself, or never.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import TypeVar

from meshkit.services.expose.pod.relay import flows, frames
from meshkit.services.expose.pod.relay.flows import CallingFlow, Flow, ServingFlow, StreamTable
from meshkit.services.expose.pod.relay.frames import FrameParser, ProtocolError, Reason, Request

IDENTITY = "spiffe://test/caller"
ATTEMPTS = 3
MAX_ROUNDS = 10_000
READ_BYTES = 128 << 10

Item = TypeVar("Item")


def create_request(stream_id: bytes, client: str = "") -> Request:
    return Request(stream_id, b"", 0, 0, 0, is_known=False, is_http=False, key="web.80", client=client)


class LaneEnd:
    """One relay's end of a lane. ``incoming`` has the bytes in flight to it."""

    def __init__(self, lane: Lane) -> None:
        self.lane = lane
        self.incoming = bytearray()
        self.stream: Stream | None = None
        self.is_closed = False
        self._parser = FrameParser()

    def send(self, kind: int, payload: bytes = b"") -> None:
        assert not self.is_closed
        if not self.lane.is_broken:
            other = self.lane.serving if self is self.lane.calling else self.lane.calling
            other.incoming += frames.encode(kind, payload)

    def receive(self, count: int) -> None:
        data = bytes(self.incoming[:count])
        del self.incoming[:count]
        for kind, payload in self._parser.parse(data):
            if self.is_closed:
                return
            if self.stream and kind != frames.OPEN:
                self.stream.receive(kind, payload)
            elif not self.stream and kind == frames.OPEN and self is self.lane.serving:
                self.lane.server.open(self, frames.parse_request(payload))
            else:
                raise ProtocolError(f"unexpected frame {kind}")

    def close(self) -> None:
        self.is_closed = True
        self.lane.is_broken = True
        if self.stream:
            self.stream.lane = None
            self.stream.flow.detach()
            self.stream = None


class Lane:
    """A lane to a serving relay. A broken one takes no more bytes, but can still deliver those in flight."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self.calling = LaneEnd(self)
        self.serving = LaneEnd(self)
        self.is_broken = False
        self.is_stalled = False


class Stream:
    """A relay's half of a stream, with its application. That sends the bytes of ``plan``, and then ends its side."""

    def __init__(self, flow: Flow, plan: bytes) -> None:
        self.flow = flow
        self.plan = plan
        self.lane: LaneEnd | None = None
        self.is_connected = False
        self.written = 0
        self.has_ended = False
        self.has_failed = False
        self.delivered = bytearray()
        self.has_seen_end = False

    @property
    def is_over(self) -> bool:
        return self.flow.is_finished and not self.is_connected

    def write(self, count: int) -> None:
        if not (self.is_connected and self.flow.is_sending and self.flow.room > 0):
            return
        if self.written < len(self.plan):
            self._send(min(count, self.flow.room))
        else:
            self._end()
        self.advance()

    def read(self, count: int) -> None:
        if self.is_connected and self.flow.unread.size:
            data = b"".join(self.flow.unread.parts)[:count]
            self.delivered += data
            self.flow.mark_delivered(len(data))
            self.advance()

    def fail(self, count: int) -> None:
        """Reset the application's connection, whose socket still holds some bytes, and perhaps the end."""
        if not self.is_connected:
            return
        if self.flow.is_sending:
            self._send(min(count, self.flow.room + self.flow.overdraft))
            if self.written == len(self.plan) and count % 2:
                self._end()
        self.abort(Reason.RESET)

    def abort(self, reason: Reason) -> None:
        self.has_failed = True
        self.is_connected = False
        self.flow.reset(reason)
        self.advance()

    def confirm(self) -> None:
        if self.flow.needs_confirmation:
            self.flow.confirm()

    def give_up(self) -> None:
        if not self.flow.is_finished:
            self.flow.give_up(Reason.CUT)
            self.close_lane()
        self.advance()

    def receive(self, kind: int, payload: bytes) -> None:
        self.flow.receive(kind, payload)
        if self.flow.is_finished:
            self.leave_lane()
        self.advance()

    def advance(self) -> None:
        flow = self.flow
        if self.is_connected and not flow.unread.size:
            self.has_seen_end = flow.has_got_end
            self.is_connected = not (flow.is_finished or (flow.has_got_end and flow.has_sent_end))

    def enter_lane(self, lane: LaneEnd) -> None:
        self.close_lane()
        self.lane = lane
        lane.stream = self

    def leave_lane(self) -> None:
        if self.lane:
            self.lane.stream = None
            self.lane = None

    def close_lane(self) -> None:
        if self.lane:
            self.lane.close()

    def _send(self, count: int) -> None:
        data = self.plan[self.written : self.written + count]
        self.written += len(data)
        for start in range(0, len(data), READ_BYTES):
            self.flow.send(data[start : start + READ_BYTES])

    def _end(self) -> None:
        self.has_ended = True
        self.flow.end()


class CallingStream(Stream):
    """A client's connection. ``served`` has the serving halves that have reached the application."""

    flow: CallingFlow

    def __init__(self, request: Request, plan: bytes, answer: bytes) -> None:
        super().__init__(CallingFlow(request), plan)
        self.is_connected = True
        self.answer = answer
        self.server: Server | None = None
        self.served: list[ServingStream] = []
        self.may_be_cut = False
        self.is_refused = False
        self._failures = 0

    def attach(self, lane: Lane) -> None:
        self.server = self.server or lane.server
        self.enter_lane(lane.calling)
        self.flow.attach(lane.calling.send, self.server.table.instance)

    def receive(self, kind: int, payload: bytes) -> None:
        if kind == frames.RESET and not self.flow.is_open and self.is_connected:
            self.flow.receive(kind, payload)
            self._handle_refusal()
        else:
            super().receive(kind, payload)

    def _handle_refusal(self) -> None:
        is_refusal = self.flow.reason != Reason.CUT  # a relay that gives up may still connect
        assert not (is_refusal and self.served), "a refused stream has reached the application"
        self._failures += 1
        if self.flow.reason in (Reason.BUSY, Reason.STOPPED) and self._failures < ATTEMPTS:
            self.close_lane()
            self.flow = self.flow.restart(self.flow.request.stream_id[:-1] + bytes([self._failures]))
            self.server = None
        else:
            self.leave_lane()
            self.flow.give_up(self.flow.reason or Reason.CUT)
            self.is_connected = False
            self.is_refused = is_refusal


class ServingStream(Stream):
    """A connection to the application, which is connecting until ``connect`` or ``abort``."""

    flow: ServingFlow

    def __init__(self, server: Server, flow: ServingFlow, client: CallingStream, stream_id: bytes) -> None:
        super().__init__(flow, client.answer)
        self.client = client
        self.server = server
        self.stream_id = stream_id
        self.is_connecting = True
        self._is_listed = True

    @property
    def is_over(self) -> bool:
        return super().is_over and not self.is_connecting

    @property
    def is_orphaned(self) -> bool:
        """Return whether no caller will resume the stream, so that only its deadline ends it."""
        flow = self.client.flow
        return not self.lane and (flow.is_finished or flow.request.stream_id != self.stream_id)

    def connect(self) -> None:
        if self.is_connecting:
            self.is_connecting = False
            self.is_connected = True
            self.client.served.append(self)
            self.flow.open()
            self.advance()

    def abort(self, reason: Reason) -> None:
        self.is_connecting = False
        super().abort(reason)

    def advance(self) -> None:
        if self.flow.is_finished and self._is_listed:
            self._is_listed = False
            self.server.table.remove(IDENTITY, self.stream_id)
        super().advance()


class Server:
    """The process of a serving relay."""

    def __init__(self, model: Model) -> None:
        self.table = StreamTable[ServingStream](model.chance.randbytes(8))
        self._model = model

    def open(self, lane: LaneEnd, request: Request) -> None:
        if stream := self.table.find(IDENTITY, request, lambda flow: self._create(flow, request)):
            stream.enter_lane(lane)
            stream.flow.attach(lane.send, request)
        elif request.turn:
            lane.send(frames.UNKNOWN)
        else:  # DATA follows, and the caller has left this lane
            lane.close()

    def _create(self, flow: ServingFlow, request: Request) -> ServingStream:
        model = self._model
        assert all(each.stream_id != request.stream_id for each in model.serving), "a stream was created twice"
        model.serving.append(ServingStream(self, flow, model.calling[int(request.client)], request.stream_id))
        return model.serving[-1]


class Model:
    """One calling relay and two serving ones. Each method that ``ACTIONS`` names takes one random step."""

    def __init__(self, seed: int) -> None:
        self.chance = Random(seed)
        self.servers = [Server(self), Server(self)]
        self.lanes: list[Lane] = []
        self.calling: list[CallingStream] = []
        self.serving: list[ServingStream] = []

    def run(self, weights: Mapping[str, float], steps: int) -> None:
        """Take random steps, and then let everything finish on stable lanes."""
        for name in self.chance.choices(list(weights), list(weights.values()), k=steps):
            getattr(self, name)()
            self._check_limits()
        for _ in range(MAX_ROUNDS):
            if all(each.is_over for each in self._list_streams()) and not self._list_receivers():
                break
            self._take_fair_turn()
            self._check_limits()
        assert not self._list_active(), "a stream has not finished"
        assert not any(each.table.streams for each in self.servers)
        for client in self.calling:
            _check_outcome(client)

    def accept(self) -> None:
        if sum(not each.is_over for each in self.calling) < 2:
            number = len(self.calling)
            request = create_request(number.to_bytes(15) + b"\0", client=str(number))
            self.calling.append(CallingStream(request, self._create_plan(), self._create_plan()))

    def dial(self) -> None:
        self._pick([each for each in self.calling if not each.lane and not each.flow.is_finished], self._attach)

    def transmit(self) -> None:
        ends = [each for each in self._list_receivers() if not each.lane.is_stalled]
        self._pick(ends, lambda end: end.receive(self.chance.choice((self._draw_size(), 21, len(end.incoming)))))

    def connect(self) -> None:
        self._pick([each for each in self.serving if each.is_connecting], ServingStream.connect)

    def write(self) -> None:
        self._pick(self._list_active(), lambda stream: stream.write(self._draw_size()))

    def read(self) -> None:
        self._pick(self._list_active(), lambda stream: stream.read(self._draw_size()))

    def confirm(self) -> None:
        self._pick(self._list_active(), Stream.confirm)

    def reset(self) -> None:
        self._pick(self._list_active(), lambda stream: stream.fail(self._draw_size()))

    def refuse(self) -> None:
        reason = self.chance.choice((Reason.BUSY, Reason.BUSY, Reason.REFUSED))
        self._pick([each for each in self.serving if each.is_connecting], lambda stream: stream.abort(reason))

    def stop(self) -> None:
        self._pick(self._list_active(), lambda stream: stream.abort(Reason.STOPPED))

    def stall(self) -> None:
        if self.lanes:
            self.chance.choice(self.lanes).is_stalled ^= True

    def lose(self) -> None:
        if self.lanes:
            lane = self.chance.choice(self.lanes)
            lane.is_broken = True
            for end in (lane.calling, lane.serving):
                del end.incoming[self.chance.randint(0, len(end.incoming)) :]

    def notice(self) -> None:
        self._pick([each for each in self._list_ends() if each.lane.is_broken], LaneEnd.close)

    def move(self) -> None:
        """Leave a lane that may still work, because an answer is overdue."""
        self._pick([each for each in self.calling if each.lane], self._attach)

    def misroute(self) -> None:
        """Resume at another relay, as after the end of the stream's pod."""
        if streams := [each for each in self.calling if each.server and not each.flow.is_finished]:
            stream = self.chance.choice(streams)
            stream.may_be_cut = True
            stream.attach(self._create_lane(self.chance.choice(self.servers)))

    def give_up(self) -> None:
        if streams := self._list_active():
            stream = self.chance.choice(streams)
            (stream.client if isinstance(stream, ServingStream) else stream).may_be_cut = True
            stream.give_up()

    def kill(self) -> None:
        """Replace a serving relay by a new process."""
        killed = self.servers.pop(self.chance.randrange(len(self.servers)))
        self.servers.append(Server(self))
        for lane in self.lanes:
            if lane.server is killed:
                lane.serving.close()
        for stream in self.serving:
            if stream.server is killed and not stream.is_over:
                stream.abort(Reason.CUT)
                stream.give_up()
        for client in self.calling:
            client.may_be_cut |= client.server is killed

    def _take_fair_turn(self) -> None:
        for end in self._list_ends():
            end.receive(len(end.incoming))
            if end.lane.is_broken:
                end.close()
        self.dial()
        self.connect()
        for stream in self._list_active():
            stream.write(flows.MAX_WINDOW)
            stream.read(flows.MAX_WINDOW)
            stream.confirm()
            if isinstance(stream, ServingStream) and stream.is_orphaned:
                stream.give_up()

    def _attach(self, stream: CallingStream) -> None:
        free = [each for each in self.lanes if not each.calling.is_closed and not each.calling.stream]
        if free and not stream.server:
            stream.may_be_cut |= free[-1].server not in self.servers
            stream.attach(free[-1])
        else:
            server = stream.server if stream.server in self.servers else self.chance.choice(self.servers)
            stream.attach(self._create_lane(server))

    def _create_lane(self, server: Server) -> Lane:
        self.lanes = [each for each in self.lanes if not (each.calling.is_closed and each.serving.is_closed)]
        self.lanes.append(Lane(server))
        return self.lanes[-1]

    def _create_plan(self) -> bytes:
        most = self.chance.choice((0, 3, flows.FIRST_WINDOW, 4 * flows.FIRST_WINDOW, 4 * flows.MAX_WINDOW))
        return self.chance.randbytes(self.chance.randint(0, most))

    def _draw_size(self) -> int:
        return self.chance.randint(1, self.chance.choice((3, flows.FIRST_WINDOW, 2 * flows.MAX_WINDOW)))

    def _pick(self, items: Sequence[Item], act: Callable[[Item], None]) -> None:
        if items:
            act(self.chance.choice(items))

    def _list_streams(self) -> list[Stream]:
        return [*self.calling, *self.serving]

    def _list_active(self) -> list[Stream]:
        return [each for each in self._list_streams() if not each.is_over]

    def _list_ends(self) -> list[LaneEnd]:
        return [end for lane in self.lanes for end in (lane.calling, lane.serving) if not end.is_closed]

    def _list_receivers(self) -> list[LaneEnd]:
        return [each for each in self._list_ends() if each.incoming]

    def _check_limits(self) -> None:
        for stream in self._list_active():
            flow = stream.flow
            is_calling = isinstance(stream, CallingStream)
            assert flow.kept.size <= flows.MAX_WINDOW + (flows.OVERDRAFT if is_calling else flows.SERVER_OVERDRAFT)
            assert flow.unread.size <= flows.MAX_WINDOW + (flows.SERVER_OVERDRAFT if is_calling else flows.OVERDRAFT)
            if not flow.is_open:  # otherwise, a restart would exceed the credit of the next pod
                assert flow.sent <= flows.FIRST_WINDOW + (flow.overdraft if stream.has_failed else 0)


def _check_outcome(client: CallingStream) -> None:
    assert len(client.served) <= 1, "a client has reached the application twice"
    if not client.served:
        assert not client.delivered
        assert not client.has_seen_end
        assert client.flow.reason
        assert client.may_be_cut or client.is_refused or client.has_failed
        return
    assert not client.is_refused
    for writer, reader in ((client, client.served[0]), (client.served[0], client)):
        written = writer.plan[: writer.written]
        assert written.startswith(reader.delivered)
        if reader.has_seen_end:
            assert writer.has_ended
            assert reader.delivered == writer.plan
        elif not reader.has_failed:
            assert reader.flow.reason, "a reset has no reason"
        if not client.may_be_cut and not reader.has_failed:
            assert reader.delivered == written
            assert reader.has_seen_end == writer.has_ended
            assert writer.has_ended or writer.has_failed


WORK = ("accept", "dial", "transmit", "connect", "write", "read", "confirm")
LOSSES = ("stall", "lose", "notice", "move")
FAILURES = ("reset", "refuse", "stop", "misroute", "give_up", "kill")
ACTIONS = (*WORK, *LOSSES, *FAILURES)
