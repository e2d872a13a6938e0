"""Name the protocols, recognize a server by its first bytes, and start an exchange with it."""

from __future__ import annotations

import re
from importlib import import_module

from meshkit.base.protocols import mysql, redis, smtp, ssh
from meshkit.base.protocols.exchange_steps import Exchange, Hello, Inbox

UNKNOWN = "unknown"
"""The protocol of a server whose greeting meshkit doesn't know."""

TITLES = {
    "http": "HTTP",
    "http2": "HTTP/2",
    "grpc": "gRPC",
    "postgres": "PostgreSQL",
    "mysql": "MySQL",
    "redis": "Redis",
    "mongodb": "MongoDB",
    "ssh": "SSH",
    "smtp": "SMTP or FTP",
    "dns": "DNS",
    UNKNOWN: "an unknown protocol",
}
SIGNATURES = {
    "http": re.compile(rb"HTTP/"),
    "http2": re.compile(rb"(?s)\x00..\x04\x00\x00\x00\x00\x00"),  # SETTINGS
    "mysql": mysql.GREETING,
    "redis": redis.GREETING,
    "ssh": ssh.GREETING,
    "smtp": smtp.GREETING,
}
RISKS = {
    "mysql": "MySQL logs each connection as a denied login, and blocks an address whose handshakes get interrupted",
    "ssh": "sshd and fail2ban block an address that connects repeatedly without a login",
    "smtp": "mail and FTP servers can block an address that connects repeatedly",
    UNKNOWN: "the server sends an unknown greeting, and may block an address that connects repeatedly",
}
"""The protocols whose servers can count each connection. Repeat connections to them only after this warning."""

GREETING_PORTS = {21: "smtp", 22: "ssh", 25: "smtp", 587: "smtp", 3306: "mysql"}
"""The usual ports of servers that greet. A client waits longer for a greeting there."""

ANSWERABLE = frozenset({"mysql", "redis", "ssh", "smtp"})
"""The protocols whose exchange can continue after a greeting."""


def recognize(data: bytes) -> str:
    """Return the protocol of a server that sent these first bytes, or UNKNOWN."""
    return next((name for name, signature in SIGNATURES.items() if signature.match(data)), UNKNOWN)


def start(protocol: str, hello: Hello, inbox: Inbox) -> Exchange:
    """Return a protocol's exchange. ``inbox`` has what the server has sent so far. HTTP/1 has only a parser."""
    module = import_module(f"meshkit.base.protocols.{protocol}")  # h2 needs time and memory in the user's pod
    exchange: Exchange = module.exchange(hello, inbox)
    return exchange
