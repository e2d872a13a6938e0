"""Keep lanes to each peer ready, and give them to streams.

A pool follows the demand, because each lane takes a port of the cloud's NAT, also for two minutes after its end. It
keeps one spare lane for an hour after each stream, and one more after each stream that found all lanes busy. A minute
later, it closes the further lanes that nothing has used. It replaces an old or retired lane before closing it. Waiting
streams take turns by port, so that a flood delays no other port.

A stream that must move gets its lane from a pool for its pod. That pool names the pod in its handshakes.
"""

from __future__ import annotations

import math
import random
import socket
from collections.abc import Callable, Iterator
from typing import Protocol

from meshkit.services.expose.pod.relay import event_loop, frames
from meshkit.services.expose.pod.relay.calling_lanes import ANSWER_S, OVERLAP_S, CallingLane
from meshkit.services.expose.pod.relay.ciphers import Cipher
from meshkit.services.expose.pod.relay.event_loop import Timer
from meshkit.services.expose.pod.relay.frames import Hello
from meshkit.services.expose.pod.relay.lanes import PING_S
from meshkit.services.expose.pod.relay.relay_contract import PeerSettings, get_identity
from meshkit.services.expose.pod.relay.relay_state import RelayState

POD_ALPN = "mk-pod/"

MAX_PATIENCE_S = 8.0
"""After an answer was late, a pool's lanes get that much more time. Needless handshakes would sustain an overload."""

MAX_DIALS = 64
FAILING_DIALS = 4
"""The concurrent handshakes with a peer, also after a failed one. More would starve each other, or exhaust a NAT."""

RETRY_S = 0.05
MAX_RETRY_S = 0.5
SPARE_RETRY_S = 5.0
"""The first and the longest pause after a failed dial, and the pause if no stream waits."""

WARM_S = 3600.0
SHORT_STREAM_S = 2.0
"""How long a pool keeps a spare lane after a stream, and how long it waits for its only lane before it dials one."""

MAX_KNOWN = 8
"""The relays that a handshake asks for. Each name adds 27 bytes."""

MAX_SPARES = 8
SWEEP_S = 60.0
MAX_DOUBLINGS = 8
"""Enough to raise the pause before a spare lane from ``RETRY_S`` to ``SPARE_RETRY_S``."""

OLD_RELEASE_S = 10.0
"""The time for which new streams avoid lanes after a handshake has reached a proxy of 0.4.0."""


class Waiter(Protocol):
    """A stream, as a pool uses it."""

    key: str

    def use_lane(self, lane: CallingLane) -> bool:
        """Start or resume on a lane. Return False if the stream no longer needs one."""

    def count_failure(self, pool: Pool) -> None:
        """Note that a dial has failed while the stream waited."""

    def call_old_release(self, pool: Pool) -> None:
        """Start without a lane."""


Dial = Callable[["Pool", list[str]], CallingLane | None]
"""Starts a lane of a pool with these ALPN names. It returns None if the peer can't be dialed now."""


