"""Notice a lost node or a bad replica on the path to a peer, and decide how new connections get around it.

Kubernetes needs about 50 s to notice a lost node, in which Services still lead to its pods. ``PodChecker`` notices it
within a second, by connecting to the gateways and the other proxies. The kernel answers these checks, so a busy pod
doesn't count as lost. Applications are never checked, because servers can count such connections as failed logins.
``HandshakeTracker`` notices one bad replica among several: a peer answers polls promptly, but handshakes keep failing.

A Service picks a random pod for each connection, and only the first Service can be bypassed. So ``DetourPlanner`` lets
new connections give up early and try again. Open HTTP connections may lead to the lost node, so new requests get new
ones.
"""

from __future__ import annotations

import errno
import math
import selectors
import socket
import struct
import time
from collections import Counter
from collections.abc import Collection, Mapping
from contextlib import ExitStack, suppress
from dataclasses import replace

from meshkit.services.expose.pod.agent_state import SharedState
from meshkit.services.expose.pod.peer_routing import RECONNECT_S, PeerReport
from meshkit.services.expose.pod.proxy_view import Address, Detour, View

CHECK_INTERVAL_S = 0.4
CHECK_TIMEOUT_S = 0.3
"""Much longer than a round trip between zones. Only two timeouts in a row count."""

RESET = struct.pack("ii", 1, 0)
"""The value of SO_LINGER with which a closed connection leaves no entry in the nodes' NAT tables for two minutes."""


class PodChecker:
    """Finds the silent pods among the cluster's gateways and the namespace's proxies."""

    def __init__(self, state: SharedState) -> None:
        self._state = state
        self._ended: set[Address] = set()
        self._own = ""

    def __call__(self) -> None:
        """Check all pods once. Ignore a pod that has refused a connection, because DNS lists it after its end."""
        view = self._state.get().view
        groups = [set(group) for group in (view.gateway_pods, view.find_proxies()) if len(group) > 1]
        pods = set[Address]().union(*groups)
        self._own = self._own or _find_own_address(pods)
        own = {pod for pod in pods if pod[0] == self._own}
        accepted, refused = _connect(pods - own)
        if accepted and accepted == pods - own:  # the own pod matters only for comparison
            accepted |= own
        else:
            accepted_own, refused_own = _connect(own)
            accepted |= accepted_own
            refused |= refused_own
        silent = pods - accepted - refused
        if suspects := silent - view.silent_pods:
            accepted_later, refused_later = _connect(suspects)
            silent -= accepted_later | refused_later
        self._ended = (self._ended | refused) & (pods - accepted)
        # If a whole group is silent, a policy blocks the checks, or this pod is the one that is cut off.
        found = {pod for group in groups if group & accepted for pod in group & silent}
        lost = frozenset(found - self._ended)
        if lost != view.silent_pods or self._ended != view.ended_pods:
            self._state.update_view(silent_pods=lost, ended_pods=frozenset(self._ended))


def resolve_gateways(state: SharedState) -> None:
    """Read the addresses of the ready gateway pods. The official chart has no such DNS name."""
    if pods := state.get().view.config.get("gateway_pods"):
        with suppress(OSError):
            addresses = socket.gethostbyname_ex(pods["host"])[2]
            state.update_view(gateway_pods=tuple((address, pods["port"]) for address in sorted(addresses)))


def _find_own_address(pods: Collection[Address]) -> str:
    """Return the address from which this pod connects to others, or an empty string. This sends no packet."""
    with suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as unused:
        if pods:
            unused.connect(min(pods))
            return str(unused.getsockname()[0])
    return ""


def _connect(pods: Collection[Address]) -> tuple[set[Address], set[Address]]:
    """Connect to all pods at once. Return those that accept, and those that refuse."""
    accepted: set[Address] = set()
    refused: set[Address] = set()
    with selectors.DefaultSelector() as selector, ExitStack() as sockets:
        for pod in pods:
            connection = sockets.enter_context(socket.socket())
            connection.setblocking(False)  # noqa: FBT003 - the method has no keyword
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)
            with suppress(OSError):  # no route
                with suppress(BlockingIOError):
                    connection.connect(pod)
                selector.register(connection, selectors.EVENT_WRITE, (pod, connection))
        deadline = time.monotonic() + CHECK_TIMEOUT_S
        while selector.get_map() and (events := selector.select(max(deadline - time.monotonic(), 0))):
            for key, _ in events:
                pod, connection = key.data
                selector.unregister(connection)
                error = connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
                if not error:
                    accepted.add(pod)
                elif error == errno.ECONNREFUSED:
                    refused.add(pod)
    return accepted, refused


HANDSHAKE_PATTERN = r"^cluster\.peer\..*\.upstream_cx_connect_fail$"

MIN_FAILURES = 3
MIN_GAP_S = 6.0
"""A series needs this many failures, this far apart. The end of a pod or of an outage fails attempts for only 5 s."""

MAX_GAP_S = 60.0
"""The time without failures after which a peer is reliable again."""

