"""Connect to a host. If its name has several addresses, try them like curl, and name those that fail (RFC 8305)."""

from __future__ import annotations

from collections.abc import Generator, Sequence
from dataclasses import dataclass
from ipaddress import ip_address
from itertools import chain, zip_longest
from time import monotonic
from typing import Any

from meshkit.probes.mechanisms.handshakes import read_handshake, start_handshake
from meshkit.probes.reasons import PROBER_FAULTS, ProbeFailed, format_one_line, get_errno_reason
from meshkit.probes.sample import Sample
from meshkit.probes.transport.loop import WAIT_FOR_KEY, WRITE, Expired, Loop, Wait
from meshkit.probes.transport.names import Address, parse_address
from meshkit.probes.transport.poller import WRITE_ALWAYS
from meshkit.probes.transport.probe_resources import ProbeResources
from meshkit.probes.transport.route import DirectRoute

HEAD_START_S = 0.2
"""Time after which the next address is tried too. It is curl's default for --happy-eyeballs-timeout-ms."""

MAX_ADDRESSES = 32


def connect_directly(
    resources: ProbeResources, record: Sample, host: str, port: int, route: DirectRoute | None = None
) -> Generator[Wait, Any, Any]:
    """Resolve the host and connect. Return a non-blocking socket that the caller must close."""
    record.address = ""
    literal = None if route else parse_address(host, port)  # avoids a generator for each probe of an IP address
    addresses = [literal] if literal else (yield from resources.resolve_all(record, host, port, route))
    if port in resources.private_ports and any(map(_is_local, addresses)):
        raise ProbeFailed("no_route", f"scheduled probes may not connect to port {port} of the agent's own pod")
    source = route.source if route else ""
    record.enter("connect")
    if len(addresses) > 1:
        return (yield from _Race(resources.loop, record, source).run(addresses))
    connection = start_handshake(addresses[0], source)
    try:
        while not read_handshake(connection, record, record.phase_began):
            yield connection.fileno(), WRITE, 0.0
    except BaseException:
        connection.close()
        raise
    record.leave()
    return connection


@dataclass(eq=False)
class _Attempt:
    """The handshake with one address. ``connection`` is None after its end."""

    address: str
    began: float
    connection: Any = None
    error: OSError | None = None

    def __str__(self) -> str:
        return f"{self.address}: {str(self.error.strerror).lower() if self.error else 'no answer'}"


class _Race:
    """The handshakes of one probe. The first that succeeds ends the others."""

    def __init__(self, loop: Loop, record: Sample, source: str) -> None:
        self._loop = loop
        self._record = record
        self._source = source
        self._attempts: list[_Attempt] = []

    def run(self, addresses: Sequence[Address]) -> Generator[Wait, Any, Any]:
        waiting = _alternate_families(addresses)[:MAX_ADDRESSES]
        try:
            self._start(waiting.pop(0))
            while not (winner := self._find_winner()):
                last = self._attempts[-1]
                if waiting and (last.error or monotonic() >= last.began + HEAD_START_S):
                    self._start(waiting.pop(0))
                elif self._list_open():
                    yield WAIT_FOR_KEY, self, last.began + HEAD_START_S if waiting else 0.0
                else:
                    raise ProbeFailed(self._choose_reason(), _describe(self._attempts))
            return self._finish(winner)
        except Expired:
            raise ProbeFailed("timeout_connect", _describe(self._attempts)) from None
        finally:
            for attempt in self._list_open():
                self._release(attempt).close()

    def _start(self, address: Address) -> None:
        attempt = _Attempt(address[1][0], monotonic())
        self._attempts.append(attempt)
        try:
            attempt.connection = start_handshake(address, self._source)
        except OSError as error:
            attempt.error = error
        else:
            self._loop.listen(attempt.connection.fileno(), lambda: self._loop.notify(self, value=True), WRITE_ALWAYS)

    def _find_winner(self) -> _Attempt | None:
        for attempt in self._list_open():
            try:
                if read_handshake(attempt.connection, self._record, attempt.began):
                    return attempt
            except OSError as error:
                attempt.error = error
                self._release(attempt).close()
        return None

    def _finish(self, winner: _Attempt) -> Any:
        self._record.leave()
        self._record.address = winner.address
        if earlier := self._attempts[: self._attempts.index(winner)]:
            self._record.detail = f"connected to {winner.address} after {_describe(earlier)}"
        return self._release(winner)

    def _choose_reason(self) -> str:
        """Return the first reason that concerns the target. Many machines have no route for one of the IP versions."""
        reasons = [get_errno_reason(each.error.errno or 0, "connect") for each in self._attempts if each.error]
        return min(reasons, key=lambda reason: (reason in PROBER_FAULTS, reason == "no_route"))

    def _list_open(self) -> list[_Attempt]:
        return [each for each in self._attempts if each.connection]

    def _release(self, attempt: _Attempt) -> Any:
        connection = attempt.connection
        attempt.connection = None
        self._loop.stop_listening(connection.fileno())
        return connection


def _alternate_families(addresses: Sequence[Address]) -> list[Address]:
    preferred = [each for each in addresses if each[0] == addresses[0][0]]
    others = [each for each in addresses if each[0] != addresses[0][0]]
    return [each for each in chain(*zip_longest(preferred, others)) if each]


def _describe(attempts: Sequence[_Attempt]) -> str:
    return format_one_line(", ".join(map(str, attempts)))


def _is_local(address: Address) -> bool:
    found = ip_address(address[1][0])
    found = getattr(found, "ipv4_mapped", None) or found
    return found.is_loopback or found.is_unspecified
