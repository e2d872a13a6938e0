"""Test how a proxy finds silent pods, and when it changes the way to a peer."""

import socket
from contextlib import ExitStack

import pytest

from meshkit.expose.pod.detours import DetourPlanner
from meshkit.expose.pod.peers import PeerWatcher
from meshkit.expose.pod.silent_pods import PodChecker
from meshkit.expose.pod.view import Detour, View

FIRST = ("10.0.1.5", 8443)
SECOND = ("10.0.2.5", 8443)


@pytest.fixture
def listen():
    """Return a function that opens a port. A silent one drops each SYN, because its queue is full."""
    with ExitStack() as stack:

        def open_port(*, is_silent=False, port=0):
            listener = stack.enter_context(socket.create_server(("127.0.0.1", port), backlog=0 if is_silent else 99))
            if is_silent:
                stack.enter_context(socket.create_connection(listener.getsockname()))
            return listener

        yield open_port


def create_view(datacenter="eks", **fields):
    return View(config={"datacenter": "aks", "peers": {"peer": {"datacenter": datacenter}}}, **fields)


def test_only_the_silent_pod_is_reported(listen):
    alive, silent = (listen(is_silent=each).getsockname() for each in (False, True))
    view = View(gateway_pods=[alive, silent])

    PodChecker(view)()

    assert view.silent_pods == {silent}


def test_group_without_any_response_is_not_reported(listen):
    view = View(gateway_pods=[listen(is_silent=True).getsockname() for _ in range(2)])

    PodChecker(view)()

    assert view.silent_pods == set()


def test_pod_that_refused_a_connection_has_ended_normally(listen):
    ending = listen()
    address = ending.getsockname()
    view = View(gateway_pods=[listen().getsockname(), address])
    check = PodChecker(view)
    ending.close()
    check()
    listen(is_silent=True, port=address[1])

    check()

    assert (view.silent_pods, view.ended_pods) == (set(), {address})


def test_detour_uses_the_other_gateways_and_keeps_them_afterwards():
    planner = DetourPlanner()
    watcher = PeerWatcher("peer")
    lost = create_view(gateway_pods=[FIRST, SECOND], silent_pods=frozenset({FIRST}))

    during = planner.update(lost, "peer", watcher)
    assert planner.update(lost, "peer", watcher) == during
    after = planner.update(create_view(gateway_pods=[SECOND]), "peer", watcher)

    assert during == Detour(is_active=True, gateways=(SECOND,), renewals=1)
    assert after == Detour(is_active=False, gateways=(SECOND,), renewals=1)


def test_lost_gateway_does_not_affect_a_peer_in_the_same_cluster():
    view = create_view("aks", gateway_pods=[FIRST, SECOND], silent_pods=frozenset({FIRST}))

    assert DetourPlanner().update(view, "peer", PeerWatcher("peer")) == Detour()


def test_timeouts_renew_connections_once_and_keep_the_long_attempts_of_applications():
    # An overloaded peer also times out. Short attempts would then never finish their handshakes.
    planner = DetourPlanner()
    watcher = PeerWatcher("peer")
    for _ in range(3):
        watcher.timeouts += 1
        detour = planner.update(create_view(), "peer", watcher)

    assert detour == Detour(renewals=1, status_renewals=3)


def test_attempts_get_more_time_while_the_peer_slows_down():
    planner = DetourPlanner()
    watcher = PeerWatcher("peer")
    watcher.loss = "reported"
    timeouts_s = []
    for rtt_s in (0.07, 0.08, 0.4, 0.07):
        watcher._times.extend([rtt_s] * 3)
        timeouts_s.append(planner.update(create_view(), "peer", watcher).connect_timeout_s)

    assert timeouts_s == [0.29, 0.29, 0.95, 0.95]
