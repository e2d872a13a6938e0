"""Find the path MTU with ICMP echo requests that must not be fragmented.

A router that drops a packet should report the next hop's MTU (RFC 1191, RFC 8201). If it doesn't, the path has an MTU
black hole, and connections succeed but hang. Each dropped packet costs a timeout, so several sizes are tried at once.
"""

from __future__ import annotations

import errno
import socket
import sys
from collections.abc import Generator
from time import monotonic
from typing import Any

from meshkit.probes.reasons import MTU_BLACK_HOLE, OK, ProbeFailed
from meshkit.probes.transport import packet_timestamps
from meshkit.probes.transport.icmp_sockets import DONT_FRAGMENT, MAX_SIZE, PROBE, Ping, PingSocket
from meshkit.probes.transport.loop import WAIT_FOR_KEY, Wait
from meshkit.probes.transport.names import Address
from meshkit.probes.transport.probe_resources import ProbeResources
from meshkit.probes.transport.sockets import create_socket

MIN_SIZE = {socket.AF_INET: 576, socket.AF_INET6: 1280}
HEADERS = {socket.AF_INET: 28, socket.AF_INET6: 48}
SIZES_PER_ROUND = 8
TRIES = 3
FIRST_WAIT_S = 0.6


def search(resources: ProbeResources, address: Address) -> Generator[Wait, Any, str]:
    """Return the path MTU as text, with a note if larger packets are dropped without an ICMP error."""
    family = address[0]
    pings = resources.pings(family, dont_fragment=True)
    low = MIN_SIZE[family]
    high = get_link_mtu(address)
    began = monotonic()
    passed, _ = yield from _test_sizes(pings, address, [low], FIRST_WAIT_S)
    if not passed:
        return "mtu unknown, the target does not answer ICMP echo requests"
    wait_s = min(1.0, 3 * (monotonic() - began) + 0.05)
    highest = high
    sizes = [high]
    named = False
    while low < high:
        passed, hint = yield from _test_sizes(pings, address, sizes, wait_s)
        low = max(low, passed)
        high = min([size - 1 for size in sizes if size > low], default=high)
        sizes = _spread_sizes(low, high)
        if hint is not None:
            named = True
            if low <= hint <= high:  # ignore missing and impossible hints
                high = hint
                sizes = [hint]
    if low < highest and not named:  # retry the largest size before reporting an MTU black hole
        passed, _ = yield from _test_sizes(pings, address, [highest], wait_s)
        low = max(low, passed)
    return f"mtu {low}, {MTU_BLACK_HOLE}" if low < highest and not named else f"mtu {low}"


def _spread_sizes(low: int, high: int) -> list[int]:
    """Return evenly spaced sizes above ``low``, up to ``high``."""
    sizes = {low + (high - low) * part // SIZES_PER_ROUND for part in range(1, SIZES_PER_ROUND + 1)}
    return sorted(sizes - {low})


def _test_sizes(
    pings: PingSocket, address: Address, sizes: list[int], wait_s: float
) -> Generator[Wait, Any, tuple[int, int | None]]:
    """Return the largest size that passed or 0, and the smallest MTU that a router reported.

    Unanswered packets are sent again after half of ``wait_s``, in case they were lost by chance.
    """
    key = object()
    done = dict[int, Ping]()
    sent = list[tuple[int, Ping]]()
    try:
        for left in reversed(range(TRIES)):
            sent += [
                (size, pings.send(address, size - HEADERS[address[0]], key=key)) for size in sizes if size not in done
            ]
            until = monotonic() + (wait_s / 2 if left else wait_s)
            while True:
                done |= {size: ping for size, ping in sent if ping.reason}
                if len(done) == len(sizes) or monotonic() >= until:
                    break
                yield WAIT_FOR_KEY, key, until
            if max(sizes) in done:
                break
    finally:
        for _, ping in sent:
            pings.cancel(ping)
    passed = max((size for size, ping in done.items() if ping.reason == OK), default=0)
    return passed, min((ping.mtu for ping in done.values() if ping.reason == "too_big"), default=None)


def get_link_mtu(address: Address) -> int:
    """Return the MTU of this machine's link to an address.

    The kernel reports the MTU when a datagram that is too large is queued but not sent (MSG_MORE).
    """
    if sys.platform != "linux":
        raise ProbeFailed("not_permitted", "the search for the path MTU needs Linux")
    family, target = address
    with create_socket(family, socket.SOCK_DGRAM) as endpoint:
        endpoint.setsockopt(*DONT_FRAGMENT[family], PROBE)
        packet_timestamps.enable_error_queue(endpoint)
        endpoint.connect((target[0], 9, *target[2:]))
        try:
            endpoint.send(bytes(MAX_SIZE), socket.MSG_MORE)
        except OSError as error:
            if error.errno != errno.EMSGSIZE:
                raise
            message = packet_timestamps.receive_report(endpoint, 0)
            if message is not None and message.report is not None:
                return message.report.info
    return MAX_SIZE + HEADERS[socket.AF_INET]
