"""Open TLS connections for probes, with the settings that all mechanisms with TLS share.

OpenSSL reads and writes memory instead of the socket. So only the loop waits for data, and alerts can be read after
sending has failed. TLS 1.3 servers check the client's certificate after the client has finished its handshake, so
their alert may arrive in any later phase.

A probe reads the certificates that the peer presented, even if their verification failed. The public API of ``ssl``
decodes only verified certificates. Its C module decodes all certificates.
"""

from __future__ import annotations

import re
import ssl
from collections.abc import Generator
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from time import monotonic
from typing import Any, NamedTuple, NoReturn

from meshkit.probes.mechanisms import greeting
from meshkit.probes.mechanisms.probe_connections import RECEIVE, ByteStream, TcpStream, connect
from meshkit.probes.reasons import ProbeFailed, format_one_line
from meshkit.probes.sample import Sample
from meshkit.probes.secret_references import SecretReference
from meshkit.probes.transport import host_names
from meshkit.probes.transport.probe_loop import Wait
from meshkit.probes.transport.probe_resources import ProbeResources
from meshkit.probes.transport.probe_route import Route
from meshkit.probes.transport.tls_contexts import TLS_VERSIONS, ContextOptions

VERIFICATIONS = ("system", "mesh", "none")


@dataclass(frozen=True)
class ClientCertificate:
    """A certificate with its chain, and its key, both in PEM format."""

    cert: SecretReference
    key: SecretReference


@dataclass(frozen=True, kw_only=True)
class TlsOptions:
    """Settings for TLS. ``server_name`` is the SNI (default: the host).

    ``verify`` is ``system`` (chain and name), ``mesh`` (chain to the mesh's roots, and a SPIFFE ID) or ``none``.
    ``roots`` (PEM) replace the default roots. ``identity`` is a mesh certificate: none, ``mesh`` or a name in
    ``ProbeResources.identities``. ``spiffe`` is the expected SPIFFE ID, or its path for any trust domain.
    """

    server_name: str = ""
    verify: str = "system"
    roots: str | SecretReference = ""
    identity: str = ""
    spiffe: str = ""
    client: ClientCertificate | None = None
    tls_versions: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        if self.verify not in VERIFICATIONS:
            raise ValueError(
                f"verify must be {', '.join(VERIFICATIONS[:-1])} or {VERIFICATIONS[-1]}, not {self.verify!r}"
            )
        if self.spiffe and not self.spiffe.startswith(("spiffe://", "/")):
            raise ValueError(f"spiffe must start with spiffe:// or /, not {self.spiffe!r}")
        if self.client and self.identity:
            raise ValueError("client can't be combined with identity")
        versions = set(self.tls_versions)
        if versions and versions != {each for each in TLS_VERSIONS if min(versions) <= each <= max(versions)}:
            raise ValueError(f"tls_versions must be consecutive versions of {', '.join(TLS_VERSIONS)}")

    def require_tls(self, setting: str) -> None:
        """Raise ValueError if a probe without TLS would ignore an option. ``setting`` turns TLS on."""
        if self.client or self.tls_versions:
            raise ValueError(f"client and tls_versions need {setting}")

    def get_context(self, resources: ProbeResources, alpn: tuple[str, ...] = ()) -> ssl.SSLContext:
        """Return the TLS context with the current certificates, or raise ProbeFailed."""
        secrets = resources.secrets
        wanted = ContextOptions(self.verify, self.identity, alpn, self.tls_versions, (self.roots, self.client))
        client = (secrets.get(self.client.cert), secrets.get(self.client.key)) if self.client else None
        return resources.contexts.context(wanted, secrets.get(self.roots), client)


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


def _get_presented_chain(session: ssl.SSLObject) -> list[Certificate]:
    """Return the certificates that the peer sent, starting with the peer's own certificate."""
    return [read_certificate(found) for found in session._sslobj.get_unverified_chain() or ()]  # type: ignore[attr-defined] # noqa: SLF001


def _get_validity(session: ssl.SSLObject) -> tuple[float, float] | None:
    """Return the validity of the first certificate in the chain to expire, or None without a certificate.

    Ignore certificates that a verified chain doesn't need.
    """
    chain = []
    if session.context.verify_mode != ssl.CERT_NONE and session.version() is not None:
        chain = [read_certificate(found) for found in session._sslobj.get_verified_chain() or ()]  # type: ignore[attr-defined] # noqa: SLF001
    first = min(chain or _get_presented_chain(session), key=lambda found: found.not_after, default=None)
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


