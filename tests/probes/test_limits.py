"""Test probes on a machine that runs out of resources."""

from __future__ import annotations

import errno
import resource
import socket
import struct
from pathlib import Path
from types import SimpleNamespace

import pytest

from linux_only import needs_linux
from meshkit.probes import reasons
from meshkit.probes.engine import Engine
from meshkit.probes.mechanisms import probe_connections
from meshkit.probes.mechanisms.tcp import TcpTarget
from meshkit.probes.probe import Probe
from meshkit.probes.sample import Sample
from meshkit.probes.transport.probe_resources import ProbeResources
from probes import responders
from probes.once import SERIES, observe

IP_LOCAL_PORT_RANGE = 51
"""Socket option that limits the range of source ports, from linux/in.h since Linux 6.3.

Python has no constant for this option.
"""


def descriptors() -> int:
    return len(list(Path("/dev/fd").iterdir()))


def test_missing_descriptors_are_no_files() -> None:
    resources = ProbeResources()
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (3, hard))  # open descriptors stay open
        sample = observe(TcpTarget("127.0.0.1", 9), resources=resources)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
        resources.close()
    assert (sample.reason, sample.rtt_s) == ("no_files", None)


@pytest.mark.parametrize("code", [errno.ENOBUFS, errno.ENOMEM])
def test_missing_kernel_memory_is_prober_fault(code: int) -> None:
    assert reasons.get_errno_reason(code, "connect") == "no_memory"
    assert "no_memory" in reasons.PROBER_FAULTS


@needs_linux("the socket class that the test replaces")
def test_missing_source_ports_are_no_ports(monkeypatch: pytest.MonkeyPatch) -> None:
    with responders.tcp(lambda connection: connection.recv(1)) as port, socket.socket() as holder:
        holder.connect(("127.0.0.1", port))
        taken = holder.getsockname()[1]

        def narrow(family: int, kind: int) -> socket.socket:
            made = socket.socket(family, kind)
            made.setsockopt(socket.IPPROTO_IP, IP_LOCAL_PORT_RANGE, struct.pack("HH", taken, taken))
            return made

        monkeypatch.setattr(probe_connections, "_socket", SimpleNamespace(socket=narrow))
        sample = observe(TcpTarget("127.0.0.1", port))
    assert (sample.reason, sample.rtt_s) == ("no_ports", None)


def test_tcp_probes_close_descriptors() -> None:
    resources, samples = ProbeResources(), list[Sample]()
    with responders.tcp(socket.socket.close) as port:
        before = descriptors()
        probes = [Probe(f"p{i}", SERIES, TcpTarget("127.0.0.1", port), timeout_s=5) for i in range(200)]
        made = Engine(resources, lambda _, sample: samples.append(sample))
        for _ in range(5):
            made.run(probes, count=1)
        assert descriptors() <= before + 20  # the responder's last connections
    resources.close()
    assert len(samples) == 1000
    assert {sample.reason for sample in samples} == {"ok"}
