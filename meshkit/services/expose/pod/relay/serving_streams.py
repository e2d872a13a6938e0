"""Check each stream's caller, and connect the stream to the application, or to Envoy if its port is for HTTP.

The permission is checked at OPEN, and again for all open streams at each change. A denied request over HTTP still goes
to Envoy, without a permit, so that its client gets status 403.
"""

from __future__ import annotations

import errno
import math
import os
import socket

from meshkit.services.expose.pod.denials import is_allowed
from meshkit.services.expose.pod.relay import event_loop, frames
from meshkit.services.expose.pod.relay.application_targets import Targets
from meshkit.services.expose.pod.relay.event_loop import ABORTIVE, WRITABLE, Address, Watch
from meshkit.services.expose.pod.relay.flows import ServingFlow, StreamTable
from meshkit.services.expose.pod.relay.frames import Reason, Request
from meshkit.services.expose.pod.relay.lanes import Lane
from meshkit.services.expose.pod.relay.relay_contract import (
    STREAMS_SOCKET,
    Ending,
    ServingSettings,
    create_proxy_header,
    get_identity,
    get_permit,
)
from meshkit.services.expose.pod.relay.relay_state import MEMORY_REFUSAL, RelayState
from meshkit.services.expose.pod.relay.streams import RESUME_S, Stream

INSTANCE_BYTES = 8
LOOKUP_POLL_S = 0.005
MAX_OUTAGE_S = 3600
"""The longest time for which a caller can make this relay keep a stream without a lane."""

WAS_ACCEPTED = (0, errno.ECONNRESET, errno.EPIPE)
"""The results of connecting to an application that has accepted. It may also have answered and reset already."""


class Server:
    """The serving side of the relay."""

    def __init__(self, state: RelayState) -> None:
        self.state = state
        self.table = StreamTable[ServingStream](os.urandom(INSTANCE_BYTES))
        self.streams: set[ServingStream] = set()
        """The table's streams, and the finished ones whose applications still get their last bytes."""
        self.targets: dict[str, Targets] = {}
        self.moved_at: dict[str, float] = {}
        """When each admitted identity has last resumed a stream."""
        self._callers: dict[str, frozenset[str]] = {}
        self._intentions: list[tuple[str, str]] = []
        self._names: dict[str, str] = {}

    def update(self, settings: ServingSettings) -> None:
        """Apply new settings, and end the streams whose permission has changed."""
        self._intentions = settings["intentions"]
        self._names = settings["names"]
        self._callers = {each["key"]: frozenset(each["callers"]) for each in settings["exports"]}
        self.targets = {each["key"]: self.targets.get(each["key"]) or Targets(each) for each in settings["exports"]}
        for each in settings["exports"]:
            self.targets[each["key"]].update(each)
        for stream in list(self.streams):
            # The calling agents decide whether the connections to a removed port may finish.
            is_listed = (
                stream.identity in self._callers[stream.key] if stream.key in self._callers else stream.is_admitted
            )
            if stream.is_admitted != (is_listed and self._is_allowed(stream.identity)):
                stream.abort(Reason.DENIED)

    def open(self, lane: Lane, request: Request) -> None:
        """Start or resume a stream on a lane, or raise ProtocolError."""
        identity = lane.cipher.peer
        stream = self.table.find(identity, request, lambda flow: ServingStream(self, flow, lane, request))
        if stream:
            stream.attach(lane, request)
        elif request.turn:
            lane.send(frames.UNKNOWN)
        else:  # a late first OPEN, which DATA follows. The caller has left this lane
            lane.close()

    def find_refusal(self, identity: str, request: Request) -> Reason | None:
        """Return why a new stream must not reach the application, and count a reached limit."""
        if self.state.memory.is_tight(identity):
            self.state.ledger.events[MEMORY_REFUSAL] += 1
            return Reason.BUSY
        if not self._is_allowed(identity):
            return Reason.DENIED
        if request.key not in self.targets or self.targets[request.key].export["is_http"] != request.is_http:
            return Reason.UNKNOWN_PORT
        return None if identity in self._callers[request.key] else Reason.DENIED

    def get_name(self, spiffe_id: str) -> str:
        """Return a caller's ``CLUSTER/NAMESPACE``, or its identity if it calls no port here."""
        identity = get_identity(spiffe_id)
        return self._names.get(identity, identity)

    def _is_allowed(self, spiffe_id: str) -> bool:
        return is_allowed(self._intentions, get_identity(spiffe_id))


