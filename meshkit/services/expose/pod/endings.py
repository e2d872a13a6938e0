"""Count the TCP connections that failed or were cut, from Envoy's log, and pass its other lines to the record.

Envoy passes a reset, or the loss of a gateway, on as a normal end, and has no counter for that. Only the debug messages
of its component ``connection`` show it. The tests in integration/datapath verify them with the proxies' version.
"""

from __future__ import annotations

import re
import sys
from collections import OrderedDict
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Literal, NamedTuple, Protocol

from meshkit.services.expose.pod.record_lines import COMMON_FIELDS, TCP_FIELDS, parse_seconds

LOG = "log"
"""The named pipe in the working directory to which Envoy writes."""

LOG_OPTIONS = (
    *("--log-level", "warning"),
    *("--component-log-level", "connection:debug"),
    *("--log-format", "%l %v"),
    *("--log-path", LOG),
    *("--file-flush-interval-msec", "200"),
)
FIELDS = f"%CONNECTION_ID% %UPSTREAM_CONNECTION_ID% %RESPONSE_FLAGS% {TCP_FIELDS}"
CALLING_FORMAT = f"ended %UPSTREAM_CLUSTER% {FIELDS}\n"
SERVING_FORMAT = f"ended {{}} {FIELDS}\n"
"""The formats of the line that ends a TCP connection. The second word names its counters."""

LISTENER_FORMAT = f"closed %BYTES_RECEIVED% %FILTER_CHAIN_NAME% %CONNECTION_ID% {COMMON_FIELDS}\n"
"""The format of the line that ends each connection of a caller."""

EVENTS = {
    "remote close": "E",
    "closing socket: 0": "R",
    "closing socket: 1": "L",
    "SSL shutdown: rc=1": "A",
    "SSL shutdown: rc=0": "N",
    "SSL shutdown: rc=-1": "F",
}
"""A letter for each event of a socket.

The peer ends it (E). It closes because of the peer (R) or of Envoy (L). Envoy sends TLS's close_notify as an answer
(A), or without having received one (N), or fails to send it (F).
"""

MESSAGE = re.compile(rf'debug \[Tags: "ConnectionId":"(\d+)"\] ({"|".join(EVENTS)})$')
DISCARD = re.compile(r'debug \[Tags: "ConnectionId":"(\d+)"\] closing data_to_write=[1-9]\d* type=1$')
"""Envoy closes a socket without waiting for its unsent bytes (D).

It does so to an upload's last bytes if both ends have half-closed, and the server did so last.
"""

NOISE = "is marked as work-in-progress"
"""A warning that Envoy repeats for each cluster and listener at each change."""

MAX_SOCKETS = 20_000
"""Sockets for HTTP get no ending line, so the oldest events are dropped."""


@dataclass(frozen=True)
class Endings:
    """The counts by ``to.NAME.PORT.DATACENTER`` for imports, and by ``from.NAME.PORT.DATACENTER`` for exports.

    ``refused`` connections were never established. ``cut`` ones failed on the way, and ``aborted`` ones were reset by
    an application, which some do after a complete exchange. Only one of the two proxies counts a connection.
    """

    refused: Mapping[str, int] = field(default_factory=dict)
    cut: Mapping[str, int] = field(default_factory=dict)
    aborted: Mapping[str, int] = field(default_factory=dict)


CounterName = Literal["", "refused", "cut", "aborted"]


class Ending(NamedTuple):
    """The end of one TCP connection, with its name and counter in ``Endings``, and the values of ``COMMON_FIELDS``."""

    name: str
    counter: CounterName
    flags: str
    is_ended_by_caller: bool
    connect_s: float
    fields: str


class Receiver(Protocol):
    """The record, as the log's reader uses it."""

    def add_request(self, text: str) -> None:
        """Record a line about an HTTP request."""

    def add_connection(self, ending: Ending) -> None:
        """Record a TCP connection."""

    def add_unused(self, key: str, fields: str, *, was_reset: bool) -> None:
        """Record a connection on which the caller has sent nothing."""


