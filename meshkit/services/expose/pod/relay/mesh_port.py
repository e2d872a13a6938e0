"""Accept the connections of other proxies, and serve the lanes among them.

All arrive at one port, so that Consul, the Service and the NetworkPolicy know only that one. The ALPN names in a
connection's first TLS record decide where it goes. They are not encrypted, and so grant nothing.

- A lane for a moving stream names its pod. If that is a sibling, the encrypted bytes go there. So one dial is enough,
  also for a terminating pod, to which the Service leads no connection.
- Any other lane stays here.
- Everything else goes to Envoy, which answers the agents' polls and tests. The relay doesn't know these connections'
  callers, so it closes all of them after any denial. Agents repeat their polls at once.
"""

from __future__ import annotations

import hashlib
import math
import re
import socket
from collections.abc import Callable, Iterable
from contextlib import suppress
from weakref import WeakSet

from meshkit.services.expose.pod.denials import is_allowed
from meshkit.services.expose.pod.relay import event_loop, frames, pipes, released_proxies
from meshkit.services.expose.pod.relay.ciphers import RECORD_BYTES, Cipher
from meshkit.services.expose.pod.relay.event_loop import READABLE, WRITABLE, Address, Timer, Watch
from meshkit.services.expose.pod.relay.flows import FIRST_WINDOW
from meshkit.services.expose.pod.relay.frames import HELLO_FIELDS, ProtocolError
from meshkit.services.expose.pod.relay.lane_pools import POD_ALPN
from meshkit.services.expose.pod.relay.lanes import LANE_BYTES, MAX_AGE_S, PING_S, Lane
from meshkit.services.expose.pod.relay.relay_contract import TLS_SOCKET, Settings, create_proxy_header, get_identity
from meshkit.services.expose.pod.relay.relay_state import MEMORY_REFUSAL, SOCKET_BYTES
from meshkit.services.expose.pod.relay.serving_streams import Server

HANDSHAKE_S = 15.0
SILENT_S = 3 * PING_S
"""The silence after which a lane counts as lost."""

GREEDY_S = 2.0
"""The time in which a caller that has taken too much memory must use a new lane."""

ENVOY_LOAD_S = 2.0
"""The time after a denial until Envoy refuses the caller too."""

LANE_OFFER = bytes([len(frames.ALPN)]) + frames.ALPN.encode()
POD_OFFER = re.compile(POD_ALPN.encode() + rb"([0-9a-f]{16})")
RECORD_HEADER_BYTES = 5
TLS_HANDSHAKE = 0x16

Dispatch = Callable[[socket.socket, str, bytes], None]
"""Takes a connection with its client's address and its first TLS record."""


def get_pod_name(address: Address) -> bytes:
    """Return the name by which callers ask for the pod with this mesh port."""
    return hashlib.sha256(f"{address[0]}:{address[1]}".encode()).digest()[:8]


class MeshPort:
    """The accepted lanes, and the siblings."""

    def __init__(self, server: Server) -> None:
        self.server = server
        self.lanes: set[ServingLane] = set()
        self.siblings: dict[bytes, Address] = {}
        self.is_retiring = False
        self._spiffe_id = ""
        self._ready: set[Address] = set()
        self._permits: set[tuple[str, str]] = set()
        self._envoy_sockets = WeakSet[socket.socket]()

    def update(self, settings: Settings) -> None:
        """Apply new settings. Callers replace their lanes for a new sibling, so that it gets its share."""
        self._spiffe_id = settings["spiffe_id"]
        self.siblings = {get_pod_name(each): each for each in _list_addresses(settings["siblings"])}
        ready = set(_list_addresses(settings["ready_siblings"]))
        if len(ready) > 1 and ready - self._ready:
            self._retire_lanes()
        self._ready = ready
        self._follow_denials(settings)

    def set_retiring(self, *, is_retiring: bool) -> None:
        """Choose whether callers should move to other pods."""
        if is_retiring and not self.is_retiring:
            self._retire_lanes()
        self.is_retiring = is_retiring

    def accept(self, connection: socket.socket, address: str, dispatch: Dispatch | None = None) -> None:
        """Take a connection to the mesh port. ``dispatch`` replaces the usual choice of its destination."""
        state = self.server.state
        if state.memory.is_exhausted:
            state.ledger.events[MEMORY_REFUSAL] += 1
            connection.close()
        else:
            Arrival(self, connection, address, dispatch).on_events(READABLE)

    def accept_own(self, connection: socket.socket) -> None:
        """Take the other end of a lane from this relay to itself."""
        ServingLane(self, connection, Cipher(self._spiffe_id), "127.0.0.1", pod=b"").receive(memoryview(b""))

    def connect_to_envoy(self) -> socket.socket:
        """Return a connection to Envoy's listener for TLS."""
        connection = event_loop.connect(TLS_SOCKET)
        self._envoy_sockets.add(connection)
        return connection

    def _follow_denials(self, settings: Settings) -> None:
        def may_call(caller: str) -> bool:
            return is_allowed(settings["intentions"], get_identity(caller))

        keys = {each["key"] for each in settings["exports"]}
        permits = {(each["key"], name) for each in settings["exports"] for name in filter(may_call, each["callers"])}
        if any(key in keys or not may_call(caller) for key, caller in self._permits - permits):
            Timer(self.server.state.loop, self._close_envoy_sockets).start(ENVOY_LOAD_S)
        self._permits = permits

    def _close_envoy_sockets(self) -> None:
        for connection in self._envoy_sockets:
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def _retire_lanes(self) -> None:
        for lane in self.lanes:
            if lane.is_ready:
                lane.send(frames.RETIRE)
                lane.flush()


