"""Define the tasks of the program in the pod, and their results. Times are in seconds.

meshkit and the program both import this module, and exchange its dataclasses as JSON. Only public headers may go to
a server that isn't verified, because any other header can carry a credential.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Literal

from meshkit.base.protocols import dns
from meshkit.base.protocols.exchange_steps import TlsMode
from meshkit.base.protocols.header_fields import Fields
from meshkit.base.protocols.protocol_catalog import TITLES, UNKNOWN

CLIENT = "meshkit-trace"
CONNECT_S = 3.5
"""Linux reports an unused address in the local network after 3 seconds."""

Stage = Literal["connect", "tunnel", "tls", "response", "body", "idle"]
TIMEOUT = "timeout"
REFUSED = "refused"
RESET = "reset"
CLOSED = "closed"
NO_ROUTE = "network unreachable"
NO_HOST = "host unreachable"
PROHIBITED = "prohibited"
NO_PORT = "no free local port"
NOT_HTTP = "not HTTP"
INVALID_HTTP = "invalid HTTP response"
FOREIGN = "other protocol"
NXDOMAIN = dns.NXDOMAIN
NO_DATA = dns.NO_DATA
WANTS_TLS = "expects TLS"
WANTS_CERTIFICATE = "expects a client certificate"
UPSTREAM_FAILED = "upstream failed"
MESH_DENIED = "denied by mesh"
LOOP = "redirects to itself"
NOT_GRPC = "not gRPC"
VERIFY_FAILED = "CERTIFICATE_VERIFY_FAILED"
NO_TLS = "the connection has no TLS"
NO_NAME = "the connection has no server name"
REFUSAL = "refused by the server"
DOUBTFUL_REFUSAL = "refused, perhaps only without the application's login"


@dataclass(frozen=True)
class Request:
    """One connection. With the scheme ``tcp``, it only replies to a greeting."""

    address: str
    port: int
    scheme: str = "tcp"
    host: str = ""
    authority: str = ""
    path: str = "/"
    timeout_s: float = 5.0
    is_proxied: bool = False
    """Whether ``address`` and ``port`` are those of an HTTP proxy."""
    proxy_login: str = field(default="", repr=False)
    verify: bool = False
    verify_name: bool = False
    """Whether ``verify`` includes the name. Otherwise, the diagnosis compares the names, so that it can show them."""
    ca: str = ""
    padding: int = 0
    segment_size: int = 0
    proxy_protocol: bool = False
    max_bytes: int = 4 << 20
    idle_s: float = 0.0
    """The pause before a second request with HTTP/1.1, or before the first message of another protocol."""
    connect_timeout_s: float = CONNECT_S
    listen_s: float = 0.0
    """How long to wait for a greeting before sending anything."""
    hold_s: float = 0.0
    """The pause before the client's first message."""
    is_bare: bool = False
    """Whether to leave out the Host header, which Redis reports as an attack."""
    forwarded_scheme: str = ""
    user: str = ""
    database: str = ""
    tls_mode: TlsMode = "prefer"
    headers: Fields = field(default=(), repr=False)
    is_meant_for_tls: bool = False
    """Whether private headers need a verified server even if the trace switches to a scheme without TLS."""


