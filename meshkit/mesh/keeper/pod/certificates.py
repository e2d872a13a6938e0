"""Read the dates of certificates, and verify them with a handshake. ``ssl`` has no public function for either."""

from __future__ import annotations

import ssl
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime

from meshkit.base.pod import pod_http

OVERDUE_SHARE = 1 / 4
"""The remaining share of a certificate's lifetime at which a server has missed two renewals."""

LONG_FORM = 0x80
VALIDITY_FIELD = 4
"""The place of ``validity`` in the ``TBSCertificate`` of version 3 (RFC 5280, section 4.1)."""


@dataclass(frozen=True)
class Validity:
    """The start and the end of a certificate in Unix seconds."""

    start: float
    end: float

    @property
    def lifetime_s(self) -> float:
        """Return the seconds from the start to the end."""
        return self.end - self.start

    def is_overdue(self, now: float) -> bool:
        """Return whether the certificate should have been replaced long ago."""
        return self.end - now < self.lifetime_s * OVERDUE_SHARE


@dataclass(frozen=True)
class KeyPair:
    """A certificate and its key as PEM."""

    certificate: str
    key: str = field(repr=False)
    validity: Validity


def read_validity(pem: str) -> Validity:
    """Return the validity of the first certificate in a text. Raise ValueError if the certificate is damaged."""
    first, footer, _ = pem.strip().partition(ssl.PEM_FOOTER)
    try:
        (certificate,) = _split(ssl.PEM_cert_to_DER_cert(first + footer))
        signed, _, _ = _split(certificate)
        start, end = _split(list(_split(signed))[VALIDITY_FIELD])
    except IndexError as error:
        raise ValueError("the certificate is incomplete") from error
    return Validity(_parse_time(start.decode()), _parse_time(end.decode()))


def _split(der: bytes) -> Iterator[bytes]:
    """Yield the contents of consecutive DER values."""
    while der:
        size = der[1]
        start = 2
        if size >= LONG_FORM:
            start += size - LONG_FORM
            size = int.from_bytes(der[2:start])
        yield der[start : start + size]
        der = der[start + size :]


def _parse_time(text: str) -> float:
    year = "%y" if len(text) == len("YYMMDDHHMMSSZ") else "%Y"
    return datetime.strptime(text, f"{year}%m%d%H%M%S%z").timestamp()


def is_accepted(pair: KeyPair, ca: str, server_name: str) -> bool:
    """Return whether a client with these CAs would now accept a server that uses the certificate and key."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    try:
        with tempfile.NamedTemporaryFile("w") as file:  # the pod's temporary folder is in memory
            file.write(f"{pair.certificate}\n{pair.key}")
            file.flush()
            context.load_cert_chain(file.name, password="")
        _shake_hands(pod_http.trust_ca_text(ca).context, context, server_name)
    except (ssl.SSLError, ValueError):
        return False
    return True


def _shake_hands(client_context: ssl.SSLContext, server_context: ssl.SSLContext, server_name: str) -> None:
    """Run the client's part of a TLS 1.3 handshake in memory, which takes one round trip. Raise SSLError."""
    to_server = ssl.MemoryBIO()
    to_client = ssl.MemoryBIO()
    caller = client_context.wrap_bio(to_client, to_server, server_hostname=server_name)
    server = server_context.wrap_bio(to_server, to_client, server_side=True)
    for side in (caller, server):
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    caller.do_handshake()
