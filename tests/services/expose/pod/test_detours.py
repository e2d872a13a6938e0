"""Test how a proxy finds silent pods, and when it changes the way to a peer."""

import socket
from contextlib import ExitStack

import pytest

from meshkit.services.expose.pod.agent_state import SharedState
from meshkit.services.expose.pod.detours import DetourPlanner, PodChecker
from meshkit.services.expose.pod.peer_routing import PeerReport
from meshkit.services.expose.pod.proxy_view import Detour, View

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


def create_state(gateway_pods):
    state = SharedState()
    state.update_view(gateway_pods=gateway_pods)
    return state


def create_view(datacenter="eks", **fields):
    return View(config={"datacenter": "aks", "peers": {"peer": {"datacenter": datacenter}}}, **fields)


def test_only_the_silent_pod_is_reported(listen):
    alive, silent = (listen(is_silent=each).getsockname() for each in (False, True))
    state = create_state([alive, silent])

    PodChecker(state)()

    assert state.get().view.silent_pods == {silent}


def test_group_without_any_response_is_not_reported(listen):
    state = create_state([listen(is_silent=True).getsockname() for _ in range(2)])

    PodChecker(state)()

    assert state.get().view.silent_pods == set()


def test_pod_that_refused_a_connection_has_ended_normally(listen):
    ending = listen()
    address = ending.getsockname()
    state = create_state([listen().getsockname(), address])
    check = PodChecker(state)
    ending.close()
    check()
    listen(is_silent=True, port=address[1])

    check()

    view = state.get().view
    assert (view.silent_pods, view.ended_pods) == (set(), {address})


def test_detour_uses_the_other_gateways_until_the_loss_ends():
    planner = DetourPlanner()
    report = PeerReport()
    lost = create_view(gateway_pods=[FIRST, SECOND], silent_pods=frozenset({FIRST}))

    during = planner.update(lost, "peer", report)
    assert planner.update(lost, "peer", report) == during
    after = planner.update(create_view(gateway_pods=[SECOND]), "peer", report)

    assert during == Detour(gateways=(SECOND,), renewals=1)
    assert after == Detour(renewals=1)


def test_lost_gateway_does_not_affect_a_peer_in_the_same_cluster():
    view = create_view("aks", gateway_pods=[FIRST, SECOND], silent_pods=frozenset({FIRST}))

    assert DetourPlanner().update(view, "peer", PeerReport()) == Detour()


def test_timeouts_renew_connections_once_and_keep_the_long_attempts_of_applications():
    # An overloaded peer also times out. Short attempts would then never finish their handshakes.
    planner = DetourPlanner()
    for timeouts in (1, 2, 3):
        detour = planner.update(create_view(), "peer", PeerReport(timeouts=timeouts))

    assert detour == Detour(renewals=1, status_renewals=3)


def test_attempts_get_more_time_while_the_peer_slows_down():
    planner = DetourPlanner()
    timeouts_s = []
    for rtt_s in (0.07, 0.08, 0.4, 0.07):
        report = PeerReport(loss="reported", usual_rtt_s=rtt_s)
        timeouts_s.append(planner.update(create_view(), "peer", report).connect_timeout_s)

    assert timeouts_s == [0.29, 0.29, 0.95, 0.95]
