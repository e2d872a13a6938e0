"""Define and read the lines that Envoy logs for the agent: HTTP requests, and the ends of TCP connections.

Envoy writes all lines to one named pipe. A request is a JSON object, in which each text of a caller or an application
has its own string, so that it can't forge a field or a line. ``LogReader`` passes these lines to the record.

Envoy passes a reset, or the loss of a gateway, on as a normal end, and has no counter for that. Only the debug messages
of its component ``connection`` show it. So the reader keeps a letter for each event of a socket, and counts a
connection as refused, cut or aborted from the letters of both its sockets. The tests in integration/datapath verify the
messages with the proxies' version of Envoy.
"""

from __future__ import annotations

import json
import re
import string
import sys
from collections import OrderedDict
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from pathlib import Path
from typing import Literal, NamedTuple, Protocol
from urllib.parse import quote

from meshkit.base.model.thresholds import SLOW_RESPONSE_S
from meshkit.services.expose.pod.proxy_names import ERROR_HEADER
from meshkit.services.expose.pod.record_format import Entry, Side

COMMON_FIELDS = (
    "%START_TIME(%s.%6f)% %DURATION% %DOWNSTREAM_DIRECT_REMOTE_ADDRESS_WITHOUT_PORT% %UPSTREAM_HOST%"
    " %BYTES_RECEIVED% %BYTES_SENT%"
)
TCP_FIELDS = f"%UPSTREAM_CONNECTION_POOL_READY_DURATION% {COMMON_FIELDS}"
HTTP_FIELDS = {
    "common": COMMON_FIELDS,
    "result": "%UPSTREAM_CLUSTER% %UPSTREAM_REQUEST_ATTEMPT_COUNT% %RESPONSE_CODE% %RESPONSE_FLAGS%",
    "times": " ".join(
        f"%COMMON_DURATION(DS_RX_BEG:{each}:ms)%" for each in ("DS_RX_END", "US_TX_BEG", "US_RX_BEG", "US_RX_END")
    ),
    "details": "%RESPONSE_CODE_DETAILS%",
    "error": f"%RESP({ERROR_HEADER}):120%",
    "grpc": "%RESP(grpc-status):2%%TRAILER(grpc-status):2%",
    "request_length": "%REQ(content-length):12%",
    "response_length": "%RESP(content-length):12%",
    "upgrade": "%REQ(upgrade):1%",
    "method": "%REQ(:METHOD):16%",
    "path": "%PATH(NQ:PATH):200%",
    "trace": "%REQ(traceparent):36% %REQ(x-b3-traceid?b3):33%",
}
MAX_TEXT = 200
ID = re.compile(r"[0-6]{2}[0-9a-f]{8}-[0-9a-f]{4}")
TRACE_ID = re.compile(r"^[0-9a-f]{2}-([0-9a-f]{32})-| ([0-9a-f]{32}|[0-9a-f]{16})(?:-|$)")
AFTER_PATH = re.compile(r"[?#;]")
"""Like queries, fragments and parameters such as ``;jsessionid=`` can contain credentials."""

GRPC_FAILURES = {2: "UNKNOWN", 4: "DEADLINE_EXCEEDED", 13: "INTERNAL", 14: "UNAVAILABLE", 15: "DATA_LOSS"}
"""UNIMPLEMENTED is no failure, because clients use it to discover optional services."""

SMALL_BYTES = 16 << 10
"""A body of this size needs about one round trip. The time of a larger one depends on its size and its reader."""


class Times(NamedTuple):
    """The seconds from a request's first byte to each step, or None if the request didn't get there."""

    received_s: float | None
    forwarded_s: float | None
    answered_s: float | None
    finished_s: float | None


@dataclass(frozen=True, kw_only=True)
class RequestLine:
    """An HTTP request. ``details`` is Envoy's reason, and ``error`` is that of the proxy that created the response."""

    entry: Entry
    times: Times
    attempts: int
    flags: str
    details: str
    error: str
    grpc_failure: str
    can_overflow: bool
    is_tunnel: bool
    has_small_request: bool
    has_small_response: bool

    @property
    def is_notable(self) -> bool:
        """Return whether Envoy's filter for failed and long requests matches."""
        has_failed = bool(self.flags or self.grpc_failure) or self.entry.status >= HTTPStatus.INTERNAL_SERVER_ERROR
        return has_failed or self.entry.duration_s >= SLOW_RESPONSE_S

    @property
    def answer_s(self) -> float | None:
        """Return when the answer had arrived. For a stream or a download, its headers count."""
        return self.times.finished_s if self.has_small_response else self.times.answered_s

    @property
    def connect_s(self) -> float:
        """Return how long the complete request waited for a connection."""
        received_s, forwarded_s, _, _ = self.times
        return 0.0 if received_s is None or forwarded_s is None else max(forwarded_s - received_s, 0.0)

    @property
    def wait_s(self) -> float:
        """Return the time from forwarding the complete request until its answer, or else until its end."""
        if self.times.received_s is None and self.answer_s is not None:
            return 0.0
        end_s = self.entry.duration_s if self.answer_s is None else self.answer_s
        return max(end_s - (self.times.received_s or 0.0) - self.connect_s, 0.0)