class ServingStream(Stream[ServingFlow]):
    """A connection to the application, or to Envoy."""

    def __init__(self, server: Server, flow: ServingFlow, lane: Lane, request: Request) -> None:
        super().__init__(server.state, flow, owner=lane.cipher.peer)
        self.identity = lane.cipher.peer
        self.key = request.key
        self.request = request
        self._server = server
        self._downstream = lane.address
        self._refusal = server.find_refusal(self.identity, request)
        self.is_admitted = not self._refusal
        self._targets: Targets | None = None
        """The choice of addresses, while the stream connects to the application."""
        self._tried: list[Address] = []
        self._attempt_due = 0.0
        self._is_listed = True
        self._is_started = False
        server.streams.add(self)

    def attach(self, lane: Lane, request: Request) -> None:
        """Start or resume on the lane on which a request has arrived, or raise ProtocolError."""
        self._close_lane()  # this relay may not have noticed the loss
        self.lane = lane
        lane.stream = self
        self._deadline = 0.0
        if request.turn and self.is_admitted:
            self._server.moved_at[self.identity] = self._loop.now
        self.flow.attach(lane.send, request)
        if not self._is_started:
            self._is_started = True
            self._start()

    def lose_lane(self) -> None:
        """Wait for the caller to resume the stream. A refused one ends, so that a denied caller holds no memory."""
        self.lane = None
        self.flow.detach()
        if self.is_admitted:
            self._set_deadline(max(RESUME_S, min(self.request.outage_s, MAX_OUTAGE_S)))
            self.advance()
        else:
            self.give_up(Reason.CUT)

    def on_events(self, events: int) -> None:
        """Finish connecting, or else read from the application."""
        if self._targets and self._watch:
            # After a reset, a second call of connect would discard the bytes that the application has sent.
            self._finish_attempt(self._targets, self._watch.socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))
            self.advance()
        else:
            super().on_events(events)

    def advance(self) -> None:
        """Continue the stream. Once its flow is finished, no caller can resume it."""
        if self.flow.is_finished and self._is_listed:
            self._is_listed = False
            self._server.table.remove(self.identity, self.request.stream_id)
        super().advance()

    def describe(self) -> Ending:
        """Return the stream's line for the counters and the record."""
        return Ending(
            self.key,
            "serving",
            self.identity.partition("/dc/")[2].partition("/")[0],
            *self._describe_times(),
            downstream=self._downstream,
            upstream=self._tried[-1][0] if self._tried else "",
            request_bytes=self.flow.received if self.flow.is_open else 0,
            response_bytes=self.flow.sent,
            reason=self._describe_reason(),
            was_open=self.flow.is_open,
            is_ended_by_caller=self._is_first_to_end is False,
            stream_id=self.request.stream_id.hex(),
            caller=self._server.get_name(self.identity),
        )

    def _start(self) -> None:
        if self.request.is_http and self._refusal != Reason.BUSY:
            self._connect_to_envoy()
        elif self._refusal:
            self.flow.reset(self._refusal)
        else:
            self._targets = self._server.targets[self.key]
            self._attempt(self._targets, Reason.NO_PODS)

    def _connect_to_envoy(self) -> None:
        label = get_permit(self.identity, self.key if self.is_admitted else "")
        self._watch = Watch(self._loop, event_loop.connect(STREAMS_SOCKET), self)
        try:  # a Unix socket connects at once, and has room for the header
            self._watch.socket.send(create_proxy_header(self._downstream, label, self._server.get_name(self.identity)))
        except OSError:
            self._drop_socket(Reason.BUSY)
        else:
            self._open()

    def _attempt(self, targets: Targets, last_failure: Reason) -> None:
        """Connect to the next address, or report the last failure. An address that has refused gets no second try."""
        now = self._loop.now
        if targets.is_resolving(now):
            self._attempt_due = now + LOOKUP_POLL_S
            self._timer.start(LOOKUP_POLL_S)
            return
        address = targets.choose(f"{self.identity} {self.request.client}", self._tried, now)
        is_pointless = last_failure == Reason.REFUSED and address in self._tried
        if not address or is_pointless or len(self._tried) >= targets.attempts:
            self._drop_socket(last_failure)
            return
        self._tried.append(address)
        connection = event_loop.create_socket(address, ABORTIVE, is_distant=targets.export["is_distant"])
        self._watch = Watch(self._loop, connection, self)
        self._attempt_due = now + targets.timeout_s
        self._timer.start(targets.timeout_s)
        result = connection.connect_ex(address)
        if result == errno.EINPROGRESS:
            self._watch.wait_for(WRITABLE)
        else:
            self._finish_attempt(targets, result)

    def _finish_attempt(self, targets: Targets, result: int) -> None:
        if result in WAS_ACCEPTED:
            targets.count_success(self._tried[-1])
            self._open()
            if result:
                self._read_rest(result)
        else:
            self._repeat_attempt(targets, Reason.REFUSED if result == errno.ECONNREFUSED else Reason.TIMEOUT)

    def _repeat_attempt(self, targets: Targets, failure: Reason) -> None:
        if self._watch:
            self._watch.close()
            self._watch = None
            targets.count_failure(self._tried[-1], self._loop.now)
            self._state.ledger.events[f"cluster.app.{self.key}.upstream_cx_connect_fail"] += 1
        self._attempt(targets, failure)

    def _open(self) -> None:
        self._targets = None
        self._is_connected = True
        self._opened_at = self._loop.now
        self.flow.open()

    def _get_last_move(self) -> float:
        return self._server.moved_at.get(self.identity, -math.inf)

    def _has_socket(self) -> bool:
        return self._watch is not None or self._targets is not None

    def _close_socket(self) -> None:
        self._targets = None
        super()._close_socket()

    def _check(self) -> None:
        if self._targets and self._loop.now >= self._attempt_due:
            self._repeat_attempt(self._targets, Reason.TIMEOUT if self._tried else Reason.NO_PODS)
        elif self._targets:
            self._timer.start(self._attempt_due - self._loop.now)
        super()._check()

    def _forget(self) -> None:
        self._server.streams.remove(self)
        if not self.request.is_http and self.is_admitted:
            self._state.ledger.add(self.describe())
