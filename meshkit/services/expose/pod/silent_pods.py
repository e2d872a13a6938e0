"""Notice within a second that the node of a mesh gateway or of another proxy is lost.

Kubernetes needs about 50 s, in which Services still lead to the node's pods. The kernel answers these checks, so a busy
pod doesn't count as lost. Applications are never checked, because servers can count such connections as failed logins.
"""

from __future__ import annotations

import errno
import selectors
import socket
import struct
import time
from collections.abc import Collection
from contextlib import ExitStack, suppress

from meshkit.services.expose.pod.state import SharedState
from meshkit.services.expose.pod.view import Address

INTERVAL_S = 0.4
TIMEOUT_S = 0.3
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
    """Read the addresses of the ready gateway pods. The official chart and older releases have no such DNS name."""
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
        deadline = time.monotonic() + TIMEOUT_S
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