SLOW_FACTOR = 2
SLOW_MARGIN_S = 0.1
"""Polls beyond these limits indicate an overload, which shorter attempts would make worse."""


class HandshakeTracker:
    """The length of each peer's series of failures, and the time of its last one."""

    def __init__(self) -> None:
        self._counters = Counter[str]()
        self._series: dict[str, tuple[int, float]] = {}

    def add(
        self, view: View, reports: Mapping[str, PeerReport], counters: Mapping[str, int], now: float
    ) -> frozenset[str]:
        """Add a reading of the counters of Envoy and the relay, and return the unreliable peers."""
        latest = Counter(counters)
        increases = latest - self._counters
        self._counters = latest
        for identity in view.peers:
            report = reports.get(identity, PeerReport())
            if increases[f"cluster.peer.{identity}.upstream_cx_connect_fail"] and not report.problem:
                count, last = self._series.get(identity, (0, -math.inf))
                if now - last >= MIN_GAP_S:
                    self._series[identity] = (count + 1, now)
        self._series = {
            identity: (count, last)
            for identity, (count, last) in self._series.items()
            if now - last < MAX_GAP_S and identity in reports and _is_prompt(reports[identity])
        }
        return frozenset(identity for identity, (count, _) in self._series.items() if count >= MIN_FAILURES)


def _is_prompt(report: PeerReport) -> bool:
    is_slow = report.usual_rtt_s > SLOW_FACTOR * (report.rtt_s or 0) + SLOW_MARGIN_S
    return not is_slow and report.get_silence_s() < RECONNECT_S


UNRELIABLE = "unreliable"
"""Stands for a loss that the peer hasn't reported, but that failed handshakes have shown."""

HANDSHAKE_ROUND_TRIPS = 2
HANDSHAKE_SLACK_S = 0.15
GROWTH = 1.3
"""Attempts get more time if handshakes need this multiple of it. Failed attempts could sustain an overload."""

LONG_EVERY = 3
"""After every third timeout, the agent's attempts keep their usual time, in case the peer is only slow."""

RENEWAL_GAP_S = 15.0
"""The shortest time between two renewals after timeouts. Handshakes would slow an overloaded peer further."""


class DetourPlanner:
    """The detour to one peer, and the events that have already changed it."""

    def __init__(self) -> None:
        self._detour = Detour()
        self._loss: tuple[tuple[Address, ...], str] = ((), "")
        self._timeouts = 0
        self._next_renewal = 0.0

    def update(self, view: View, identity: str, report: PeerReport) -> Detour:
        """Return the current detour."""
        is_remote = view.peers[identity]["datacenter"] != view.config["datacenter"]
        has_silent_gateway = is_remote and not view.silent_pods.isdisjoint(view.gateway_pods)
        gateways: tuple[Address, ...] = ()
        if has_silent_gateway:
            gateways = tuple(pod for pod in view.gateway_pods if pod not in view.silent_pods | view.ended_pods)
        if identity in view.unreliable_peers and not report.loss:
            report = replace(report, loss=UNRELIABLE)
        loss = (gateways, report.loss)
        if loss != self._loss:
            self._follow_loss(gateways, report)
            self._loss = loss
        if report.timeouts != self._timeouts:
            self._follow_timeout()
            self._timeouts = report.timeouts
        needed_s = _get_short_timeout_s(report)
        if report.loss and needed_s > GROWTH * self._detour.connect_timeout_s:
            self._detour = replace(self._detour, connect_timeout_s=needed_s, status_timeout_s=needed_s)
        is_searching = 0 < report.get_silence_s() < RECONNECT_S and self._detour.status_renewals % LONG_EVERY != 0
        status_timeout_s = self._detour.status_timeout_s or needed_s
        self._detour = replace(self._detour, status_timeout_s=status_timeout_s if report.loss or is_searching else 0.0)
        return replace(self._detour, is_distant=report.is_distant)

    def _follow_loss(self, gateways: tuple[Address, ...], report: PeerReport) -> None:
        if not gateways and not report.loss:
            self._detour = replace(self._detour, gateways=(), connect_timeout_s=0.0)
            return
        self._detour = replace(
            self._detour,
            gateways=gateways,
            connect_timeout_s=_get_short_timeout_s(report) if report.loss else 0.0,
            renewals=self._detour.renewals + 1,
        )

    def _follow_timeout(self) -> None:
        """Replace the agent's connection, which may lead to a lost node, and those of the applications."""
        self._detour = replace(self._detour, status_renewals=self._detour.status_renewals + 1)
        if time.monotonic() >= self._next_renewal and not self._detour.is_active:
            self._next_renewal = time.monotonic() + RENEWAL_GAP_S
            self._detour = replace(self._detour, renewals=self._detour.renewals + 1)


def _get_short_timeout_s(report: PeerReport) -> float:
    return round(HANDSHAKE_ROUND_TRIPS * report.usual_rtt_s + HANDSHAKE_SLACK_S, 3)