def _list_addresses(pairs: Iterable[Address]) -> list[Address]:
    return [(host, port) for host, port in pairs]


class Arrival:
    """A connection whose destination is not known yet."""

    def __init__(self, port: MeshPort, connection: socket.socket, address: str, dispatch: Dispatch | None) -> None:
        self._port = port
        self._other_dispatch = dispatch
        self._state = port.server.state
        self._address = address
        self._pod = get_pod_name(connection.getsockname())
        self._first = b""
        self._watch = Watch(self._state.loop, connection, self)
        self._sibling: Watch | None = None
        self._is_open = True
        self._timer = Timer(self._state.loop, self.close)
        self._timer.start(HANDSHAKE_S)
        self._state.memory.add("", 2 * SOCKET_BYTES)

    def on_events(self, _events: int) -> None:
        """Read the first record, or finish connecting to a sibling."""
        if self._sibling:
            self._continue_to_sibling(self._sibling)
            return
        try:
            data = self._watch.socket.recv(RECORD_BYTES)
        except BlockingIOError:
            self._watch.wait_for(READABLE)
            return
        except OSError:
            data = b""
        self._first += data
        length = int.from_bytes(self._first[3:RECORD_HEADER_BYTES])
        if not data or self._first[0] != TLS_HANDSHAKE or length > RECORD_BYTES:
            self.close()
        elif len(self._first) < RECORD_HEADER_BYTES + length:
            self._watch.wait_for(READABLE)
        elif self._other_dispatch:
            self._other_dispatch(self._release(), self._address, self._first)
        else:
            self._dispatch()

    def close(self) -> None:
        """Close the connection."""
        if self._is_open:
            self._release().close()

    def _dispatch(self) -> None:
        wanted = POD_OFFER.search(self._first)
        pod = bytes.fromhex(wanted[1].decode()) if wanted else self._pod
        if pod != self._pod and pod in self._port.siblings:
            self._watch.wait_for(None)
            self._sibling = Watch(self._state.loop, event_loop.connect(self._port.siblings[pod]), self)
            self._sibling.wait_for(WRITABLE)
        elif LANE_OFFER in self._first:
            self._serve()
        elif released_proxies.is_tcp_call(self._first):
            released_proxies.serve(self._port.server, self._release(), self._address, self._first)
        else:
            first = create_proxy_header(self._address, "tls") + self._first
            pipes.join(self._state, self._release(), self._port.connect_to_envoy(), first)

    def _continue_to_sibling(self, sibling: Watch) -> None:
        try:
            sibling.socket.send(b"")
        except BlockingIOError:
            return
        except ConnectionRefusedError:  # its relay has ended, so the caller should learn that the stream is unknown
            self._serve()
        except OSError:
            self.close()
        else:
            self._sibling = None
            pipes.join(self._state, self._release(), sibling.release(), self._first)

    def _serve(self) -> None:
        cipher = self._state.credentials.accept()
        ServingLane(self._port, self._release(), cipher, self._address, self._pod).receive(memoryview(self._first))

    def _release(self) -> socket.socket:
        self._is_open = False
        self._timer.close()
        self._state.memory.add("", -2 * SOCKET_BYTES)
        if self._sibling:
            self._sibling.close()
        return self._watch.release()


class ServingLane(Lane):
    """A lane that another relay has dialed. Only that relay closes it while it works."""

    def __init__(self, port: MeshPort, connection: socket.socket, cipher: Cipher, address: str, pod: bytes) -> None:
        super().__init__(port.server.state, connection, cipher, address)
        self._port = port
        self._pod = pod
        self._heard_at = self.born_at
        self._idle_until = math.inf
        self._timer.start(HANDSHAKE_S)
        port.lanes.add(self)

    def _start(self) -> None:
        memory = self._state.memory
        memory.add(self._owner, -LANE_BYTES)
        self._owner = self.cipher.peer
        memory.add(self._owner, LANE_BYTES)
        self.is_ready = True
        self.send(frames.HELLO, HELLO_FIELDS.pack(self._pod, self._port.server.table.instance))
        if self._port.is_retiring and self._pod:
            self.send(frames.RETIRE)
        if memory.is_greedy(self._owner):  # the lane may be for a moving stream, but must not stay idle
            self._idle_until = self._loop.now + GREEDY_S
            self._timer.start(GREEDY_S)

    def _hear(self) -> None:
        self._heard_at = self._loop.now

    def _receive_frame(self, kind: int, payload: bytes) -> None:
        if kind != frames.OPEN or self.stream or self.output.size > FIRST_WINDOW:
            raise ProtocolError("unexpected frame")
        if self._loop.now - self.born_at > 2 * MAX_AGE_S:  # the caller's certificate may have expired
            self.close()
        else:
            self._port.server.open(self, frames.parse_request(payload))

    def _check(self) -> None:
        deadline = self._heard_at + SILENT_S
        left_s = (deadline if self.stream else min(deadline, self._idle_until)) - self._loop.now
        if self.is_ready and left_s > 0:
            self._timer.start(left_s)
        else:
            self.close()

    def _forget(self) -> None:
        self._port.lanes.remove(self)
