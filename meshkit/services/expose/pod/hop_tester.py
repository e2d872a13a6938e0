"""Test each replica on a port's path with many short connections, for the page ``/hops``.

A fault of one gateway or proxy among several fails only some calls. So a test opens connections to each replica at a
steady pace, sends a message that Envoy answers by itself, and records how each connection ends. Applications get no
request, and those with TCP ports get no connection.

``EntranceTester`` keeps running a small test against the namespace's own proxies, because no record shows a call that
never arrives.
"""

from __future__ import annotations

import math
import random
import selectors
import socket
import ssl
import struct
import threading
import time
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple

from meshkit.base.pod.log import QueryError
from meshkit.services.expose.pod import detours
from meshkit.services.expose.pod.agent_state import SharedState
from meshkit.services.expose.pod.proxy_names import MESH_PORT
from meshkit.services.expose.pod.proxy_view import VALID_PORTS, Address, View
from meshkit.services.expose.pod.recent_outcomes import MIN_PERIOD_S
from meshkit.services.expose.pod.status_page import (
    CALLING,
    DAMAGED,
    REFUSED,
    RESENT,
    RESET,
    SILENT,
    UNANSWERED,
    HopsPage,
    Series,
)

SPREAD_S = 3.0
MAX_RATE = 250
"""The connections start within this time, but no faster than this many per second."""

TIMEOUT_S = 2.5
"""Outlasts Linux's first repetition of a SYN."""

TICK_S = 0.02
MAX_STEP_S = 0.05
"""A longer step means that the agent itself got no CPU. That time must not count against a target."""

MIN_RESEND_S = 0.2
RESEND_ROUND_TRIPS = 3
"""The kernel also resends packets as a precaution. Only a connection that took this long has lost one."""

PIECE_BYTES = 40
PIECES_S = 2.0
"""The size of a message's pieces, and the time after which a connection sends the rest at once."""

TCP_INFO = struct.Struct("24xI40xI28xI")
"""The fields tcpi_unacked, tcpi_rtt in microseconds and tcpi_total_retrans of Linux's struct tcp_info."""


class Exchange(NamedTuple):
    """A message, and the first byte of its answer. Without a message, a connection only opens.

    The message begins with up to ``pieces`` small packets. Each waits until the server has confirmed the one before.
    """

    message: bytes = b""
    answer: bytes = b""
    pieces: int = 0


@dataclass(frozen=True)
class Target:
    """A server, and the results of its connections."""

    addresses: Sequence[Address]
    exchange: Exchange
    count: int
    series: Series = field(default_factory=lambda: Series(faults={}, times_s=[], rtt_s=0.0))

    @property
    def period(self) -> float:
        """The share of a test in which the connections start. A message in pieces can take all of the rest."""
        return 1 - PIECES_S / SPREAD_S if self.exchange.pieces else 1


@dataclass
class _Attempt:
    target: Target
    connection: socket.socket
    began: float
    """The start, or the time that is as long before the last piece as the connection took to open."""
    opened: float = 0.0
    opening_s: float = 0.0
    pieces: int = 0
    has_lost_piece: bool = False

    @property
    def unsent(self) -> bytes:
        return self.target.exchange.message[self.pieces * PIECE_BYTES :]

    def read_info(self) -> tuple[int, float, int]:
        """Return the number of unconfirmed packets, the round trip in seconds, and the number of resent packets."""
        info = self.connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, TCP_INFO.size)
        unconfirmed, microseconds, resent = TCP_INFO.unpack(info)
        return unconfirmed, microseconds / 1e6, resent


def fill_series(targets: Sequence[Target], spread_s: float = SPREAD_S) -> None:
    """Fill the series of all targets."""
    turns = [(number / each.count * each.period, each) for each in targets for number in range(each.count)]
    turns.sort(key=lambda turn: turn[0])
    with selectors.DefaultSelector() as selector:
        _Loop(selector).run(deque(target for _, target in turns), spread_s)


