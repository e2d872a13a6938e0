"""Define what the relay shares with the agent and with Envoy, which run in the same folder.

The agent writes ``Settings`` to a file. It then connects to the control socket, sends a request, and reads the answer
as JSON. The relay reads a changed file before each answer. A restarted relay reads it at once, and needs no agent.

Envoy reaches the relay at one Unix socket for each imported HTTP port and serving datacenter. The relay reaches Envoy
at three others, and starts each connection with a header of the PROXY protocol.
"""

from __future__ import annotations

import hashlib
import socket
import struct
from typing import NamedTuple, TypedDict

from meshkit.services.expose.pod.record_format import Side

SETTINGS_FILE = "relay.json"
CERTIFICATE_FILE = "relay.pem"
"""The proxy's certificate with its key."""

CONTROL_SOCKET = "relay.sock"

SERVE = "serve"
RETIRE = "retire"
"""Requests for the ``Status``. They also say whether callers should keep their lanes, or move to other pods."""

RESET = "reset"
"""A request for the ``Status`` that first resets a client's connections. Its address and the proxy's port follow."""

STATUS = "status"
COUNTERS = "counters"
ENDINGS = "endings"
"""The request whose answer never ends. It has a line with a list of ``Ending`` several times a second."""

STREAMS_SOCKET = "streams.sock"
"""Envoy's listener for the streams of HTTP ports. Their label is that of ``get_permit``."""

TLS_SOCKET = "tls.sock"
"""Envoy's listener for the connections to the mesh port that are no lanes, such as the agents' polls."""

REFUSALS_SOCKET = "refusals.sock"
"""Envoy's listener that answers the requests for which the relay has found no lane. Their label is the reason."""

UNSENT_BYTES = 128 << 10
RECEIVE_BYTES = 192 << 10
"""The limits for each TCP socket. Without them, each paused reader takes megabytes of the pod's kernel memory.

The buffer is enough for the short round trips within a cluster. Only the gateways' sockets cross the long link.
"""

KEEPALIVE_IDLE_S = 60
KEEPALIVE_INTERVAL_S = 15
KEEPALIVE_PROBES = 4
"""With these values for TCP keepalive, the connections of a lost node end after 2 minutes."""

LABEL_TYPE = 0xE0
CALLER_TYPE = 0xE1
"""The first two of the PROXY protocol's types for applications."""

PROXY_SIGNATURE = b"\r\n\r\n\0\r\nQUIT\n\x21\x11"
"""The start of a header of version 2 for TCP over IPv4."""


def create_proxy_header(source: str, label: str, caller: str = "") -> bytes:
    """Return the header that tells Envoy the previous hop's address, a label, and the caller's name for the log."""
    addresses = socket.inet_aton(source) + socket.inet_aton("127.0.0.1") + struct.pack("!HH", 1, 1)
    fields = ((LABEL_TYPE, label), (CALLER_TYPE, caller))
    body = addresses + b"".join(struct.pack("!BH", kind, len(text)) + text.encode("ascii") for kind, text in fields)
    return PROXY_SIGNATURE + struct.pack("!H", len(body)) + body


def get_identity(spiffe_id: str) -> str:
    """Return the Consul service that a SPIFFE ID names."""
    return spiffe_id.rpartition("/")[2]


def get_permit(spiffe_id: str, key: str) -> str:
    """Return the label of a stream that a caller may use for requests to one port."""
    return f"{spiffe_id} {key}"


def get_import_socket(key: str, datacenter: str) -> str:
    """Return the relay's socket for an HTTP port. It has a hash, because a socket's path has at most 107 bytes."""
    return f"to-{hashlib.sha256(f'{key}.{datacenter}'.encode()).hexdigest()[:24]}.sock"


class PeerSettings(TypedDict):
    """How to dial another namespace's proxies. The proxy's own namespace has no addresses."""

    spiffe_id: str
    server_name: str
    addresses: list[tuple[str, int]]
    timeout_s: float
    attempts: int
    renewals: int
    """Changes when open lanes may lead to a lost node."""
    is_used: bool
    """Whether applications' traffic goes there and the peer responds, so that a lane should wait for it."""


class ImportSettings(TypedDict):
    """A called port. ``peers`` are identities by datacenter. The relay listens at ``listen`` unless it is for HTTP."""

    key: str
    is_http: bool
    listen: int
    peers: dict[str, str]
    weights: dict[str, int]
    lost: list[str]
    outage_s: float
    group: str
    """The headless ServiceExport of a member, which proxies of 0.4.0 need."""


class ExportSettings(TypedDict):
    """A served port. ``callers`` are SPIFFE IDs, and ``targets`` are pods, or one host with its name."""

    key: str
    is_http: bool
    callers: list[str]
    targets: list[tuple[str, int]]
    is_host: bool
    is_distant: bool
    """Whether connections may have a long round trip, and so need a large buffer."""
    skips_pods: bool
    has_affinity: bool


class CallingSettings(TypedDict):
    """What the calling side must know. ``peers`` are by identity."""

    spiffe_id: str
    connections: int
    peers: dict[str, PeerSettings]
    imports: list[ImportSettings]


class ServingSettings(TypedDict):
    """What the serving side must know."""

    intentions: list[tuple[str, str]]
    names: dict[str, str]
    """The callers as ``CLUSTER/NAMESPACE``, by identity."""
    exports: list[ExportSettings]


class Settings(CallingSettings, ServingSettings):
    """Everything that a proxy's relay must know. ``siblings`` also has this pod, and the terminating ones."""

    version: str
    roots: str
    certificate_digest: str
    host: str
    mesh_port: int
    siblings: list[tuple[str, int]]
    ready_siblings: list[tuple[str, int]]


class Status(TypedDict):
    """The relay's state. ``version`` is that of the settings that it has applied completely."""

    version: str
    streams: int
    is_full: bool


class Tally(TypedDict):
    """The TCP connections of one port since the relay's start. Bytes are sent towards the application."""

    requests: int
    errors: int
    resets: int
    sent_bytes: int
    received_bytes: int
    open: int


class Counters(TypedDict):
    """What the relay has counted. The names are ``to.NAME.PORT.DATACENTER`` and ``app.NAME.PORT``, as in Envoy."""

    uptime_s: int
    tallies: dict[str, Tally]
    events: dict[str, int]
    """Failed dials and connections, and refusals at limits, under the names that Envoy's counters would have."""


class Ending(NamedTuple):
    """A TCP connection that has ended, or its state so far. ``reason`` is a ``Reason``, or empty."""

    key: str
    side: Side
    datacenter: str
    at: float
    duration_s: float
    connect_s: float
    downstream: str
    upstream: str
    request_bytes: int
    response_bytes: int
    reason: str
    was_open: bool
    is_ended_by_caller: bool
    stream_id: str = ""
    caller: str = ""
    """The calling proxies' ``CLUSTER/NAMESPACE`` or their identity, on the serving side."""
