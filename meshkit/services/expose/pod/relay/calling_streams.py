"""Accept the connections to imported ports, and find a lane for each, first and after a loss.

A stream reads its client's first bytes at once, so that they travel with OPEN. Bytes that have entered a lane may have
arrived, so from then on, the stream can only go to the same pod. It goes elsewhere only after that pod has refused it.

If an answer is overdue, the stream dials another lane, and leaves its own only if that succeeds first. So a slow link
costs one handshake, and an outage costs nothing.

Envoy must know whether a request can go to another datacenter. So when the stream of an HTTP port has reached no
application, the relay passes it back to a listener of Envoy that answers with status 503 and the reason.
"""

from __future__ import annotations

import math
import os
import random
import socket
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

from meshkit.services.expose.pod import envoy_cancellations
from meshkit.services.expose.pod.relay import event_loop, frames, pipes, released_proxies
from meshkit.services.expose.pod.relay.calling_lanes import CallingLane
from meshkit.services.expose.pod.relay.event_loop import Watch
from meshkit.services.expose.pod.relay.flows import CallingFlow
from meshkit.services.expose.pod.relay.frames import Hello, Reason, Request
from meshkit.services.expose.pod.relay.lane_pools import Dial, Pool
from meshkit.services.expose.pod.relay.lanes import Lane
from meshkit.services.expose.pod.relay.relay_contract import (
    REFUSALS_SOCKET,
    CallingSettings,
    Ending,
    ImportSettings,
    create_proxy_header,
    get_identity,
)
from meshkit.services.expose.pod.relay.relay_state import MEMORY_REFUSAL, RelayState
from meshkit.services.expose.pod.relay.streams import CHECK_S, RESUME_S, Stream

OPEN_S = 30.0
"""The time until the application must have accepted a stream. The serving relay's own attempts take 10 s."""

SILENT_S = 120.0
"""The silence that a stream survives, as with the TCP keepalive of the other hops."""

STEADY_S = 5.0
"""A stream that loses two lanes within this time, and passes no byte between, pauses and keeps its first deadline."""

MAX_REQUESTED_OUTAGE_S = 0xFFFF
"""The largest value that fits into OPEN."""

ID_BYTES = 16
RETRIED = (Reason.BUSY, Reason.UNKNOWN_PORT, Reason.STOPPED)
"""The refusals that another of the peer's pods may not repeat."""


class Caller:
    """The calling side of the relay."""

    def __init__(self, state: RelayState, dial: Dial) -> None:
        self.state = state
        self.identity = ""
        self.imports: dict[str, ImportSettings] = {}
        self.pools: dict[str, Pool] = {}
        self.streams: set[CallingStream] = set()
        self.open_counts = Counter[tuple[str, str]]()
        self._dial = dial
        self._limit = 0

    def update(self, settings: CallingSettings) -> None:
        """Apply new settings. The streams of a removed port or peer continue."""
        self.identity = get_identity(settings["spiffe_id"])
        self._limit = settings["connections"]
        self.imports = {each["key"]: each for each in settings["imports"]}
        for identity, peer in settings["peers"].items():
            if identity not in self.pools:
                self.pools[identity] = Pool(self.state, peer, self._dial)
        for identity, pool in self.pools.items():
            pool.update(settings["peers"].get(identity) or pool.peer | {"is_used": False})
        for stream in list(self.streams):
            if port := self.imports.get(stream.key):
                stream.follow(port)

    def sweep(self) -> None:
        """Let the pools shrink, and drop those that nothing needs."""
        for pool in self.pools.values():
            pool.sweep()
        needed = {identity for port in self.imports.values() for identity in port["peers"].values()}
        needed |= {stream.identity for stream in self.streams}
        self.pools = {name: pool for name, pool in self.pools.items() if name in needed or not pool.is_empty}

    def list_lanes(self) -> Iterator[Lane]:
        """Yield all dialed lanes."""
        for pool in self.pools.values():
            yield from pool.list_lanes()

    def accept(self, port: ImportSettings, datacenter: str, connection: socket.socket, client: str) -> None:
        """Start a stream. Only Envoy, for an HTTP port, has chosen a datacenter."""
        stream = CallingStream(self, port, connection, client)
        self.streams.add(stream)
        stream.start(datacenter)

    def reset_client(self, address: str, listen: int) -> None:
        """Reset the connections from an address to one of the relay's ports."""
        for stream in list(self.streams):
            if (stream.flow.request.client, stream.listen) == (address, listen):
                stream.abort(Reason.DENIED)

    def find_refusal(self, port: ImportSettings, datacenter: str) -> Reason | None:
        """Return why a new stream must not start, and count a reached limit."""
        key = port["key"]
        if not datacenter:
            return Reason.DRAINED
        if datacenter in port["lost"] or datacenter not in port["peers"]:
            return Reason.UNREACHABLE
        if self.state.memory.is_tight(key):
            self.state.ledger.events[MEMORY_REFUSAL] += 1
            return Reason.MEMORY_LIMIT
        if not port["is_http"] and self.open_counts[key, datacenter] > self._limit:
            self.state.ledger.events[f"cluster.to.{key}.{datacenter}.upstream_cx_overflow"] += 1
            return Reason.CONNECTION_LIMIT
        return None