SEND = 65536
"""Bytes to encrypt at once, so that a large body doesn't block the loop."""

VERIFY_REASONS = {
    9: "tls_not_yet_valid",
    10: "tls_expired",
    62: "tls_wrong_name",
    63: "tls_wrong_name",
    64: "tls_wrong_name",
}
"""Reasons for OpenSSL's verification errors (X509_V_ERR_* in openssl/x509_vfy.h).

The reason for all other errors is ``tls_untrusted``.
"""

OTHER_VERSION = re.compile("unsupported protocol|legacy sigalg")
ALERT = re.compile(r"(?:SSLV3|TLSV1|TLSV13)_(?:ALERT_)?(.+)")
"""Pattern for OpenSSL's names of alerts from the other side, such as TLSV13_ALERT_CERTIFICATE_REQUIRED."""


class Peer(NamedTuple):
    """The other end of a connection, and the route to it."""

    host: str
    port: int
    route: Route | None = None


class HandshakeOptions(NamedTuple):
    """Settings for one handshake. ``name`` is the default for ``trust.server_name``."""

    trust: TlsOptions
    name: str
    alpn: tuple[str, ...] = ()


class TlsStream:
    """A TLS session on a TCP connection."""

    __slots__ = ("_incoming", "_outgoing", "_tcp", "session")

    def __init__(self, tcp: TcpStream, context: ssl.SSLContext, name: str) -> None:
        self._tcp = tcp
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        try:
            sent = host_names.to_ascii(name).removesuffix(".")  # RFC 6066, 3
            self.session = context.wrap_bio(self._incoming, self._outgoing, server_hostname=sent)
        except (ValueError, TypeError) as error:
            raise ProbeFailed("tls_wrong_name", format_one_line(f"{name!r} is not a valid server name")) from error

    def handshake(self, record: Sample) -> Generator[Wait, Any, None]:
        """Perform the handshake, or raise ProbeFailed with the reason."""
        while True:
            try:
                self._continue_handshake(record)
            except ssl.SSLWantReadError:
                yield from self._flush()
            except ssl.SSLError as error:
                with suppress(OSError):  # send the alert if possible
                    yield from self._flush()
                raise _create_failure(error) from error
            else:
                yield from self._flush()
                return
            data = yield from self._tcp.receive()
            if not data:
                raise ProbeFailed("closed", "the target closed the connection during the TLS handshake")
            self._incoming.write(data)

    def send(self, data: bytes) -> Generator[Wait, Any, None]:
        """Send all data."""
        left = memoryview(data)
        try:
            while left:
                left = left[self.session.write(left[:SEND]) :]
                yield from self._flush()
        except ssl.SSLError as error:
            raise _create_failure(error) from error
        except ConnectionError:
            self._read_alert()
            raise

    def receive(self, until: float = 0.0) -> Generator[Wait, Any, bytes | None]:
        """Return data, no bytes at the end of the stream, or None if ``until`` (monotonic time) comes first.

        The stream can end with or without close_notify.
        """
        while True:
            try:
                return self.session.read(RECEIVE)
            except ssl.SSLWantReadError:
                yield from self._flush()
            except ssl.SSLZeroReturnError:
                return b""
            except ssl.SSLError as error:
                raise _create_failure(error) from error
            data = yield from self._tcp.receive(until)
            if not data:
                return data
            self._incoming.write(data)

    def finish(self) -> Generator[Wait, Any, None]:
        """Send close_notify, and let ``close`` end the connection in order."""
        yield from self._send_close_notify()
        yield from self._tcp.finish()

    def end_sending(self) -> Generator[Wait, Any, None]:
        """Send close_notify and the end of the stream."""
        yield from self._send_close_notify()
        yield from self._tcp.end_sending()

    def close(self) -> None:
        """Reset the TCP connection."""
        self._tcp.close()

    def _send_close_notify(self) -> Generator[Wait, Any, None]:
        with suppress(OSError):
            with suppress(ssl.SSLWantReadError):
                self.session.unwrap()
            yield from self._flush()

    def _continue_handshake(self, record: Sample) -> None:
        begin = monotonic()  # unlike CPU time, this clock includes throttling
        try:
            self.session.do_handshake()
        finally:
            record.handshake_work_s += monotonic() - begin

    def _flush(self) -> Generator[Wait, Any, None]:
        if self._outgoing.pending:
            yield from self._tcp.send(self._outgoing.read())

    def _read_alert(self) -> None:
        """Raise ProbeFailed if an alert arrived before the connection broke."""
        self._incoming.write(self._tcp.pending())
        try:
            self.session.read(RECEIVE)
        except ssl.SSLError as error:
            if ALERT.fullmatch(error.reason or ""):
                raise _create_failure(error) from error