class LogReader:
    """Counts the endings in Envoy's log."""

    def __init__(self, receiver: Receiver) -> None:
        self._receiver = receiver
        self._endings = Endings()
        self._events = OrderedDict[str, str]()

    def follow(self) -> Iterator[Endings]:
        """Read the log until Envoy ends, and yield the counts after each change. Pass Envoy's warnings on."""
        with Path(LOG).open(encoding="utf-8", errors="replace") as lines:
            for line in lines:
                before = self._endings
                self._add(line)
                if self._endings is not before:
                    yield self._endings

    def keep_ports(self, keys: Collection[str]) -> Endings:
        """Drop the counts of ports that no longer exist, and return the others."""

        def keep(counts: Mapping[str, int]) -> Mapping[str, int]:
            return {name: count for name, count in counts.items() if name.partition(".")[2].rpartition(".")[0] in keys}

        before = self._endings
        self._endings = Endings(refused=keep(before.refused), cut=keep(before.cut), aborted=keep(before.aborted))
        return self._endings

    def _add(self, line: str) -> None:
        """Evaluate a line of the log."""
        if found := MESSAGE.match(line):
            self._record(found[1], EVENTS[found[2]])
        elif found := DISCARD.match(line):
            self._record(found[1], "D")
        elif line.startswith("ended "):
            self._add_ending(line)
        elif line.startswith("{"):
            self._receiver.add_request(line)
        elif line.startswith("closed 0 "):
            _, _, chain, socket, fields = line.split(maxsplit=4)
            self._receiver.add_unused(chain.rpartition(".")[0], fields, was_reset=self._events.get(socket) == "R")
        elif not line.startswith(("debug ", "closed ")) and NOISE not in line:
            sys.stderr.write(f"envoy: {line}")

    def _record(self, socket: str, event: str) -> None:
        self._events[socket] = self._events.get(socket, "") + event
        if len(self._events) > MAX_SOCKETS:
            self._events.popitem(last=False)

    def _add_ending(self, line: str) -> None:
        _, name, downstream_id, upstream_id, flags, *more = line.split(maxsplit=6)
        downstream = self._events.pop(downstream_id, "")
        upstream = self._events.pop(upstream_id, "")
        if name.startswith("to."):
            counter = _classify_import(downstream, upstream, has_failed=flags != "-")
            is_ended_by_caller = counter == "aborted" or upstream.startswith("N") or not upstream
        else:
            counter = _classify_export(downstream, upstream, has_failed=flags != "-")
            is_ended_by_caller = "N" not in downstream
        if counter:
            self._endings = replace(self._endings, **{counter: _increase(getattr(self._endings, counter), name)})
        if more:  # the chains that a released agent has written lack these fields
            connect_s = parse_seconds(more[0]) or 0.0
            ending = Ending(name, counter, flags.strip("-"), is_ended_by_caller, connect_s, fields=more[1])
            self._receiver.add_connection(ending)


def _classify_import(client: str, mesh: str, *, has_failed: bool) -> CounterName:
    if has_failed:
        return "refused"
    if _is_hidden_reset(client, mesh):
        return "aborted"
    return "cut" if mesh.endswith(("RN", "LN", "RF")) or _is_end_lost(mesh) or "D" in mesh else ""


def _classify_export(mesh: str, server: str, *, has_failed: bool) -> CounterName:
    # The caller's proxy counts the failures that precede the end of the handshake.
    if (has_failed and mesh.endswith("LN")) or _is_end_lost(mesh) or "D" in server:
        return "cut"
    return "aborted" if not has_failed and _is_hidden_reset(server, mesh) else ""


def _increase(counts: Mapping[str, int], name: str) -> Mapping[str, int]:
    return {**counts, name: counts.get(name, 0) + 1}


def _is_hidden_reset(application: str, mesh: str) -> bool:
    """Return whether an application reset its connection without having ended its side before."""
    return application == "R" and not mesh.startswith(("N", "A", "F"))


def _is_end_lost(mesh: str) -> bool:
    """Return whether an application's end was not passed on. Envoy doesn't retry if the socket's buffer is full."""
    return mesh.startswith("F")
