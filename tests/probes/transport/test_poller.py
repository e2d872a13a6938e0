"""Test the poller for systems without epoll. Like kqueue, the default selector of Linux drops closed descriptors."""

from __future__ import annotations

import os
import selectors
import socket
from contextlib import closing

import pytest

from meshkit.probes.transport.probe_loop import PortablePoller

WRITE = selectors.EVENT_WRITE
WRITE_ONCE = WRITE | PortablePoller.ONE_SHOT


@pytest.fixture(params=["DefaultSelector", "PollSelector"])
def poller(request, monkeypatch):
    monkeypatch.setattr(selectors, "DefaultSelector", getattr(selectors, request.param))
    with closing(PortablePoller()) as created:
        yield created


@pytest.fixture
def descriptors():
    """Yield two writable descriptors."""
    first, second = socket.socketpair()
    with first, second:
        yield first.fileno(), second.fileno()


def test_one_shot_reports_one_event_until_modified(poller, descriptors):
    poller.register(descriptors[0], WRITE_ONCE)
    assert poller.poll(0, 8) == [(descriptors[0], WRITE)]
    assert poller.poll(0, 8) == []
    poller.modify(descriptors[0], WRITE_ONCE)
    assert poller.poll(0, 8) == [(descriptors[0], WRITE)]


def test_registration_stays_until_removed(poller, descriptors):
    poller.register(descriptors[0], WRITE)
    assert poller.poll(0, 8) == poller.poll(0, 8) == [(descriptors[0], WRITE)]
    poller.unregister(descriptors[0])
    assert poller.poll(0, 8) == []


def test_events_above_limit_follow_in_next_poll(poller, descriptors):
    for descriptor in descriptors:
        poller.register(descriptor, WRITE_ONCE)
    (first,) = poller.poll(0, 1)
    (second,) = poller.poll(0, 1)
    assert {first[0], second[0]} == set(descriptors)


def test_new_socket_can_reuse_number_of_closed_socket(poller, descriptors):
    poller.register(descriptors[0], WRITE_ONCE)
    with socket.socket(type=socket.SOCK_DGRAM) as new:
        os.dup2(new.fileno(), descriptors[0])
    poller.modify(descriptors[0], WRITE_ONCE)
    assert poller.poll(0, 8) == [(descriptors[0], WRITE)]
