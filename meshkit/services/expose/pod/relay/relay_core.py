"""Run the two sides of a relay with their listeners, and reset all streams after SIGTERM.

Proxies, sites and junctions differ only in where their settings come from, and in how their lanes start.
"""

from __future__ import annotations

import gc
import resource
import signal
import socket
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection

from meshkit.base.pod.log import log_event
from meshkit.services.expose.pod.relay.calling_lanes import CallingLane
from meshkit.services.expose.pod.relay.calling_streams import Caller
from meshkit.services.expose.pod.relay.event_loop import READABLE, Address, Listener, Timer, Watch
from meshkit.services.expose.pod.relay.frames import Reason
from meshkit.services.expose.pod.relay.lane_pools import SWEEP_S, Pool
from meshkit.services.expose.pod.relay.mesh_port import MeshPort
from meshkit.services.expose.pod.relay.relay_contract import CallingSettings, Counters, ServingSettings
from meshkit.services.expose.pod.relay.relay_state import MEMORY_REFUSAL, RelayState
from meshkit.services.expose.pod.relay.serving_streams import Server

STOP_S = 1.0
"""The time for the last resets to reach the other relays."""

KEPT_HEAP_BYTES = 32 << 20
"""glibc keeps twice the largest block that was ever freed. Otherwise, page faults take a third of a download's time."""

Listeners = dict[Address | str, tuple[Callable[[socket.socket, str], None], bytes]]
"""The function that takes the connections to each address, and their value of SO_LINGER."""


class RelayCore(ABC):
    """The relay of a process. It raises the process's limit on open files."""

    def __init__(self, memory_bytes: int) -> None:
        _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
        self.state = RelayState(memory_bytes)
        self._server = Server(self.state)
        self._mesh_port = MeshPort(self._server)
        self._caller = Caller(self.state, self._dial)
        self._listeners: dict[Address | str, Listener] = {}
        self._started_at = self.state.loop.now
        self._reported_refusals = 0
        self._sweeper = Timer(self.state.loop, self._sweep)

    def run(self) -> None:
        """Work until SIGTERM or an exception, such as KeyboardInterrupt."""
        gc.freeze()
        bytes(KEPT_HEAP_BYTES // 2)  # freed at once, which sets glibc's threshold
        stopper = Stopper(self.state)
        self._sweep()
        try:
            while not stopper.is_due:
                self.state.loop.run_once()
        finally:
            self._stop()

    def count(self) -> Counters:
        """Return the totals of the TCP connections, including the open ones."""
        called = (each.describe() for each in self._caller.streams if not each.flow.request.is_http)
        served = (each.describe() for each in self._server.streams if each.is_admitted and not each.request.is_http)
        return Counters(
            uptime_s=int(self.state.loop.now - self._started_at),
            tallies=self.state.ledger.read((*called, *served)),
            events=self.state.ledger.events,
        )

    @abstractmethod
    def _dial(self, pool: Pool, offers: list[str]) -> CallingLane | None:
        """Start a lane of a pool with these ALPN names. Return None if the peer can't be dialed now."""

    def _update(self, calling: CallingSettings, serving: ServingSettings) -> None:
        self._server.update(serving)
        self._caller.update(calling)
        self.state.ledger.keep(
            {
                *(f"to.{each['key']}.{name}" for each in calling["imports"] for name in each["peers"]),
                *(f"app.{each['key']}" for each in serving["exports"]),
                *(f"peer.{identity}" for identity in calling["peers"]),
            }
        )

    def _open_listeners(self, wanted: Listeners) -> dict[Address | str, str]:
        """Open the missing listeners, and return why some can't be opened."""
        failures = {}
        for address, (accept, linger) in wanted.items():
            if address in self._listeners:
                self._listeners[address].accept = accept
                continue
            try:
                self._listeners[address] = Listener(self.state.loop, address, accept, linger)
            except OSError as error:
                failures[address] = error.strerror or str(error)
        return failures

    def _close_listeners(self, kept: Collection[Address | str]) -> None:
        for address in self._listeners.keys() - kept:
            self._listeners.pop(address).remove()

    def _sweep(self) -> None:
        self._sweeper.start(SWEEP_S)
        self._caller.sweep()
        refusals = self.state.ledger.events[MEMORY_REFUSAL]
        if refusals > self._reported_refusals:
            memory = self.state.memory
            refused = refusals - self._reported_refusals
            log_event("memory_limit", refused=refused, used_bytes=memory.used_bytes, limit_bytes=memory.limit_bytes)
            self._reported_refusals = refusals

    def _stop(self) -> None:
        loop = self.state.loop
        self._close_listeners(kept=())
        for stream in list(self._caller.streams | self._server.streams):
            stream.abort(Reason.STOPPED)
        deadline = loop.now + STOP_S
        self._sweeper.start(STOP_S)
        while (self._caller.streams or self._server.streams) and loop.now < deadline:
            loop.run_once()


class Stopper:
    """Wakes the loop up for SIGTERM."""

    def __init__(self, state: RelayState) -> None:
        self.is_due = False
        receiver, self._sender = socket.socketpair(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        self._watch = Watch(state.loop, receiver, self)
        self._watch.wait_for(READABLE)
        signal.signal(signal.SIGTERM, lambda *_: None)  # a container's first process gets no signal without a handler
        signal.set_wakeup_fd(self._sender.fileno())

    def on_events(self, _events: int) -> None:
        """Note the signal."""
        self.is_due = True
        self.close()

    def close(self) -> None:
        """Ignore further signals."""
        self._watch.wait_for(None)
