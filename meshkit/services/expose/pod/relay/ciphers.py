"""Encrypt a lane with TLS 1.3 and Consul's certificates. The relay has no cryptography of its own.

Both sides verify the other's certificate, and take its SPIFFE ID. Sessions are never resumed, because that would skip
the verification. OpenSSL works on buffers in memory, so that one system call moves many records.
"""

from __future__ import annotations

import ssl
from contextlib import suppress
from typing import Any, cast

from meshkit.services.expose.pod.relay.byte_queues import ByteQueue
from meshkit.services.expose.pod.relay.frames import ALPN, ProtocolError, get_instance_alpn

RECORD_BYTES = 16 << 10
MAX_RECORD_BYTES = RECORD_BYTES + 261
"""The size of a record's content, and its size on the wire (RFC 8446, section 5.2)."""

SLICE_BYTES = 2 * RECORD_BYTES
"""OpenSSL's buffers never shrink, so the relay fills them with only this much at a time."""


class Cipher:
    """No encryption, for a lane from the relay to itself. ``output`` has the bytes for the socket."""

    def __init__(self, peer: str = "") -> None:
        self.peer = peer
        """The other side's SPIFFE ID, once it is verified."""
        self.alpn = ALPN
        self.has_ended = False
        self.output = ByteQueue()

    def encrypt(self, data: bytes) -> None:
        """Add bytes to the output."""
        self.output.append(data)

    def decrypt(self, data: memoryview) -> bytes:
        """Return the plain bytes that the socket's bytes complete."""
        return bytes(data)


class Tls(Cipher):
    """One TLS connection. Only a client has a server name."""

    def __init__(self, context: ssl.SSLContext, server_name: str | None = None) -> None:
        super().__init__()
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, not server_name, server_name)
        if server_name:
            with suppress(ssl.SSLWantReadError):
                self._shake_hands()

    def encrypt(self, data: bytes) -> None:
        """Add bytes to the output."""
        view = data if len(data) <= SLICE_BYTES else memoryview(data)
        for start in range(0, len(data), SLICE_BYTES):
            self._tls.write(view[start : start + SLICE_BYTES])
            self.output.append(self._outgoing.read())

    def decrypt(self, data: memoryview) -> bytes:
        """Return the plain bytes that the socket's bytes complete. Raise SSLError or ProtocolError."""
        parts = []
        incoming = self._incoming
        for start in range(0, len(data), SLICE_BYTES):
            incoming.write(data[start : start + SLICE_BYTES])
            # Trying to read an incomplete record costs an exception, so do that only at the end.
            unread = MAX_RECORD_BYTES if start + SLICE_BYTES < len(data) else 0
            try:
                if not self.peer:
                    self._shake_hands()
                while incoming.pending > unread and not self.has_ended:
                    parts.append(self._tls.read(RECORD_BYTES))
                    self.has_ended = not parts[-1]
            except ssl.SSLWantReadError:
                pass
            except ssl.SSLZeroReturnError:
                self.has_ended = True
        return b"".join(parts)

    def end(self) -> None:
        """Add TLS's close_notify to the output. Reading continues."""
        with suppress(ssl.SSLWantReadError):
            self._tls.unwrap()
        self.output.append(self._outgoing.read())

    def _shake_hands(self) -> None:
        try:
            self._tls.do_handshake()
        finally:
            self.output.append(self._outgoing.read())
        certificate = cast("dict[str, Any]", self._tls.getpeercert())
        names = [value for kind, value in certificate.get("subjectAltName", ()) if kind == "URI"]
        if len(names) != 1 or not names[0].isascii() or " " in names[0]:
            raise ProtocolError("the certificate has no SPIFFE ID")
        self.peer = names[0]
        self.alpn = self._tls.selected_alpn_protocol() or ""


class Credentials:
    """The proxy's certificate and the roots. Until ``load``, no handshake succeeds."""

    def __init__(self) -> None:
        self._client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)

    def load(self, certificate_file: str, roots: str, instance: bytes) -> None:
        """Use these for new connections."""
        self._client = _create_context(ssl.PROTOCOL_TLS_CLIENT, certificate_file, roots)
        self._server = _create_context(ssl.PROTOCOL_TLS_SERVER, certificate_file, roots)
        self._server.set_alpn_protocols([get_instance_alpn(instance), ALPN])
        self._server.num_tickets = 0

    def dial(self, server_name: str, offers: list[str]) -> Tls:
        """Return a client's connection, which offers these ALPN names."""
        self._client.set_alpn_protocols(offers)  # each connection copies them
        return Tls(self._client, server_name)

    def accept(self) -> Tls:
        """Return a server's connection."""
        return Tls(self._server)


def _create_context(protocol: ssl._SSLMethod, certificate_file: str, roots: str) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.check_hostname = False  # the lanes compare SPIFFE IDs
    context.verify_mode = ssl.CERT_REQUIRED
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # as in Envoy, a root need not have signed itself
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.load_cert_chain(certificate_file)
    context.load_verify_locations(cadata=roots)
    return context
