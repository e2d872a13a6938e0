"""Define and read the lines that Envoy logs for the agent: HTTP requests, and connections without one.

Envoy writes all lines to one named pipe. A request is a JSON object, in which each text of a caller or an application
has its own string, so that it can't forge a field or a line. ``follow`` passes these lines to the record, and Envoy's
warnings to the agent's own log.
"""

from __future__ import annotations

import json
import re
import string
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path
from typing import NamedTuple, Protocol
from urllib.parse import quote

from meshkit.base.model.thresholds import SLOW_RESPONSE_S
from meshkit.services.expose.pod.proxy_names import ERROR_HEADER
from meshkit.services.expose.pod.record_format import Entry, Side

COMMON_FIELDS = (
    "%START_TIME(%s.%6f)% %DURATION% %DOWNSTREAM_DIRECT_REMOTE_ADDRESS_WITHOUT_PORT% %UPSTREAM_HOST%"
    " %BYTES_RECEIVED% %BYTES_SENT%"
)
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

GRPC_REJECTIONS = {
    1: "CANCELLED",
    3: "INVALID_ARGUMENT",
    5: "NOT_FOUND",
    6: "ALREADY_EXISTS",
    7: "PERMISSION_DENIED",
    8: "RESOURCE_EXHAUSTED",
    9: "FAILED_PRECONDITION",
    10: "ABORTED",
    11: "OUT_OF_RANGE",
    12: "UNIMPLEMENTED",
    16: "UNAUTHENTICATED",
}
"""The other statuses, which callers can cause."""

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
        upstream=upstream.rpartition(":")[0],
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
    grpc = fields["grpc"].strip("-")
    entry = parse_common(fields["key"], side, fields["common"])._replace(
        id=request_id[0] if request_id else "",
        datacenter=cluster.rpartition(".")[2] if cluster.startswith("to.") else datacenter,
        method=escape(fields["method"]),
        path=escape(AFTER_PATH.split(fields["path"])[0]),
        status=int(status),
        grpc_status=int(grpc) if grpc.isdecimal() else 0,
        trace_id=(trace_id[1] or trace_id[2]) if trace_id else "",
    )
    if gateway := fields.get("gateway"):
        entry = entry._replace(downstream=gateway)
    is_tunnel = bool(fields["upgrade"]) or entry.method == "CONNECT"
    has_no_body = entry.method in ("", "GET", "HEAD") and not entry.request_bytes
    return RequestLine(
        entry=entry,
        times=Times(*map(parse_seconds, fields["times"].split())),
        attempts=int(attempts),
        flags=flags.strip("-"),
        details=fields["details"],
        error=fields["error"],
        grpc_failure=GRPC_FAILURES.get(entry.grpc_status, ""),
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
    *("--log-format", "%l %v"),
    *("--log-path", LOG),
    *("--file-flush-interval-msec", "200"),
)
LISTENER_FORMAT = f"closed %FILTER_CHAIN_NAME% {COMMON_FIELDS}\n"
"""The format of the line that ends each connection of a caller."""

NOISE = re.compile("is marked as work-in-progress|no configured limit to the number of allowed active downstream")
"""Harmless warnings of Envoy. It needs no limit on its connections, because its memory limit bounds them."""


class Receiver(Protocol):
    """The record, as the log's reader uses it."""

    def add_request(self, text: str) -> None:
        """Record a line about an HTTP request."""

    def add_closed(self, key: str, fields: str) -> None:
        """Record the end of a caller's connection to an HTTP port."""


def follow(receiver: Receiver) -> Iterator[None]:
    """Read the log until Envoy ends, and yield after each line."""
    with Path(LOG).open(encoding="utf-8", errors="replace") as lines:
        for line in lines:
            if line.startswith("{"):
                receiver.add_request(line)
            elif line.startswith("closed "):
                _, chain, fields = line.split(maxsplit=2)
                receiver.add_closed(chain.rpartition(".")[0], fields)
            elif not NOISE.search(line):
                sys.stderr.write(f"envoy: {line}")
            yield
