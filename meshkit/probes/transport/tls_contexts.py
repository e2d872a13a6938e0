"""Create TLS contexts with trusted roots and client certificates.

An agent's mesh certificate consists of the files cert.pem, key.pem and roots.pem, which another process replaces when
it renews them. While the certificate and key don't match, the previous TLS context stays in use. Certificates of other
services exist only in memory. OpenSSL reads keys only from files, so it gets them in a memfd or a pipe.
"""

from __future__ import annotations

import os
import ssl
import sys
import warnings
from collections.abc import Hashable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

from meshkit.probes.reasons import NO_CREDENTIALS, ProbeFailed, format_one_line

MESH = "mesh"
CERTIFICATE = "cert.pem"
KEY = "key.pem"
ROOTS = "roots.pem"
TLS_VERSIONS = {
    "1.0": ssl.TLSVersion.TLSv1,
    "1.1": ssl.TLSVersion.TLSv1_1,
    "1.2": ssl.TLSVersion.TLSv1_2,
    "1.3": ssl.TLSVersion.TLSv1_3,
}


@dataclass(frozen=True)
class MeshCertificate:
    """A mesh certificate with its chain, its key and the mesh's roots, all in PEM format."""

    certificate: str
    key: str = field(repr=False)
    roots: str


class ContextOptions(NamedTuple):
    """What identifies a TLS context; see ``TlsOptions``. ``sources`` name its roots and client certificate."""

    verify: str
    identity: str = ""
    alpn: tuple[str, ...] = ()
    versions: tuple[str, ...] = ()
    sources: Hashable = None


class TlsContexts:
    """Cache of a process's TLS contexts."""

    def __init__(self, folder: Path | None, identities: Mapping[str, MeshCertificate]) -> None:
        self._folder = folder
        self._identities = identities
        self._kept: dict[ContextOptions, tuple[Any, ssl.SSLContext]] = {}

    def context(self, wanted: ContextOptions, roots: str = "", client: tuple[str, str] | None = None) -> ssl.SSLContext:
        """Return a TLS context. ``roots`` and ``client``, a certificate with its key, are the current PEM texts.

        Raise ProbeFailed if a certificate is missing or invalid.
        """
        has_mesh_roots = wanted.verify == MESH and not roots
        source = wanted.identity or (MESH if has_mesh_roots else "")
        stamp = self._stamp(source), roots, client
        kept = self._kept.get(wanted)
        if kept is not None and kept[0] == stamp:
            return kept[1]
        context = _create_context(wanted)
        _load_roots(context, wanted.verify, roots)
        if client:
            _load_client(context, *client)
        try:
            certificate = self._read_certificate(source) if source else None
            if certificate and wanted.identity:
                _load_pair(context, certificate.certificate, certificate.key)
            if certificate and has_mesh_roots:
                context.load_verify_locations(cadata=certificate.roots)
        except (OSError, ValueError) as error:
            if kept is not None:
                return kept[1]
            raise ProbeFailed(
                "no_identity", format_one_line(f"{source}: {getattr(error, 'reason', None) or error}")
            ) from error
        self._kept[wanted] = stamp, context
        return context

    def _stamp(self, source: str) -> Any:
        """Return a value that changes when the identity changes."""
        if not source:
            return None
        if source != MESH:
            try:
                return self._identities[source]
            except KeyError as error:
                raise ProbeFailed("no_identity", format_one_line(f"no mesh certificate for {source}")) from error
        if self._folder is None:
            raise ProbeFailed("no_identity", "the prober has no mesh certificate")
        try:
            found = [os.stat(self._folder / name) for name in (CERTIFICATE, KEY, ROOTS)]  # noqa: PTH116, on the hot path
        except OSError as error:
            raise ProbeFailed(
                "no_identity", format_one_line(f"{Path(error.filename).name}: {error.strerror}")
            ) from error
        return [(file.st_mtime_ns, file.st_ino, file.st_size) for file in found]

    def _read_certificate(self, source: str) -> MeshCertificate:
        if source != MESH or self._folder is None:
            return self._identities[source]
        files = ((self._folder / name).read_text(encoding="ascii") for name in (CERTIFICATE, KEY, ROOTS))
        return MeshCertificate(*files)


def _create_context(wanted: ContextOptions) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = wanted.verify == "system"
    context.verify_mode = ssl.CERT_NONE if wanted.verify == "none" else ssl.CERT_REQUIRED
    # As in curl, any certificate in the roots is trusted, and the ciphers are OpenSSL's instead of Python's.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    context.set_ciphers("DEFAULT")
    if wanted.alpn:
        context.set_alpn_protocols(list(wanted.alpn))
    if wanted.versions:
        with warnings.catch_warnings(action="ignore"):  # users test that servers refuse deprecated versions
            context.minimum_version = TLS_VERSIONS[min(wanted.versions)]
            context.maximum_version = TLS_VERSIONS[max(wanted.versions)]
        if context.minimum_version < ssl.TLSVersion.TLSv1_2:
            context.set_ciphers("DEFAULT:@SECLEVEL=0")  # higher levels forbid the signatures of these versions
    return context


def _load_roots(context: ssl.SSLContext, verify: str, roots: str) -> None:
    """Load trusted roots that don't belong to an identity into a TLS context."""
    if roots:
        try:
            context.load_verify_locations(cadata=roots.encode("ascii", "ignore").decode())  # bundles have comments
        except (OSError, ValueError) as error:
            raise ProbeFailed("tls_untrusted", "the trusted roots are not PEM certificates") from error
    elif verify == "system":
        context.load_default_certs()


def _load_client(context: ssl.SSLContext, certificate: str, key: str) -> None:
    try:
        _load_pair(context, certificate, key)
    except (OSError, ValueError):
        text = "the client certificate and its key don't belong together, or are not unencrypted PEM"
        raise ProbeFailed(NO_CREDENTIALS, text) from None


def _load_pair(context: ssl.SSLContext, certificate: str, key: str) -> None:
    with _hold_in_memory(certificate) as certificate_path, _hold_in_memory(key) as key_path:
        context.load_cert_chain(certificate_path, key_path, password=_reject_password)


@contextmanager
def _hold_in_memory(text: str) -> Iterator[str]:
    """Yield a path from which OpenSSL can read a text once."""
    if sys.platform == "linux" and hasattr(os, "memfd_create"):  # conda-forge's Python lacks it
        reader = os.memfd_create("identity", os.MFD_CLOEXEC)
        writer = os.dup(reader)
    else:
        reader, writer = os.pipe()
        os.set_blocking(writer, False)  # a pipe holds at least 16 KiB, and a larger text raises OSError
    try:
        with os.fdopen(writer, "wb") as file:
            file.write(f"{text}\n".encode())
        yield f"/proc/self/fd/{reader}" if sys.platform == "linux" else f"/dev/fd/{reader}"
    finally:
        os.close(reader)


def _reject_password() -> str:
    """Return an empty password, so that OpenSSL rejects encrypted keys instead of asking on the terminal."""
    return ""
