"""Notice connections that open, but carry no data, as with a wrong MTU.

Envoy records no failure for them, but the kernel shows unconfirmed packets and silent sockets. The agent lists the
pod's established TCP connections with sock_diag(7), which needs no privileges. It reports a port only if new stalls
keep appearing.
"""

from __future__ import annotations

import socket
import struct
import time
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from typing import NamedTuple

from meshkit.services.expose.pod.agent_state import SharedState
from meshkit.services.expose.pod.proxy_view import View
from meshkit.services.expose.pod.recent_outcomes import MIN_PERIOD_S

NETLINK_SOCK_DIAG = 4
SOCK_DIAG_BY_FAMILY = 20
DUMP_REQUEST = 0x301
INET_DIAG_INFO = 2
ESTABLISHED = 1

# The structs nlmsghdr, inet_diag_req_v2, inet_diag_msg, rtattr and tcp_info, without the fields that aren't needed.
HEADER = struct.Struct("IHH8x")
REQUEST = struct.Struct("BBBxI48x")
MESSAGE = struct.Struct("!4xHH16x4s16xQ20x")
ATTRIBUTE = struct.Struct("HH")
INFO = struct.Struct("2xBB20xI16xI4xI72xQ92xI")


class Connection(NamedTuple):
    """A connection with its local port.

    ``timeouts`` counts how often its oldest unconfirmed packet was resent. ``unconfirmed_s`` is the age of its newest.
    ``is_paused`` means that the peer has stopped reading, and has no room for more data.
    """

    cookie: int
    port: int
    peer: str
    peer_port: int
    timeouts: int
    unconfirmed_s: float
    silent_s: float
    received_bytes: int
    is_paused: bool


def read_connections(ports: Collection[int]) -> Iterator[Connection]:
    """Yield the connections with these ports at either end. Without sock_diag, raise OSError or yield none."""
    for message in _read_messages():
        port, peer_port, peer, cookie = MESSAGE.unpack_from(message)
        if (port in ports or peer_port in ports) and len(info := _find_info(message)) >= INFO.size:
            timeouts, probes, unconfirmed, sent_ms, silent_ms, received, window = INFO.unpack_from(info)
            yield Connection(
                cookie,
                port,
                socket.inet_ntoa(peer),
                peer_port,
                timeouts=timeouts + probes,  # a packet that the pod's own filter drops is repeated as a probe
                unconfirmed_s=sent_ms / 1000 if unconfirmed else 0.0,
                silent_s=silent_ms / 1000,
                received_bytes=received,
                is_paused=not window,
            )


def _read_messages() -> Iterator[bytes]:
    request = REQUEST.pack(socket.AF_INET, socket.IPPROTO_TCP, 1 << (INET_DIAG_INFO - 1), 1 << ESTABLISHED)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, NETLINK_SOCK_DIAG) as link:
        link.settimeout(1)
        link.send(HEADER.pack(HEADER.size + len(request), SOCK_DIAG_BY_FAMILY, DUMP_REQUEST) + request)
        while data := link.recv(1 << 16):
            offset = 0
            while offset < len(data):
                length, kind, _ = HEADER.unpack_from(data, offset)
                if kind != SOCK_DIAG_BY_FAMILY:  # the end, or an error
                    return
                yield data[offset + HEADER.size : offset + length]
                offset += _align(length)


def _find_info(message: bytes) -> bytes:
    offset = MESSAGE.size
    while offset < len(message):
        length, kind = ATTRIBUTE.unpack_from(message, offset)
        if kind == INET_DIAG_INFO:
            return message[offset + ATTRIBUTE.size : offset + length]
        offset += _align(length)
    return b""


def _align(length: int) -> int:
    return length + -length % 4


SILENT_S = 0.5
MIN_ROUNDS = 4
"""New stalls must appear in this many rounds. A pool that fills, or a pod that ends, causes one burst."""

Subject = tuple[str, str]
"""A port's key and a caller's address. The address is empty for the connections to a served port's pods."""


class StallWatcher:
    """Counts the stalled connections of HTTP ports. On other ports, the server may speak first."""

    def __init__(self, state: SharedState) -> None:
        self._state = state
        self._known: Collection[int] = ()
        self._rounds: list[tuple[float, Counter[Subject]]] = []

    def __call__(self) -> None:
        """Read the connections once."""
        now = time.monotonic()
        stalled = _find_stalled(self._state.get().view)
        new = Counter(subject for cookie, subject in stalled.items() if cookie not in self._known)
        self._known = stalled.keys()
        self._rounds = [*((at, each) for at, each in self._rounds if now - at < MIN_PERIOD_S), (now, new)]
        rounds = Counter(subject for _, each in self._rounds for subject in each)
        stalls = defaultdict[str, dict[str, int]](dict)
        undelivered = {}
        for key, caller in (subject for subject, number in rounds.items() if number >= MIN_ROUNDS):
            total = sum(each[key, caller] for _, each in self._rounds)
            if caller:
                stalls[key][caller] = total
            else:
                undelivered[key] = total
        self._state.record(stalls=dict(stalls), undelivered=undelivered)


def _find_stalled(view: View) -> Mapping[int, Subject]:
    """Return the stalled connections by their cookies."""
    called = {each["listen"]: each["key"] for each in view.imports if each["protocol"] != "tcp"}
    exports = [each for each in view.exports if each["protocol"] != "tcp" and not each["host"]]
    served = {pod: each["key"] for each in exports for pod in view.find_endpoints(each)}
    ports = {*called, *(port for _, port in served)}
    if not ports:
        return {}
    found = {}
    with suppress(OSError):  # sandboxes such as gVisor
        for each in read_connections(ports):
            if each.port in called and each.peer not in view.proxy_addresses and (_is_stuck(each) or _is_silent(each)):
                found[each.cookie] = (called[each.port], each.peer)
            elif (key := served.get((each.peer, each.peer_port))) and _is_stuck(each):
                found[each.cookie] = (key, "")
    return found


def _is_stuck(connection: Connection) -> bool:
    """Return whether sent data doesn't arrive. The kernel doesn't resend a packet that waits in the node's queues."""
    return not connection.is_paused and (connection.timeouts > 0 or connection.unconfirmed_s > SILENT_S)


def _is_silent(connection: Connection) -> bool:
    return not connection.received_bytes and connection.silent_s >= SILENT_S
