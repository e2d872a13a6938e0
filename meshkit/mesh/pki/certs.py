"""Describe what a certificate should contain, read what it contains, and find reasons to replace it.

A profile in ``certs/*.toml`` sets a certificate's names, curve and lifetime. Settings that affect security are in
``authority``. Certificates come from Secrets and files that anything may have changed, so each function expects
damaged input.
"""

from __future__ import annotations

import re
import tomllib
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta
from functools import cache, lru_cache
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization

from meshkit.base.errors import MeshkitError, UsageError

DNS_NAME = re.compile(r"(\*\.)?[A-Za-z0-9]([-A-Za-z0-9.]*[A-Za-z0-9])?")


@dataclass(frozen=True)
class Sans:
    """Subject alternative names."""

    dns: tuple[str, ...] = ()
    ip: tuple[str, ...] = ()


@dataclass(frozen=True)
class CertProfile:
    """A certificate profile. ``common_name`` and ``dns`` may contain placeholders such as {datacenter}."""

    common_name: str
    curve: str
    validity: timedelta
    skew: timedelta
    dns: tuple[str, ...] = ()
    ip: tuple[str, ...] = ()
    future: int = 0
    """The number of certificates to issue in advance."""

    def sans(self, *, datacenter: str, namespace: str) -> Sans:
        """Return the subject alternative names for a datacenter's certificate."""
        filled = tuple(name.format(datacenter=datacenter, namespace=namespace) for name in self.dns)
        return Sans(filled, self.ip)


@cache
def load_profile(name: str) -> CertProfile:
    """Read the profile ``<name>.toml`` from the installed package or the source tree."""
    package = Path(__file__).parents[2]
    installed = package / "_certs"
    path = (installed if installed.exists() else package.parent / "certs") / f"{name}.toml"
    try:
        content = tomllib.loads(path.read_text(encoding="utf-8"))
        return CertProfile(
            common_name=content["common_name"],
            curve=content["curve"],
            validity=timedelta(days=content["validity_days"]),
            skew=timedelta(minutes=content["skew_minutes"]),
            dns=tuple(content.get("dns", ())),
            ip=tuple(content.get("ip", ())),
            future=content.get("future", 0),
        )
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise UsageError(f"certificate profile {path}: {error}", hint="see certs/README.md") from error


RENEW_BELOW = 1 / 3
"""The remaining share of a certificate's lifetime at which the certificate is renewed."""

UNREADABLE = (
    ValueError,
    TypeError,
    UnsupportedAlgorithm,
    x509.InvalidVersion,
    x509.DuplicateExtension,
    x509.UnsupportedGeneralNameType,
)
"""Exceptions that cryptography raises for damaged certificates and keys."""


@dataclass(frozen=True)
class CertificateInfo:
    """Fields of a certificate. Times are in UTC. The serial number and the SHA-256 fingerprint are in hexadecimal."""

    subject: str
    sans: Sans
    spiffe: tuple[str, ...]
    not_before: datetime
    not_after: datetime
    fingerprint: str
    serial: str = ""

    def share_left(self, now: datetime) -> float:
        """Return the remaining share of the lifetime, from 1 to 0. It is negative after the certificate expired."""
        lifetime = self.not_after - self.not_before
        return (self.not_after - now) / lifetime if lifetime else 0.0


@lru_cache
def inspect(pem: str) -> CertificateInfo:
    """Read the first certificate from a PEM text. Raise MeshkitError if the certificate is damaged."""
    try:
        return _read(x509.load_pem_x509_certificate(pem.encode()))
    except UNREADABLE as error:
        raise MeshkitError("can't read the certificate, because it is damaged") from error


def inspect_all(pem: str) -> tuple[CertificateInfo, ...]:
    """Read all certificates from a PEM text, which may be empty. Raise MeshkitError if a certificate is damaged."""
    try:
        return tuple(map(_read, x509.load_pem_x509_certificates(pem.encode()))) if pem else ()
    except UNREADABLE as error:
        raise MeshkitError("can't read the certificates, because one is damaged") from error


def find_faults(
    pem: str, wanted: Sans, ca_pem: str, now: datetime, *, renew_below: float = RENEW_BELOW
) -> Iterator[str]:
    """Yield each reason to replace a server certificate.

    One reason is that the share of its lifetime that is left is less than ``renew_below``.
    """
    try:
        info = inspect(pem)
    except MeshkitError:
        yield "damaged"
        return
    if not is_issued_by(pem, ca_pem):
        yield "not signed by the federation's CA"
    if set(info.sans.dns) != set(wanted.dns) or set(info.sans.ip) != set(wanted.ip):
        yield "DNS names or IP addresses have changed"
    if now < info.not_before:
        yield f"not valid before {info.not_before:%Y-%m-%d}"
    elif info.share_left(now) <= 0:
        yield f"expired on {info.not_after:%Y-%m-%d}"
    elif info.share_left(now) < renew_below:
        yield f"expires on {info.not_after:%Y-%m-%d}"


@lru_cache
def is_issued_by(pem: str, ca_pem: str) -> bool:
    """Return whether the first certificate in a PEM text is signed by one of the CAs in ``ca_pem``."""
    try:
        certificate = x509.load_pem_x509_certificate(pem.encode())
        return any(_is_issuer(ca, certificate) for ca in x509.load_pem_x509_certificates(ca_pem.encode()))
    except UNREADABLE:
        return False


def is_self_signed(pem: str) -> bool:
    """Return whether the first certificate in a PEM text is a root CA, and not an intermediate."""
    try:
        certificate = x509.load_pem_x509_certificate(pem.encode())
        return _is_issuer(certificate, certificate)
    except UNREADABLE:
        return False


def _is_issuer(ca: x509.Certificate, certificate: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(ca)
    except (InvalidSignature, *UNREADABLE):
        return False
    return True


def is_pair(certificate_pem: str, key_pem: str) -> bool:
    """Return whether a private key belongs to a certificate. Return False if either can't be read."""
    try:
        key = serialization.load_pem_private_key(key_pem.encode(), None)
        return key.public_key() == x509.load_pem_x509_certificate(certificate_pem.encode()).public_key()
    except UNREADABLE:
        return False


def _read(certificate: x509.Certificate) -> CertificateInfo:
    try:
        names = tuple(certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value)
    except x509.ExtensionNotFound:
        names = ()
    return CertificateInfo(
        subject=certificate.subject.rfc4514_string(),
        sans=Sans(
            tuple(name.value for name in names if isinstance(name, x509.DNSName)),
            tuple(str(name.value) for name in names if isinstance(name, x509.IPAddress)),
        ),
        spiffe=tuple(name.value for name in names if isinstance(name, x509.UniformResourceIdentifier)),
        not_before=certificate.not_valid_before_utc,
        not_after=certificate.not_valid_after_utc,
        fingerprint=certificate.fingerprint(hashes.SHA256()).hex(),
        serial=f"{certificate.serial_number:x}",
    )
