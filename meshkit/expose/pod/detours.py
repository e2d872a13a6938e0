"""Decide how a proxy reaches each peer while a node on the way is lost.

A Service picks a random pod for each connection, and only the first Service can be bypassed. So new connections give up
early and try again. Open HTTP connections may lead to the lost node, so new requests get new ones.
"""

from __future__ import annotations

import time
from dataclasses import replace

from meshkit.expose.pod.peers import PeerWatcher
from meshkit.expose.pod.view import Address, Detour, View

HANDSHAKE_ROUND_TRIPS = 2
HANDSHAKE_SLACK_S = 0.2

RENEWAL_GAP_S = 15.0
"""The shortest time between two renewals after timeouts. Handshakes would slow an overloaded peer further."""


class DetourPlanner:
    """The detour to one peer, and the events that have already changed it."""

    def __init__(self) -> None:
        self._detour = Detour()
        self._loss: tuple[object, str] = ((), "")
        self._timeouts = 0
        self._next_renewal = 0.0

    def update(self, view: View, identity: str, watcher: PeerWatcher) -> Detour:
        """Return the current detour."""
        is_remote = view.peers[identity]["datacenter"] != view.config["datacenter"]
        silent_gateways = view.silent_pods.intersection(view.gateway_pods) if is_remote else frozenset()
        gateways = tuple(pod for pod in view.gateway_pods if pod not in view.silent_pods | view.ended_pods)
        loss = (gateways if silent_gateways else (), watcher.loss)
        if loss != self._loss:
            self._follow_loss(loss[0], watcher)
            self._loss = loss
        if watcher.timeouts != self._timeouts:
            self._follow_timeout()
            self._timeouts = watcher.timeouts
        return self._detour

    def _follow_loss(self, gateways: tuple[Address, ...], watcher: PeerWatcher) -> None:
        if not gateways and not watcher.loss:
            self._detour = replace(self._detour, is_active=False)
            return
        timeout_s = HANDSHAKE_ROUND_TRIPS * watcher.get_usual_rtt_s() + HANDSHAKE_SLACK_S if watcher.loss else 0.0
        self._detour = replace(
            self._detour,
            is_active=True,
            gateways=gateways,
            connect_timeout_s=round(timeout_s, 3),
            renewals=self._detour.renewals + 1,
        )

    def _follow_timeout(self) -> None:
        """Replace the agent's connection, which may lead to a lost node, and those of the applications."""
        self._detour = replace(self._detour, status_renewals=self._detour.status_renewals + 1)
        if time.monotonic() >= self._next_renewal:
            self._next_renewal = time.monotonic() + RENEWAL_GAP_S
            self._detour = replace(self._detour, renewals=self._detour.renewals + 1)
