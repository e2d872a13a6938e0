"""Test enabling the kernel's packet timestamps."""

from __future__ import annotations

import socket
import subprocess
import sys
from pathlib import Path

import pytest

from linux_only import needs_icmp, needs_linux
from meshkit.probes.transport import timed_sockets
from meshkit.probes.transport.timed_sockets import Message

pytestmark = needs_linux("packet timestamps")

TESTS = Path(__file__).parents[2]
FIRST_PROBE = """
from meshkit.probes.mechanisms.icmp import IcmpTarget
from probes.once import observe

print(observe(IcmpTarget("127.0.0.1"), timeout_s=5).rtt_source)
"""


@pytest.fixture
def unstamped(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Remove the timestamps of the next packets, as if the kernel had not enabled timestamps yet.

    Tests set the number of packets in the returned list.
    """
    left, real = [0], timed_sockets.receive

    def receive(endpoint: socket.socket, size: int, flags: int = 0) -> Message | None:
        message = real(endpoint, size, flags)
        if message is None or left[0] <= 0:
            return message
        left[0] -= 1
        return message._replace(stamp=0)

    monkeypatch.setattr(timed_sockets, "receive", receive)
    return left


def test_enable_globally_waits_for_timestamp(unstamped: list[int]) -> None:
    unstamped[0] = 3
    with timed_sockets.enable_timestamps_globally():
        assert unstamped == [0]


def test_enable_globally_stops_waiting(unstamped: list[int], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(timed_sockets, "STAMPING_NS", 1_000_000)
    unstamped[0] = 1 << 30
    with timed_sockets.enable_timestamps_globally():
        assert 0 < unstamped[0] < 1 << 30


@needs_icmp()
def test_first_probe_has_kernel_timestamp() -> None:
    for _ in range(5):
        command = [sys.executable, "-c", FIRST_PROBE]
        said = subprocess.run(command, cwd=TESTS, capture_output=True, text=True, check=True)
        assert said.stdout.strip() == "kernel"


@needs_linux("the kernel's timestamps")
def test_enable_globally_works_in_process_with_many_open_files() -> None:
    program = """
import os, resource
from meshkit.probes.transport import timed_sockets
resource.setrlimit(resource.RLIMIT_NOFILE, (2048, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
files = [os.dup(1) for _ in range(1024)]
print(timed_sockets.enable_timestamps_globally().fileno())
"""
    assert int(subprocess.check_output([sys.executable, "-c", program])) > 1024
