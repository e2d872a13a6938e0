"""Test TCP probes."""

from __future__ import annotations

import errno
import platform
import select
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from threading import Thread

import pytest

from linux_only import needs_linux
from meshkit.probes.mechanisms.probe_connections import RESENT_RTT_ERROR_S, connect
from meshkit.probes.mechanisms.tcp import TcpTarget
from meshkit.probes.reasons import get_errno_reason
from meshkit.probes.sample import Sample
from meshkit.probes.transport.probe_resources import ProbeResources
from probes import responders
from probes.once import CLOCK, observe


def test_connection_has_kernel_round_trip() -> None:
    with responders.tcp(lambda connection: connection.recv(1)) as port:
        sample = observe(TcpTarget("127.0.0.1", port))
    assert sample.ok
    assert set(sample.phases) == {"connect"}
    assert sample.rtt_source == CLOCK
    assert sample.rtt_s is not None
    assert 0 < sample.rtt_s <= sample.total_s + sample.rtt_error_s


def test_name_resolution_is_a_phase() -> None:
    with responders.tcp(lambda connection: connection.recv(1)) as port:
        sample = observe(TcpTarget("localhost", port))
    assert sample.ok
    assert set(sample.phases) == {"resolve", "connect"}


@pytest.mark.parametrize(
    ("host", "reason"),
    [
        pytest.param("127.0.0.1", "refused", id="a port that nothing listens on"),
        pytest.param("no-such-name.invalid", "name_not_found", id="a name that does not exist"),
        pytest.param("a" * 64 + ".invalid", "name_not_found", id="a label longer than DNS allows"),
    ],
)
def test_unreachable_target_has_reason_without_round_trip(host: str, reason: str) -> None:
    sample = observe(TcpTarget(host, responders.closed_port()))
    assert sample.reason in (
        reason,
        "dns_failed",
    )  # without any DNS server, the machine can't know that the name does not exist
    assert sample.rtt_s is None


def test_immediately_closed_connection_has_round_trip() -> None:
    resources = ProbeResources()
    with responders.tcp(socket.socket.close) as port:
        samples = [observe(TcpTarget("127.0.0.1", port), resources=resources) for _ in range(50)]
    resources.close()
    assert {sample.reason for sample in samples} == {"ok"}
    assert all(sample.rtt_s for sample in samples)


@pytest.fixture
def crowded() -> Iterator[socket.socket]:
    """Return a listener whose queue is full, so that the kernel drops further SYNs."""
    with ExitStack() as stack:
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=0))
        stack.enter_context(socket.create_connection(listener.getsockname()))
        yield listener


@needs_linux("TCP_INFO")
def test_lost_syn_raises_round_trip_error(crowded: socket.socket) -> None:
    def accept_when_it_was_sent_again() -> None:
        with crowded.accept()[0], crowded.accept()[0]:
            pass

    resources = ProbeResources()
    steps = connect(resources, record := Sample(), *crowded.getsockname())
    descriptor, *_ = next(steps)  # the first SYN is lost
    accepting = Thread(target=accept_when_it_was_sent_again)
    accepting.start()
    writable = select.poll()
    writable.register(descriptor, select.POLLOUT)
    assert writable.poll(10_000)
    with pytest.raises(StopIteration) as ended:
        steps.send(select.POLLOUT)
    ended.value.value.close()
    accepting.join()
    resources.close()
    assert record.retransmits == 1
    assert record.rtt_s is not None
    assert record.rtt_error_s == RESENT_RTT_ERROR_S
    assert record.rtt_s - record.rtt_error_s < 0.0005  # usually microseconds on loopback


@pytest.mark.skipif(platform.system() != "Linux", reason="needs the kernel of Linux, whose full listeners drop SYNs")
def test_spurious_event_is_not_a_connection(crowded: socket.socket) -> None:
    resources = ProbeResources()
    steps = connect(resources, record := Sample(), *crowded.getsockname())
    first = next(steps)
    assert steps.send(select.POLLOUT) == first
    assert record.rtt_s is None
    steps.close()
    resources.close()


@pytest.mark.parametrize(
    "name", ["EAFNOSUPPORT", "EADDRNOTAVAIL", "EPROTO", pytest.param("ENONET", marks=needs_linux("ENONET"))]
)
def test_network_errors_are_not_internal(name: str) -> None:
    assert get_errno_reason(getattr(errno, name), "connect") != "internal"