@dataclass
class Attempt:
    """The result of a request. It never contains the body of an HTTP response, which can be secret."""

    address: str
    stage: Stage = "connect"
    error: str = ""
    status: int = 0
    marker: str = ""
    """The meaning of a well-known response, such as WANTS_TLS."""
    received: int = 0
    connect_s: float | None = None
    tls_s: float | None = None
    response_s: float | None = None
    local_port: int = 0
    syn_retransmits: int = 0
    unacknowledged: int = 0
    certificate: str = ""
    time: float = 0.0
    protocol: str = ""
    """The protocol in which the server responded, if it sent anything."""
    is_answer: bool = False
    """Whether the server answered a request, so that more than the connection was tested."""
    reply: str = ""
    """The server's version or its own error, in protocols other than HTTP. With INVALID_HTTP, the response's defect."""
    needs_login: bool = False
    asks_certificate: bool = False
    is_relayed: bool = False
    """Whether a header shows that a proxy got the response from its upstream."""
    head_bytes: int = 0
    location: str = field(default="", repr=False)
    sets_cookie: bool = False
    is_from_nginx: bool = False
    chain_length: int = 0
    """The number of certificates that the server sent, or 0 if that is unknown."""
    idle_limit_s: float = 0.0
    """The time after which the server closes idle connections, if it advertised or did that."""
    stalled_s: float = 0.0
    """How long the trace's own program waited for a CPU."""
    replica_set: str = ""
    members: Sequence[str] = ()
    withheld: str = ""
    """Why the request lacked the user's private headers, if it did."""

    @property
    def ok(self) -> bool:
        """Whether the destination responded without a server error. Rejecting GET or a missing login is no error."""
        is_error = self.status >= HTTPStatus.INTERNAL_SERVER_ERROR and self.status != HTTPStatus.NOT_IMPLEMENTED
        return not (self.error or self.marker or is_error)

    @property
    def lacks_certificate(self) -> bool:
        """Whether the server asked for a client certificate, and then ended the connection. Not all send an alert."""
        is_ended = self.error in (CLOSED, RESET) or "ALERT" in self.error
        return "CERTIFICATE_REQUIRED" in self.error or (self.asks_certificate and is_ended and not self.received)

    @property
    def is_success(self) -> bool:
        """Whether the answer is one that proxies don't make up: a status below 300, or a passed health check."""
        return 0 < self.status < HTTPStatus.MULTIPLE_CHOICES or self.reply == "SERVING"

    @property
    def wait_s(self) -> float:
        """Return how much longer than their round trips the TLS handshake and the response took."""
        round_trip_s = self.connect_s or 0
        tls_wait_s = (self.tls_s or 0) - 2 * round_trip_s
        response_wait_s = (self.response_s or 0) - round_trip_s
        return max(max(tls_wait_s, 0) + max(response_wait_s, 0) - self.stalled_s, 0)

    def __str__(self) -> str:
        title = TITLES.get(self.protocol, "")
        if self.error == INVALID_HTTP:
            return f"{self.error}: {self.reply}"
        if self.error:
            is_recognized = self.error in (NOT_HTTP, FOREIGN) and self.protocol not in ("", UNKNOWN)
            return f"{self.stage}: {self.error}" + (f" (the server speaks {title})" if is_recognized else "")
        if self.status:
            text = f"HTTP status {self.status}"
        elif self.needs_login:
            text = f"{title} {self.reply}".strip() + " asks for a login"
        elif self.is_answer:
            text = f"{title} responds" + (f" with {self.reply}" if self.reply else "")
        else:
            text = f"connected, and got {self.reply}" if self.reply else "connected"
        return f"{text} ({self.marker})" if self.marker else text


@dataclass(frozen=True)
class Question:
    """A name to resolve. ``server`` replaces the pod's DNS servers. Each try takes up to a second."""

    name: str
    server: str = ""
    use_hosts: bool = True
    port: int = 53
    tries: int = 4
    wants_srv: bool = False
    """Whether to ask for SRV records, which the result lists as HOST:PORT."""


@dataclass
class Lookup:
    """The result of a question. ``names`` are the names that were tried, and ``silent`` has a server for each retry."""

    addresses: Sequence[str] = ()
    error: str = ""
    names: list[str] = field(default_factory=list)
    servers: Sequence[str] = ()
    silent: list[str] = field(default_factory=list)
    from_hosts: bool = False
    needs_tcp: bool = False
    took_s: float = 0.0
    search_s: float = 0.0
    has_lost_query: bool = False
    """Whether only a retry got a response. A server that is merely late responds to the first query too."""

    def __str__(self) -> str:
        return self.error or "resolved"


@dataclass(frozen=True)
class Traceroute:
    """A search for the routers on the path to a port."""

    address: str
    port: int


@dataclass
class Routers:
    """The address of each router, or ``*`` if it didn't respond."""

    addresses: Sequence[str] = ()


@dataclass(frozen=True)
class Burst:
    """Connections that stay open at the same time."""

    address: str
    port: int
    count: int
    timeout_s: float


@dataclass
class Plateau:
    """How many connections of a burst were open when all further tries failed."""

    opened: int
    error: str = ""


Task = Request | Question | Traceroute | Burst


PUBLIC = re.compile(
    r"host|user-agent|accept(-charset|-encoding|-language)?|content-type|cache-control|origin|range|te"
    r"|connection|upgrade|sec-websocket-(key|version|extensions)"
)
"""Standard headers without secrets. Sec-WebSocket-Protocol is missing, because browsers send tokens in it."""


def keep_public(headers: Fields) -> tuple[tuple[str, str], ...]:
    """Return the public headers, and the empty ones, which only remove a default."""
    return tuple((name, value) for name, value in headers if not value or PUBLIC.fullmatch(name.lower()))
