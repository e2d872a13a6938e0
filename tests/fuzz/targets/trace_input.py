"""Destinations and headers of traces, and the socket tables of destination pods."""

from contextlib import suppress

from meshkit.base.errors import UsageError
from meshkit.base.redaction import forget_all
from meshkit.diagnosis.trace.common.container_readings import parse_sockets
from meshkit.diagnosis.trace.common.user_headers import parse_headers
from meshkit.diagnosis.trace.trace_arguments import parse_arguments

SEEDS = [
    b"https://shop.example:8443/a?b=c",
    b"[fd00::1]:80",
    b"Accept: text/plain",
    b"eks/shop/backend:http",
    b"TcpExt: ListenOverflows\nTcpExt: 3\n sl local_address\n 0: 0100007F:1F90 00000000:0000 0A 0\n",
]
WORDS = [b"://", b"@", b"%", b"xn--", b"0000000000000000FFFF0000", "ü".encode()]


def read(data: bytes) -> None:
    """Check that a destination is printable or gets a usage error, and that ports are in range."""
    text = data.decode(errors="replace")
    destination = parse_arguments(text, text).destination.plain
    assert isinstance(destination, UsageError) or str(destination).isprintable()
    with suppress(UsageError):
        assert all(f"{name}{value}".expandtabs().isprintable() for name, value in parse_headers([text]))
    forget_all()
    found = parse_sockets(text)
    assert not found or all(port < 1 << 16 for _, port in found.listeners)