class _Loop:
    def __init__(self, selector: selectors.BaseSelector) -> None:
        self._selector = selector
        self._now = 0.0
        self._unfinished: list[_Attempt] = []

    def run(self, waiting: deque[Target], spread_s: float) -> None:
        pause_s = max(spread_s / max(len(waiting), 1), 1 / MAX_RATE)
        due = 0.0
        while waiting or self._selector.get_map():
            began = time.monotonic()
            while waiting and due <= self._now:
                self._start(waiting.popleft())
                due += pause_s
            for key, events in self._selector.select(TICK_S):
                step = self._open if events & selectors.EVENT_WRITE else self._receive
                step(key.data)
            self._continue_messages()
            self._end_late_attempts()
            self._now += min(time.monotonic() - began, MAX_STEP_S)

    def _start(self, target: Target) -> None:
        connection = socket.socket()
        connection.setblocking(False)  # noqa: FBT003 - the method has no keyword
        if target.exchange.message:  # an application would log each reset
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, detours.RESET)
        attempt = _Attempt(target, connection, self._now)
        self._selector.register(connection, selectors.EVENT_WRITE, attempt)
        try:
            connection.connect(random.choice(target.addresses))  # noqa: S311 - no secret
        except BlockingIOError:
            return
        except OSError:
            self._end(attempt, REFUSED)

    def _open(self, attempt: _Attempt) -> None:
        attempt.opened = self._now
        attempt.opening_s = self._now - attempt.began
        self._selector.modify(attempt.connection, selectors.EVENT_READ, attempt)
        if not self._send(attempt):
            return
        if attempt.pieces:  # delayed confirmations add to later round trips
            self._measure(attempt)
        if not attempt.target.exchange.message:
            self._succeed(attempt)

    def _send(self, attempt: _Attempt) -> bool:
        """Send the next piece or the rest of the message. Return whether the connection is still open."""
        is_piece = attempt.pieces < attempt.target.exchange.pieces and self._now - attempt.opened < PIECES_S
        try:
            attempt.connection.send(attempt.unsent[:PIECE_BYTES] if is_piece else attempt.unsent)
        except OSError as error:
            self._end(attempt, RESET if isinstance(error, ConnectionResetError | BrokenPipeError) else REFUSED)
            return False
        attempt.began = self._now - attempt.opening_s
        if is_piece:
            attempt.pieces += 1
            self._unfinished.append(attempt)
        return True

    def _continue_messages(self) -> None:
        """Send more on each open connection whose last piece has arrived."""
        attempts = self._unfinished
        self._unfinished = []
        for attempt in (each for each in attempts if each.connection.fileno() >= 0):
            unconfirmed, _, _ = attempt.read_info()
            if unconfirmed:
                self._unfinished.append(attempt)
            else:
                attempt.has_lost_piece |= self._has_lost_packet(attempt)
                self._send(attempt)

    def _receive(self, attempt: _Attempt) -> None:
        try:
            answer = attempt.connection.recv(1)
        except OSError:
            answer = b""
        if answer == attempt.target.exchange.answer:
            self._succeed(attempt)
        else:
            self._end(attempt, DAMAGED if answer else RESET)

    def _succeed(self, attempt: _Attempt) -> None:
        self._measure(attempt)
        self._end(attempt, RESENT if attempt.has_lost_piece or self._has_lost_packet(attempt) else "")

    def _measure(self, attempt: _Attempt) -> None:
        _, rtt_s, _ = attempt.read_info()
        series = attempt.target.series
        series["rtt_s"] = min(series["rtt_s"] or rtt_s, rtt_s)

    def _has_lost_packet(self, attempt: _Attempt) -> bool:
        _, _, resent = attempt.read_info()
        limit_s = MIN_RESEND_S + RESEND_ROUND_TRIPS * attempt.target.series["rtt_s"]
        return bool(resent) and self._now - attempt.began > limit_s

    def _end_late_attempts(self) -> None:
        for key in list(self._selector.get_map().values()):
            if self._now - key.data.began > TIMEOUT_S:
                self._end(key.data, UNANSWERED if key.events == selectors.EVENT_WRITE else SILENT)

    def _end(self, attempt: _Attempt, fault: str) -> None:
        self._selector.unregister(attempt.connection)
        attempt.connection.close()
        series = attempt.target.series
        if fault:
            series["faults"][fault] = series["faults"].get(fault, 0) + 1
        else:
            series["times_s"].append(round(self._now - attempt.began, 3))


MAX_COUNT = 100
MAX_CROSSING = 16
MAX_CONNECTIONS = 2000
MAX_PODS = 10
POD_SHARE = 0.1
"""An application's pods get few connections. In the lab, 100 filled the listen queue of BusyBox's httpd."""

