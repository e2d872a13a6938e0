"""Connect two network namespaces with a fixed delay, and capture the packets between them.

Each namespace has a tun device. A small program (forwarder.c) delays every packet by half of the round-trip time,
because not all kernels have netem. The far side answers for all addresses of a /24 network.
"""

from __future__ import annotations

import fcntl
import os
import socket
import struct
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from bench.ground import Ground, end
from meshkit.base.errors import MeshkitError
from meshkit.lab.lab_processes import run, wait_until

NEAR = "bench-near"
FAR = "bench-far"
NEAR_ADDRESS = "10.77.0.1"
HOSTS = "10.77.1.0/24"
TUNSETIFF = 0x400454CA
IFF_TUN_NO_PI = 0x1001
SNAP = 96
ECHO = 8
ECHO_REPLY = 0


def hosts(count: int) -> list[str]:
    """Return this number of addresses in the far namespace."""
    return [f"10.77.1.{place + 1}" for place in range(count)]


@contextmanager
def link(ground: Ground, rtt_s: float) -> Iterator[None]:
    """Create both namespaces, the connection between them, and a responder on the far side."""
    remove()
    devices = []
    try:
        for namespace in (NEAR, FAR):
            run("ip", "netns", "add", namespace)
            devices.append(_tun(namespace))
            run("ip", "-n", namespace, "link", "set", "lo", "up")
        run("ip", "-n", NEAR, "address", "add", f"{NEAR_ADDRESS}/32", "dev", "way")
        run("ip", "-n", NEAR, "route", "add", HOSTS, "dev", "way", "src", NEAR_ADDRESS)
        run("ip", "-n", FAR, "address", "add", "10.77.1.1/24", "dev", "lo")
        run("ip", "-n", FAR, "route", "add", f"{NEAR_ADDRESS}/32", "dev", "way", "src", "10.77.1.1")
        run("ip", "netns", "exec", NEAR, "sysctl", "-qw", "net.ipv4.ping_group_range=0 2147483647")
        delay_us = round(rtt_s / 2 * 1e6)
        forwarder = ground.start(ground.compile("forwarder"), *devices, delay_us, pass_fds=devices)
        responder = ground.respond(FAR)
        yield
        end(forwarder)
        end(responder)
    finally:
        for device in devices:
            os.close(device)
        remove()


def _tun(namespace: str) -> int:
    """Create a tun device called ``way`` in a namespace. The device exists until the returned descriptor is closed."""
    descriptor = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)
    name = f"{namespace}0"
    fcntl.ioctl(descriptor, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN_NO_PI))
    run("ip", "link", "set", name, "netns", namespace, "name", "way")
    run("ip", "-n", namespace, "link", "set", "way", "up", "txqueuelen", "10000")
    return descriptor


def remove() -> None:
    """Delete both namespaces, if they exist."""
    for namespace in (NEAR, FAR):
        subprocess.run(["ip", "netns", "delete", namespace], capture_output=True, check=False)


@contextmanager
def capture(ground: Ground) -> Iterator[Path]:
    """Capture packets in the near namespace with nanosecond timestamps.

    The yielded file is complete when the context exits.
    """
    path = ground.folder / f"capture-{time.monotonic_ns()}.pcap"
    tcpdump = ground.start(
        "tcpdump", "-i", "way", "-s", SNAP, "-B", 32768, "--time-stamp-precision=nano", "-U",
        "-n", "-Z", "root", "-w", path, "ip",
        namespace=NEAR,
    )  # fmt: skip

    def has_begun() -> bool:
        if tcpdump.poll() is not None:
            raise MeshkitError("can't capture packets: tcpdump failed", detail=ground.log("tcpdump"))
        return path.exists() and path.stat().st_size > 0

    wait_until(has_begun, 30, "tcpdump to write the capture's header")
    time.sleep(0.3)  # the header is written before the socket is bound
    yield path
    time.sleep(0.5)  # what is in its buffer
    end(tcpdump)


@dataclass
class _Exchange:
    """The times of a request and its answer."""

    sent: float
    answered: float | None = None

    @property
    def round_trip_s(self) -> float | None:
        return None if self.answered is None else self.answered - self.sent


def round_trips(path: Path) -> dict[tuple[str, str], list[tuple[float, float | None]]]:
    """Return the start time and the round-trip time of each request, by mechanism and host.

    The round-trip time is None for requests without an answer.
    """
    found: dict[tuple[str, str], list[_Exchange]] = {}
    latest: dict[tuple[object, ...], _Exchange] = {}  # source ports are used again
    for stamp, packet in _packets(path.read_bytes()):
        mechanism, request, host, key = _read(packet)
        exchange = latest.get(key)
        waits = exchange is not None and exchange.answered is None
        if exchange and waits and not request:
            exchange.answered = stamp
        elif mechanism and request and not (waits and mechanism == "tcp"):  # else the same SYN again
            latest[key] = _Exchange(stamp)
            found.setdefault((mechanism, host), []).append(latest[key])
    return {where: [(one.sent, one.round_trip_s) for one in exchanges] for where, exchanges in found.items()}


def _packets(data: bytes) -> Iterator[tuple[float, bytes]]:
    place = 24
    while place + 16 <= len(data):
        seconds, nanoseconds, length, _ = struct.unpack_from("=IIII", data, place)
        yield seconds + nanoseconds * 1e-9, data[place + 16 : place + 16 + length]
        place += 16 + length


def _read(packet: bytes) -> tuple[str, bool, str, tuple[object, ...]]:
    """Return a packet's mechanism, whether it is a request, the host, and an ID that requests and answers share."""
    inner = packet[(packet[0] & 15) * 4 :]
    source, destination = (".".join(map(str, packet[at : at + 4])) for at in (12, 16))
    out = source == NEAR_ADDRESS
    host = destination if out else source
    if packet[9] == socket.IPPROTO_TCP and inner[13] & 0x17 in (0x02, 0x12):
        port = inner[0:2] if out else inner[2:4]
        return "tcp", inner[13] & 0x10 == 0, host, ("tcp", host, port)
    if packet[9] == socket.IPPROTO_UDP:
        port = inner[0:2] if out else inner[2:4]
        return "udp", out, host, ("udp", host, port, inner[8:40])
    if packet[9] == socket.IPPROTO_ICMP and inner[0] in (ECHO, ECHO_REPLY):
        return "icmp", inner[0] == ECHO, host, ("icmp", host, inner[4:8])
    return "", False, "", ()