def _choose_datacenter(port: ImportSettings) -> str:
    names = list(port["weights"])
    if len(names) > 1:
        return random.choices(names, list(port["weights"].values()))[0]  # noqa: S311 - no secret
    return names[0] if names else ""


class Loss(NamedTuple):
    """The time at which a stream has lost a lane, the bytes that had passed until then, and its deadline."""

    at: float
    passed_bytes: int
    deadline: float
    is_futile: bool
    """Whether no bytes have passed since the loss before."""


class CallingStream(Stream[CallingFlow]):
    """A client's connection."""

    def __init__(self, caller: Caller, port: ImportSettings, connection: socket.socket, client: str) -> None:
        outage_s = min(math.ceil(port["outage_s"]), MAX_REQUESTED_OUTAGE_S)
        request = Request(
            os.urandom(ID_BYTES),
            b"",
            0,
            0,
            outage_s,
            is_known=False,
            is_http=port["is_http"],
            key=port["key"],
            client=client,
        )
        super().__init__(caller.state, CallingFlow(request), owner=port["key"])
        self.key = port["key"]
        self.listen = port["listen"]
        self.identity = ""
        self._caller = caller
        self._port = port
        self._datacenter = ""
        self._watch = Watch(self._loop, connection, self)
        self._is_connected = True
        self._awaited: Pool | None = None
        self._pod_pool: Pool | None = None
        """The pool from which the stream has last asked for a replacement lane."""
        self._first_lane: CallingLane | None = None
        self._upstream = ""
        self._last_loss: Loss | None = None
        self._failures = 0

    def start(self, datacenter: str) -> None:
        """Read the client's first bytes, and ask for a lane."""
        self._timer.start(CHECK_S)
        self._read()
        self._route(datacenter or _choose_datacenter(self._port))
        self.advance()

    def follow(self, port: ImportSettings) -> None:
        """Apply a new decision. A stream that has not entered a lane can still go elsewhere."""
        self._port = port
        if self._awaited and not self.flow.turns and not port["is_http"] and self._datacenter not in port["weights"]:
            self._route(_choose_datacenter(port))
            self.advance()
        elif self._datacenter in port["lost"]:
            self._fail()

    def use_lane(self, lane: CallingLane) -> bool:
        """Start or resume on a lane. Return False if the stream no longer needs one."""
        self._awaited = None
        if self._refuse_canceled_requests():
            return False
        if self._is_unwanted():
            self._fail()
            return False
        hello = self._get_hello()
        self._first_lane = self._first_lane or lane
        self.attach(lane, hello.instance if hello else b"")
        lane.user = self
        self.advance()
        return True

    def attach(self, lane: Lane, instance: bytes = b"") -> None:
        """Send OPEN on a lane, and close the previous one."""
        self._close_lane()
        self.lane = lane
        self._upstream = self._upstream or lane.address
        lane.stream = self
        self.flow.attach(lane.send, instance)

    def call_old_release(self, pool: Pool) -> None:
        """Start without a lane."""
        self._awaited = None
        released_proxies.call(self, pool, self._port, self._caller.identity)

    def wait_again(self, pool: Pool) -> None:
        """Wait for a lane, because a call without one has failed before any byte was sent."""
        self._failures += 1
        if self._failures >= pool.peer["attempts"]:
            self._fail()
        elif not self.flow.is_finished:
            self._awaited = pool
            pool.enqueue(self)

    def count_failure(self, pool: Pool) -> None:
        """Give up a new stream after the last attempt. A moving one has a deadline instead."""
        self._failures += 1
        if not self.flow.turns and min(self._failures, pool.failures) >= pool.peer["attempts"]:
            self._fail()

    def suspect_lane(self) -> None:
        """Look for another lane, because an answer is overdue."""
        self._set_deadline(max(SILENT_S, self.flow.request.outage_s))
        self._move()

    def trust_lane(self) -> None:
        """Keep the lane, which has answered after all."""
        self._deadline = 0.0
        self._stop_waiting()

    def lose_lane(self) -> None:
        """Continue without the lane, which has closed."""
        lost = self.lane
        self.lane = None
        self.flow.detach()
        # A pod that refuses this proxy's certificate closes each lane before its HELLO.
        is_refused = isinstance(lost, CallingLane) and not lost.hello and self.flow.turns > 1 and not self.flow.is_known
        if is_refused or not self._get_hello():  # an unknown pod may have the first bytes
            self.give_up(Reason.CUT)
            return
        last = self._last_loss
        passed_bytes = self.flow.received + self.flow.sent - self.flow.kept.size
        is_futile = False
        if last and last.passed_bytes == passed_bytes and self._loop.now - last.at < STEADY_S:
            is_futile = True
            self._deadline = last.deadline
        self._set_deadline(max(RESUME_S, self.flow.request.outage_s))
        self._last_loss = Loss(self._loop.now, passed_bytes, self._deadline, is_futile)
        if not is_futile:  # otherwise, the next check moves the stream
            self._move()
        self.advance()

    def give_up(self, reason: Reason) -> None:
        """End without the serving relay's answer, and look for no other lane."""
        self._stop_waiting()
        super().give_up(reason)

    def receive(self, kind: int, payload: bytes) -> None:
        """Apply a frame, or raise ProtocolError."""
        if kind == frames.RESET and not self.flow.is_open and self._is_connected:
            self.flow.receive(kind, payload)
            self._handle_refusal()
            return
        super().receive(kind, payload)
        if kind == frames.OPENED:
            self._opened_at = self._opened_at or self._loop.now
        elif kind == frames.RESUMED:
            self._deadline = 0.0
            if self._pod_pool and not (self._last_loss and self._last_loss.is_futile):
                self._pod_pool.moved_at = self._loop.now

    def describe(self) -> Ending:
        """Return the stream's line for the counters and the record."""
        flow = self.flow
        return Ending(
            self.key,
            "calling",
            self._datacenter,
            *self._describe_times(),
            downstream=flow.request.client,
            upstream=self._upstream,
            request_bytes=flow.sent if flow.turns else 0,
            response_bytes=flow.received,
            reason=self._describe_reason(),
            was_open=flow.is_open,
            is_ended_by_caller=self._is_first_to_end is True,
            stream_id=flow.request.stream_id.hex(),
        )

    def _route(self, datacenter: str) -> None:
        self._stop_waiting()
        self._set_datacenter(datacenter)
        self._failures = 0
        if reason := self._caller.find_refusal(self._port, datacenter):
            self._refuse(reason)
        else:
            self.identity = self._port["peers"][datacenter]
            self._wait(self._caller.pools[self.identity])

    def _set_datacenter(self, datacenter: str) -> None:
        counts = self._caller.open_counts
        if self._datacenter:
            counts[self.key, self._datacenter] -= 1
            if not counts[self.key, self._datacenter]:
                del counts[self.key, self._datacenter]
        if datacenter:
            counts[self.key, datacenter] += 1
        self._datacenter = datacenter

    def _wait(self, pool: Pool) -> None:
        self._awaited = pool
        pool.request(self)

    def _stop_waiting(self) -> None:
        if self._awaited:
            self._awaited.cancel(self)
            self._awaited = None

    def _get_hello(self) -> Hello | None:
        return self._first_lane.destination if self._first_lane else None

    def _get_last_move(self) -> float:
        return self._pod_pool.moved_at if self._pod_pool else -math.inf

    def _move(self) -> None:
        if not self._awaited and (hello := self._get_hello()):
            self._pod_pool = self._caller.pools[self.identity].get_pod_pool(hello.pod)
            self._wait(self._pod_pool)

    def _is_unwanted(self) -> bool:
        """Return whether Envoy has given up on a request that may not have arrived yet."""
        has_left = self._has_hung_up or not self.flow.is_sending
        return self.flow.request.is_http and has_left and not self.flow.is_known

    def _refuse_canceled_requests(self) -> bool:
        """End a stream that has long waited for its first lane, if it has a canceled request. Return whether it has."""
        flow = self.flow
        is_stale = not flow.turns and self._loop.now - self._began_at > envoy_cancellations.STALE_S
        if not (is_stale and flow.request.is_http and self._watch):
            return False
        if not envoy_cancellations.has_canceled_request(b"".join(flow.kept.parts)):
            return False
        with suppress(OSError):
            self._watch.socket.send(envoy_cancellations.REFUSAL)
        self._close_socket()
        self.give_up(Reason.UNREACHABLE)
        return True

    def _handle_refusal(self) -> None:
        """Try another lane, or else tell the client. The application has got nothing."""
        reason = self.flow.reason or Reason.CUT
        self._failures += 1
        pool = self._caller.pools[self.identity]
        if reason in RETRIED and self._failures < pool.peer["attempts"]:
            self._close_lane()
            self._stop_waiting()
            self.flow = self.flow.restart(os.urandom(ID_BYTES))
            self._first_lane = None
            self._deadline = 0.0
            self._wait(pool)
        else:
            self._leave_lane()
            self._refuse(reason)
        self.advance()

    def _fail(self) -> None:
        """End because the serving proxy can't be reached."""
        if self.flow.turns:
            self.give_up(Reason.CUT)
        else:
            self._refuse(Reason.UNREACHABLE)
            self.advance()

    def _refuse(self, reason: Reason) -> None:
        """End a stream that has certainly reached no application."""
        self._stop_waiting()
        self.flow.give_up(reason)
        if self.flow.request.is_http and self._watch and not self.flow.has_sent_end:
            first = create_proxy_header("127.0.0.1", reason) + b"".join(self.flow.kept.parts)
            pipes.join(self._state, self._watch.release(), event_loop.connect(REFUSALS_SOCKET), first)
            self._watch = None
        self._close_socket()

    def _check(self) -> None:
        if not self.flow.is_open and not self.flow.is_finished:
            self._timer.start(CHECK_S)
            if self._is_unwanted() or self._loop.now - self._began_at > OPEN_S:
                self._fail()
        super()._check()
        if not self.lane and not self.flow.is_finished:
            self._move()

    def _forget(self) -> None:
        self._stop_waiting()
        self._caller.streams.remove(self)
        if not self.flow.request.is_http:
            self._state.ledger.add(self.describe())
        self._set_datacenter("")
