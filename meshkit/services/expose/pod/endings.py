"""Count the TCP connections that failed or were cut, from Envoy's log.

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

LOG = "log"
"""The named pipe in the working directory to which Envoy writes."""

LOG_OPTIONS = (
    *("--log-level", "warning"),
    *("--component-log-level", "connection:debug"),
    *("--log-format", "%l %v"),
    *("--log-path", LOG),
    *("--file-flush-interval-msec", "200"),
)
FIELDS = "%CONNECTION_ID% %UPSTREAM_CONNECTION_ID% %RESPONSE_FLAGS%"
CALLING_FORMAT = f"ended %UPSTREAM_CLUSTER% {FIELDS}\n"
SERVING_FORMAT = f"ended {{}} {FIELDS}\n"
"""The formats of the line that ends a TCP connection. The second word names its counters."""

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


class LogReader:
    """Counts the endings in Envoy's log."""

    def __init__(self) -> None:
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
            _, name, downstream, upstream, flags = line.split()
            count = self._count_import if name.startswith("to.") else self._count_export
            count(name, self._events.pop(downstream, ""), self._events.pop(upstream, ""), has_failed=flags != "-")
        elif not line.startswith("debug ") and NOISE not in line:
            sys.stderr.write(f"envoy: {line}")

    def _record(self, socket: str, event: str) -> None:
        self._events[socket] = self._events.get(socket, "") + event
        if len(self._events) > MAX_SOCKETS:
            self._events.popitem(last=False)

    def _count_import(self, name: str, client: str, mesh: str, *, has_failed: bool) -> None:
        if has_failed:
            self._endings = replace(self._endings, refused=_increase(self._endings.refused, name))
        elif _is_hidden_reset(client, mesh):
            self._endings = replace(self._endings, aborted=_increase(self._endings.aborted, name))
        elif mesh.endswith(("RN", "LN", "RF")) or _is_end_lost(mesh) or "D" in mesh:
            self._endings = replace(self._endings, cut=_increase(self._endings.cut, name))

    def _count_export(self, name: str, mesh: str, server: str, *, has_failed: bool) -> None:
        # The caller's proxy counts the failures that precede the end of the handshake.
        if (has_failed and mesh.endswith("LN")) or _is_end_lost(mesh) or "D" in server:
            self._endings = replace(self._endings, cut=_increase(self._endings.cut, name))
        elif not has_failed and _is_hidden_reset(server, mesh):
            self._endings = replace(self._endings, aborted=_increase(self._endings.aborted, name))


def _increase(counts: Mapping[str, int], name: str) -> Mapping[str, int]:
    return {**counts, name: counts.get(name, 0) + 1}


def _is_hidden_reset(application: str, mesh: str) -> bool:
    """Return whether an application reset its connection without having ended its side before."""
    return application == "R" and not mesh.startswith(("N", "A", "F"))


def _is_end_lost(mesh: str) -> bool:
    """Return whether an application's end was not passed on. Envoy doesn't retry if the socket's buffer is full."""
    return mesh.startswith("F")