def _create_failure(error: ssl.SSLError) -> ProbeFailed:
    if alert := ALERT.fullmatch(error.reason or ""):
        reason = "tls_alpn" if alert[1] == "NO_APPLICATION_PROTOCOL" else "tls_alert"
        return ProbeFailed(reason, f"the target sent the alert {alert[1].lower()}")
    if isinstance(error, ssl.SSLCertVerificationError):
        return ProbeFailed(
            VERIFY_REASONS.get(error.verify_code, "tls_untrusted"), format_one_line(error.verify_message)
        )
    if OTHER_VERSION.search(str(error)):
        return ProbeFailed("tls_garbage", "the target chose an older version of TLS than tls_versions allows")
    return ProbeFailed("tls_garbage", format_one_line((error.reason or str(error)).replace("_", " ").lower()))


def open_tcp(resources: ProbeResources, record: Sample, peer: Peer, mismatch: str) -> Generator[Wait, Any, TcpStream]:
    """Connect to a server whose clients speak first. If the server greets, fail with the reason ``mismatch``."""
    server = resources.servers[peer.host, peer.port]
    if server.protocol:
        resources.servers.admit(server, record)
    stream = TcpStream((yield from connect(resources, record, *peer)))
    yield from greeting.require_silence(resources, record, server, stream, mismatch)
    return stream


def open_stream(
    resources: ProbeResources,
    record: Sample,
    peer: Peer,
    offer: HandshakeOptions | None,
    mismatch: str = "http_garbage",
) -> Generator[Wait, Any, ByteStream]:
    """Connect to a host, and perform a TLS handshake unless ``offer`` is None. The caller closes the stream."""
    if offer is None:
        return (yield from open_tcp(resources, record, peer, mismatch))
    context = offer.trust.get_context(resources, offer.alpn)  # before connecting, so that the peer needn't wait
    if offer.trust.verify == "mesh":  # Envoy never greets
        connection = TcpStream((yield from connect(resources, record, *peer)))
    else:
        connection = yield from open_tcp(resources, record, peer, "tls_garbage")
    try:
        return (yield from start_tls(record, connection, context, offer))
    except BaseException:
        connection.close()
        raise


def start_tls(
    record: Sample, stream: TcpStream, context: ssl.SSLContext, offer: HandshakeOptions
) -> Generator[Wait, Any, TlsStream]:
    """Perform the handshake in phase ``tls``, and store the certificate's validity even if it fails."""
    secure = TlsStream(stream, context, offer.trust.server_name or offer.name)
    record.enter("tls")
    try:
        yield from secure.handshake(record)
    except ProbeFailed:
        with suppress(ProbeFailed):  # an invalid certificate must not hide the reason
            record.add_certificate(_get_validity(secure.session))
        raise
    record.leave()
    record.add_certificate(_get_validity(secure.session))
    _check_identity(offer.trust, secure.session)
    return secure


def _check_identity(trust: TlsOptions, session: ssl.SSLObject) -> None:
    """Raise ProbeFailed if the peer's SPIFFE ID is missing or differs from the expected one."""
    if trust.verify != "mesh" and not trust.spiffe:
        return
    chain = _get_presented_chain(session)
    found = chain[0].spiffe if chain else ""
    if not found:
        _wrong_identity("the certificate has no SPIFFE ID")
    path = f"/{found.removeprefix('spiffe://').partition('/')[2]}"
    if trust.spiffe and trust.spiffe not in (found, path):
        _wrong_identity(f"expected SPIFFE ID {trust.spiffe}, received {found}")


def _wrong_identity(detail: str) -> NoReturn:
    raise ProbeFailed("tls_wrong_identity", format_one_line(detail))
