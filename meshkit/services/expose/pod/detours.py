"""Decide how a proxy reaches each peer while a node on the way is lost, or a gateway or proxy is bad.

A Service picks a random pod for each connection, and only the first Service can be bypassed. So new connections give up
early and try again. Open HTTP connections may lead to the lost node, so new requests get new ones.
"""

from __future__ import annotations

import time
from dataclasses import replace

from meshkit.services.expose.pod.peers import RECONNECT_S, PeerReport
from meshkit.services.expose.pod.view import Address, Detour, View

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