def parse_common(key: str, side: Side, text: str) -> Entry:
    """Return an entry with the values of ``COMMON_FIELDS``."""
    at, duration, downstream, upstream, received, sent = text.split()
    return Entry(
        key,
        side,
        at=float(at),
        duration_s=parse_seconds(duration) or 0.0,
        downstream=downstream,
        upstream="" if upstream.startswith("envoy:") else upstream.rpartition(":")[0],
        request_bytes=int(received),
        response_bytes=int(sent),
    )


def parse_seconds(milliseconds: str) -> float | None:
    """Return a duration, or None if Envoy has none."""
    return int(milliseconds) / 1000 if milliseconds.isdecimal() else None


def parse_request(line: str) -> RequestLine:
    """Parse a line with ``HTTP_FIELDS``, and the fields of its side. Raise ValueError or KeyError if it is damaged."""
    fields = {name: str(value or "") for name, value in json.loads(line, strict=False).items()}
    cluster, attempts, status, flags = fields["result"].split()
    side: Side = "serving" if "peer" in fields else "calling"
    datacenter = fields.get("peer", "").partition("/dc/")[2].partition("/")[0]
    request_id = ID.match(fields["id"])
    trace_id = TRACE_ID.search(fields["trace"])
    entry = parse_common(fields["key"], side, fields["common"])._replace(
        id=request_id[0] if request_id else "",
        datacenter=cluster.rpartition(".")[2] if cluster.startswith("to.") else datacenter,
        method=escape(fields["method"]),
        path=escape(AFTER_PATH.split(fields["path"])[0]),
        status=int(status),
        trace_id=(trace_id[1] or trace_id[2]) if trace_id else "",
    )
    grpc = fields["grpc"].strip("-")
    is_tunnel = bool(fields["upgrade"]) or entry.method == "CONNECT"
    has_no_body = entry.method in ("", "GET", "HEAD") and not entry.request_bytes
    return RequestLine(
        entry=entry,
        times=Times(*map(parse_seconds, fields["times"].split())),
        attempts=int(attempts),
        flags=flags.strip("-"),
        details=fields["details"],
        error=fields["error"],
        grpc_failure=GRPC_FAILURES.get(int(grpc), "") if grpc.isdecimal() else "",
        can_overflow=cluster.startswith("overflow."),
        is_tunnel=is_tunnel,
        has_small_request=not is_tunnel and (has_no_body or _is_small(fields["request_length"])),
        has_small_response=not is_tunnel and _is_small(fields["response_length"]),
    )


def escape(text: str) -> str:
    """Return a short text in printable ASCII, with all other characters encoded as in a URL."""
    return quote(text, safe=string.punctuation + " ", errors="replace")[:MAX_TEXT]


def _is_small(length: str) -> bool:
    return length.isdecimal() and int(length) <= SMALL_BYTES


LOG = "log"
"""The named pipe in the working directory to which Envoy writes."""

LOG_OPTIONS = (
    *("--log-level", "warning"),
    *("--component-log-level", "connection:debug"),
    *("--log-format", "%l %v"),
    *("--log-path", LOG),
    *("--file-flush-interval-msec", "200"),
)
ENDING_FIELDS = f"%CONNECTION_ID% %UPSTREAM_CONNECTION_ID% %RESPONSE_FLAGS% {TCP_FIELDS}"
CALLING_FORMAT = f"ended %UPSTREAM_CLUSTER% {ENDING_FIELDS}\n"
SERVING_FORMAT = f"ended {{}} {ENDING_FIELDS}\n"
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
        _, name, downstream_id, upstream_id, flags, connect_ms, fields = line.split(maxsplit=6)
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
        connect_s = parse_seconds(connect_ms) or 0.0
        ending = Ending(name, counter, flags.strip("-"), is_ended_by_caller, connect_s, fields=fields)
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