HTTP2_PREFACE = Exchange(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0", answer=b"\0")
"""Envoy answers with its settings, and counts no request (RFC 9113, section 3.4)."""

TLS_HANDSHAKE = b"\x16"
PADDING = [letter * 250 for letter in "abcdefghij"]
"""ALPN names that make a ClientHello fill a whole packet, which a path with a wrong MTU drops."""

PIECES = 25
"""The small packets with which a connection to the other cluster begins. They show packet loss, and need no ports."""

_RUNS = threading.Semaphore(2)


class _Groups(NamedTuple):
    proxies: dict[str, Target]
    gateways: dict[str, Target]
    through: dict[str, Target]
    pods: dict[str, Target]
    back: dict[str, Target]


def run(view: View, query: Mapping[str, str]) -> HopsPage:
    """Run the tests that the parameters ask for, or raise QueryError.

    The proxies and each address in ``gateways`` get ``inside`` connections, which stay in this cluster. ``back`` is the
    other cluster's public address, and gets ``across`` connections. ``through`` lists how many connections reach the
    other cluster through each of the gateways. ``probe`` is the mesh probe's service in the datacenter ``origin``.
    """
    count = _parse_number(query.get("inside", ""), range(1, MAX_COUNT + 1))
    create = _create_calling_targets if query.get("side") == CALLING else _create_serving_targets
    groups = create(view, query, count)
    targets = [each for group in groups for each in group.values()]
    if sum(each.count for each in targets) > MAX_CONNECTIONS:
        raise QueryError("too many connections")
    with _RUNS:
        fill_series(targets)
    proxies, gateways, through, pods, back = map(_get_series, groups)
    return HopsPage(proxies=proxies, gateways=gateways, through=through, pods=pods, back=back)


def _create_calling_targets(view: View, query: Mapping[str, str], count: int) -> _Groups:
    port = next((each for each in view.imports if each["key"] == query.get("key")), None)
    datacenter = query.get("datacenter", "")
    if not port or datacenter not in port["peers"]:
        raise QueryError("unknown port or datacenter")
    hello = _create_hello(view.get_server_name(port["peers"][datacenter], datacenter))
    # Each connection to a TCP port's listener would reach the application.
    entrance = (MESH_PORT, hello) if port["protocol"] == "tcp" else (port["listen"], HTTP2_PREFACE)
    gateways = _split(query.get("gateways", ""))
    through = map(_parse_crossing, _split(query.get("through", "")))
    return _Groups(
        proxies=_create_sibling_targets(view, *entrance, count),
        gateways=_create_targets(dict.fromkeys(gateways, count), _create_probe_hello(view, query)),
        through=_create_targets(dict(zip(gateways, through, strict=False)), hello),
        pods={},
        back=_create_targets(_count_across(query), hello._replace(pieces=PIECES)),
    )


def _create_serving_targets(view: View, query: Mapping[str, str], count: int) -> _Groups:
    hello = _create_hello(view.get_server_name(view.config["identity"], view.config["datacenter"]))
    return _Groups(
        proxies=_create_sibling_targets(view, MESH_PORT, hello, count),
        gateways=_create_targets(dict.fromkeys(_split(query.get("gateways", "")), count), hello),
        through={},
        pods=_create_pod_targets(view, query.get("key", ""), count),
        back=_create_targets(_count_across(query), _create_probe_hello(view, query)),
    )


def _create_sibling_targets(view: View, port: int, exchange: Exchange, count: int) -> dict[str, Target]:
    """Return the ready proxies and this one. Only connections to the others pass the network, so they get more."""
    hosts = {host for host, _ in view.find_proxies()}
    own = set(filter(_is_own_address, view.proxy_addresses - {"127.0.0.1"}))
    others = hosts - own
    counts = {host: math.ceil(count * len(hosts) / len(others)) for host in others} | dict.fromkeys(own, count)
    return {f"{host}:{port}": Target([(host, port)], exchange, number) for host, number in counts.items()}


def _create_pod_targets(view: View, key: str, count: int) -> dict[str, Target]:
    """Return the first pods behind an HTTP port. Other servers can count empty connections as failed logins."""
    export = next((each for each in view.exports if each["key"] == key), None)
    if not export or export["protocol"] == "tcp" or export["host"]:
        return {}
    pods = view.find_endpoints(export)[:MAX_PODS]
    share = math.ceil(POD_SHARE * count)
    return {f"{host}:{port}": Target([(host, port)], Exchange(), share) for host, port in pods}


def _is_own_address(host: str) -> bool:
    with socket.socket() as unused, suppress(OSError):
        unused.bind((host, 0))
        return True
    return False


def _split(text: str) -> list[str]:
    return list(filter(None, text.split(",")))


def _count_across(query: Mapping[str, str]) -> dict[str, int]:
    return {query["back"]: _parse_crossing(query.get("across", ""))} if query.get("back") else {}


def _parse_crossing(text: str) -> int:
    return _parse_number(text, range(MAX_CROSSING + 1))


def _create_targets(counts: Mapping[str, int], exchange: Exchange) -> dict[str, Target]:
    """Return targets for the numbers of connections by ``HOST:PORT``, without those whose names don't resolve."""
    targets = {}
    for name, count in counts.items():
        with suppress(OSError, UnicodeError):
            if count:
                targets[name] = Target(_resolve(name), exchange, count)
    return targets


def _resolve(name: str) -> list[Address]:
    """Return all addresses, because a load balancer can have one in each zone."""
    host, _, port = name.rpartition(":")
    number = _parse_number(port, VALID_PORTS)
    return [(address, number) for address in socket.gethostbyname_ex(host)[2]]


def _parse_number(text: str, valid: range) -> int:
    with suppress(ValueError):
        if int(text) in valid:
            return int(text)
    raise QueryError(f"expected a number from {valid[0]} to {valid[-1]}")


def _create_probe_hello(view: View, query: Mapping[str, str]) -> Exchange:
    """Return a message that the calling cluster's gateways pass to its mesh probe, without crossing the link."""
    try:
        return _create_hello(view.get_server_name(query["probe"], query["origin"]))
    except (KeyError, ValueError, TypeError, ssl.SSLError) as error:
        raise QueryError("expected the names of a mesh probe and its datacenter") from error


def _create_hello(server_name: str) -> Exchange:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.set_alpn_protocols(PADDING)
    sent = ssl.MemoryBIO()
    with suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), sent, server_hostname=server_name).do_handshake()
    return Exchange(sent.read(), answer=TLS_HANDSHAKE)