class Pool:
    """The lanes to one peer, for all its ports."""

    def __init__(self, state: RelayState, peer: PeerSettings, dial: Dial, pod: bytes = b"") -> None:
        self.state = state
        self.peer = peer
        self.failures = 0
        """The rounds of failed dials since the last success."""
        self.moved_at = -math.inf
        """When a stream has last resumed on one of the lanes."""
        self.patience_s = 0.0
        self.known: dict[str, Hello] = {}
        """The relays that have greeted last, by their ALPN names."""
        self.lanes: set[CallingLane] = set()
        self._start_lane = dial
        self._pod = pod
        self._pod_pools: dict[bytes, Pool] = {}
        self._dialing: set[CallingLane] = set()
        self._idle: dict[CallingLane, None] = {}
        self._retired: dict[CallingLane, None] = {}
        self._waiting: dict[str, dict[Waiter, None]] = {}
        self._waiting_count = 0
        self._extra_spares = 0
        self._fewest_idle = 0
        self._dials_due = 0.0
        self._spares_due = 0.0
        self._warm_until = 0.0
        self._old_release_until = 0.0
        self._timer = Timer(state.loop, self._fill)

    def get_pod_pool(self, pod: bytes) -> Pool:
        """Return the pool for the streams that must move to one of the peer's pods."""
        if pod not in self._pod_pools:
            self._pod_pools[pod] = Pool(self.state, self.peer, self._start_lane, pod)
        return self._pod_pools[pod]

    def list_lanes(self) -> Iterator[CallingLane]:
        """Yield all lanes, also those of the pods' pools."""
        for pool in (self, *self._pod_pools.values()):
            yield from list(pool.lanes)

    def update(self, peer: PeerSettings) -> None:
        """Apply new settings. After a loss, test all lanes, because any may lead to the lost node."""
        before = self.peer
        self.peer = peer
        has_detour = peer["addresses"] != before["addresses"] or peer["timeout_s"] < before["timeout_s"]
        if has_detour:
            self.patience_s = 0.0
            self._dials_due = 0.0
            self._spares_due = 0.0
            for lane in list(self._dialing):
                self._discard(lane)
        if has_detour or peer["renewals"] != before["renewals"]:
            for lane in self.lanes - self._dialing:
                self._test(lane)
        for pool in self._pod_pools.values():
            pool.update(peer)
        self._fill()

    def sweep(self) -> None:
        """Close the lanes that nothing has used since the last call, and retire the old ones."""
        needed = int(self._is_warm())
        unused = max(min(self._fewest_idle, len(self._idle)) - needed, 0)
        self._extra_spares = max(self._extra_spares - unused, 0)
        for lane in list(self._idle)[:unused]:
            self._discard(lane)
        for lane in list(self.lanes):
            if lane.is_old:
                lane.retire()
        self._fewest_idle = len(self._idle)
        self.patience_s /= 2
        self._pod_pools = {pod: pool for pod, pool in self._pod_pools.items() if not pool.is_empty}

    @property
    def is_empty(self) -> bool:
        """Return whether the pool has no lanes and no waiting streams."""
        return not (self.lanes or self._waiting or self._pod_pools)

    def request(self, stream: Waiter) -> None:
        """Give a stream a lane, now or later."""
        now = self.state.loop.now
        self._warm_until = now + WARM_S
        if free := self._idle or self._retired:
            if free is self._idle and not self._extra_spares:
                self._spares_due = max(self._spares_due, now + SHORT_STREAM_S)
            lane = free.popitem()[0]  # the latest one has the warmest congestion window
            self._fewest_idle = min(self._fewest_idle, len(self._idle))
            if not stream.use_lane(lane):
                free[lane] = None
        elif now < self._old_release_until:
            stream.call_old_release(self)
            return
        else:
            self._add_demand()
            self._fewest_idle = 0
            self.enqueue(stream)
        self._fill()

    def keep_warm(self) -> None:
        """Keep a spare lane, as after a stream."""
        self._warm_until = self.state.loop.now + WARM_S
        self._fill()

    def enqueue(self, stream: Waiter) -> None:
        """Let a stream wait for the next lane."""
        self._waiting.setdefault(stream.key, {})[stream] = None
        self._waiting_count += 1
        self._timer.start(0)

    def cancel(self, stream: Waiter) -> None:
        """Let a stream stop waiting."""
        waiting = self._waiting.get(stream.key, {})
        if stream in waiting:
            del waiting[stream]
            self._waiting_count -= 1
            if not waiting:
                del self._waiting[stream.key]

    def add(self, lane: CallingLane) -> None:
        """Give a new or free lane to the next waiting stream, or keep it."""
        is_new = lane in self._dialing
        self._dialing.discard(lane)
        while self._waiting and not lane.retired_at and (is_new or not self._pod):
            key = next(iter(self._waiting))
            self._waiting[key] = self._waiting.pop(key)
            stream = next(iter(self._waiting[key]))
            self.cancel(stream)
            if stream.use_lane(lane):
                break
        else:
            is_surplus = len(self._idle) >= MAX_SPARES and self.state.memory.is_busy
            if lane.retired_at or self._pod or is_surplus:
                self._discard(lane)
            else:
                self._idle[lane] = None
        self._fill()

    def replace(self, lane: CallingLane) -> None:
        """Dial a replacement for a retired lane. A terminating pod retires each new lane, so don't hurry then."""
        if self.state.loop.now - lane.born_at < SPARE_RETRY_S:
            self._spares_due = self.state.loop.now + OVERLAP_S
        if lane in self._idle:
            del self._idle[lane]
            self._retired[lane] = None
            self._fill()

    def remove(self, lane: CallingLane) -> None:
        """Forget a lane that has closed. If it never worked, pause, and tell the waiting streams."""
        if lane not in self.lanes:
            return
        self._forget(lane)
        now = self.state.loop.now
        if not lane.hello:
            self._count_failure()
        elif now - lane.born_at < OVERLAP_S:
            self._spares_due = now + OVERLAP_S
        self._timer.start(0)

    def add_patience(self, late_s: float) -> None:
        """Note that an answer has arrived this long after it was due."""
        self.patience_s = max(self.patience_s, min(ANSWER_S + late_s, MAX_PATIENCE_S))

    def count_success(self, hello: Hello) -> None:
        """Note that a serving relay has accepted a lane."""
        self.failures = 0
        name = frames.get_instance_alpn(hello.instance)
        self.known.pop(name, None)
        self.known[name] = hello
        if len(self.known) > MAX_KNOWN:
            del self.known[next(iter(self.known))]

    def meet_old_release(self, lane: CallingLane) -> None:
        """Close a lane that has reached a proxy of 0.4.0, and let the new streams call without lanes."""
        self._discard(lane)
        now = self.state.loop.now
        if self._pod:  # another pod has the stream
            self._dials_due = now + RETRY_S
        else:
            self._old_release_until = now + OLD_RELEASE_S
            self._spares_due = now + PING_S
            for stream in self._list_waiting():
                self.cancel(stream)
                stream.call_old_release(self)
        self._fill()

    def _is_warm(self) -> bool:
        return self.peer["is_used"] and not self._pod and self.state.loop.now < self._warm_until

    def _add_demand(self) -> None:
        """Note that a stream must wait. It shows the need for more spares only if other lanes are busy."""
        if not self.lanes:
            self._spares_due = max(self._spares_due, self.state.loop.now + SHORT_STREAM_S)
        else:
            self._extra_spares = min(self._extra_spares + 1, MAX_SPARES)
            if not self.failures:
                self._spares_due = 0.0

    def _list_waiting(self) -> list[Waiter]:
        return [stream for streams in self._waiting.values() for stream in streams]

    def _test(self, lane: CallingLane) -> None:
        if lane in self._retired:
            self._discard(lane)
            return
        lane.is_on_trial = not lane.user
        self._idle.pop(lane, None)
        lane.ping()

    def _discard(self, lane: CallingLane) -> None:
        self._forget(lane)
        lane.close()

    def _forget(self, lane: CallingLane) -> None:
        self.lanes.discard(lane)
        self._dialing.discard(lane)
        self._idle.pop(lane, None)
        self._retired.pop(lane, None)

    def _count_failure(self) -> None:
        now = self.state.loop.now
        if not self._pod:  # a lost pod says nothing about the others
            identity = get_identity(self.peer["spiffe_id"])
            self.state.ledger.events[f"cluster.peer.{identity}.upstream_cx_connect_fail"] += 1
        if now < self._dials_due:
            return
        self.failures += 1
        pause_s = min(RETRY_S * max(self.failures // self.peer["attempts"], 1), MAX_RETRY_S)
        self._dials_due = now + pause_s
        self._spares_due = now + min(RETRY_S * 2 ** min(self.failures, MAX_DOUBLINGS), SPARE_RETRY_S)
        for stream in self._list_waiting():
            stream.count_failure(self)

    def _fill(self) -> None:
        now = self.state.loop.now
        spares = max(self._extra_spares, 1) if self._is_warm() else 0
        missing = self._waiting_count + spares - len(self._idle) - len(self._dialing)
        if missing <= 0:
            return
        if now < self._spares_due:
            self._timer.start(self._spares_due - now)
            missing = self._waiting_count - len(self._dialing)
        if now < self._dials_due:
            self._timer.start(self._dials_due - now)
            return
        room = (FAILING_DIALS if self.failures else MAX_DIALS) - len(self._dialing)
        for _ in range(min(missing, room)):
            self._dial()

    def _dial(self) -> None:
        offers = [frames.ALPN, f"{POD_ALPN}{self._pod.hex()}"] if self._pod else [frames.ALPN, *self.known]
        if lane := self._start_lane(self, offers):
            self.lanes.add(lane)
            self._dialing.add(lane)
        else:
            self._count_failure()
            self._timer.start(RETRY_S)


def dial_proxy(serve: Callable[[socket.socket], None], pool: Pool, offers: list[str]) -> CallingLane | None:
    """Start a lane to a namespace's proxies. ``serve`` takes the other end of a lane to the relay itself."""
    peer = pool.peer
    if not peer["server_name"]:
        connection, other_end = socket.socketpair(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        lane = CallingLane(pool, connection, Cipher(peer["spiffe_id"]), "127.0.0.1")
        serve(other_end)
    elif peer["addresses"]:
        host, port = random.choice(peer["addresses"])  # noqa: S311 - no secret
        cipher = pool.state.credentials.dial(peer["server_name"], offers)
        lane = CallingLane(pool, event_loop.connect((host, port)), cipher, host)
    else:
        return None
    lane.flush()
    return lane
