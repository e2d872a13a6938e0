"""Read the certificates that a peer presented, even if their verification failed.

The public API of ``ssl`` decodes only verified certificates. Its C module decodes all certificates.
"""

from __future__ import annotations

import ssl
from functools import lru_cache
from typing import Any, NamedTuple

from meshkit.probes.reasons import ProbeFailed, format_one_line

KEPT_CERTIFICATES = 512
"""Decoding takes longer than the rest of a probe's Python code. OpenSSL compares certificates by their content."""


class Certificate(NamedTuple):
    """A certificate with its URIs. Times are Unix seconds."""

    uris: tuple[str, ...]
    not_before: float
    not_after: float

    @property
    def spiffe(self) -> str:
        """The SPIFFE ID if it is the certificate's only URI (X.509-SVID, section 2), or else an empty string."""
        return self.uris[0] if len(self.uris) == 1 and self.uris[0].startswith("spiffe://") else ""


def get_presented_chain(session: ssl.SSLObject) -> list[Certificate]:
    """Return the certificates that the peer sent, starting with the peer's own certificate."""
    return [read_certificate(found) for found in session._sslobj.get_unverified_chain() or ()]  # type: ignore[attr-defined] # noqa: SLF001


def get_validity(session: ssl.SSLObject) -> tuple[float, float] | None:
    """Return the validity of the first certificate in the chain to expire, or None without a certificate.

    Ignore certificates that a verified chain doesn't need.
    """
    chain = []
    if session.context.verify_mode != ssl.CERT_NONE and session.version() is not None:
        chain = [read_certificate(found) for found in session._sslobj.get_verified_chain() or ()]  # type: ignore[attr-defined] # noqa: SLF001
    first = min(chain or get_presented_chain(session), key=lambda found: found.not_after, default=None)
    return (first.not_before, first.not_after) if first else None


@lru_cache(maxsize=KEPT_CERTIFICATES)
def read_certificate(certificate: Any) -> Certificate:
    """Decode an ``_ssl.Certificate``. Raise ProbeFailed if a field is invalid."""
    try:
        info = certificate.get_info()
        return Certificate(
            tuple(value for kind, value in info.get("subjectAltName", ()) if kind == "URI"),
            ssl.cert_time_to_seconds(info["notBefore"]),
            ssl.cert_time_to_seconds(info["notAfter"]),
        )
    except (ValueError, OverflowError, ssl.SSLError) as error:
        raise ProbeFailed("tls_garbage", format_one_line(f"can't read the certificate: {error}")) from error