def _get_series(targets: Mapping[str, Target]) -> dict[str, Series]:
    return {name: each.series for name, each in targets.items()}


MAX_TARGETS = 3
USUAL_COUNT = 3
DOUBTFUL_COUNT = 20
"""The connections to each target in one round, and after a fault."""


class EntranceTester:
    """Connects to one HTTP port of some ready proxies. A connection to a TCP port would reach the application."""

    def __init__(self, state: SharedState) -> None:
        self._state = state
        self._rounds: list[tuple[float, dict[str, Series]]] = []
        self._answered: set[str] = set()

    def __call__(self) -> None:
        """Run one round, and report the recent rounds if one of them had a fault."""
        targets = self._list_targets()
        chosen = dict(random.sample(list(targets.items()), min(len(targets), MAX_TARGETS)))
        fill_series(list(chosen.values()), spread_s=0)
        # A proxy that has never answered may not have opened a new port yet.
        results = {name: each.series for name, each in chosen.items() if name in self._answered}
        self._answered &= targets.keys()
        self._answered |= {name for name, each in chosen.items() if each.series["times_s"]}
        now = time.monotonic()
        self._rounds = [*((at, each) for at, each in self._rounds if now - at < MIN_PERIOD_S), (now, results)]
        rounds = [each for _, each in self._rounds]
        self._state.record(entrance_tests=rounds if any(map(_has_fault, rounds)) else ())

    def _list_targets(self) -> dict[str, Target]:
        snapshot = self._state.get()
        view = snapshot.applied.view
        ports = [each["listen"] for each in view.imports if each["protocol"] != "tcp"]
        if not ports or not snapshot.has_started or snapshot.withdrawn or snapshot.is_ending:
            return {}
        port = min(ports)
        count = DOUBTFUL_COUNT if snapshot.entrance_tests else USUAL_COUNT
        hosts = [host for host, _ in snapshot.view.find_proxies()]
        return {f"{host}:{port}": Target([(host, port)], HTTP2_PREFACE, count) for host in hosts}


def _has_fault(results: dict[str, Series]) -> bool:
    return any(each["faults"] for each in results.values())
