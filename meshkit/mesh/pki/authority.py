"""Create the federation's certificate authority (CA), store its key, and issue server certificates.

Profiles can't change these security settings: ECDSA, a CA that can't sign other CAs, random serial numbers and
certificates that expire no later than the CA. The CA is stored as a PEM bundle: its certificate, its key if this
machine has it, and the old CA's certificate during a rotation.

Clusters don't get the CA key. So meshkit issues a ``Series`` of future server certificates, which follow each other
for years. Each has its own key. Three overlap at any time, so that a server can miss one renewal.
"""

from __future__ import annotations

import base64
import ipaddress
import os
import re
import textwrap
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import lru_cache
from typing import Literal, Self

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.kdf.scrypt import Scrypt
from cryptography.hazmat.primitives.padding import PKCS7
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from meshkit.base.errors import MeshkitError
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.certs import UNREADABLE, CertProfile, Sans, is_issued_by, is_self_signed
from meshkit.mesh.pki.secret_types import PrivateKey

CURVES: dict[str, type[ec.EllipticCurve]] = {"secp256r1": ec.SECP256R1, "secp384r1": ec.SECP384R1}
PASSPHRASE_HINT = "set MESHKIT_CA_PASSPHRASE, or pass --ca-passphrase-file"  # noqa: S105 - names a variable
RESTORE_HINT = "take the key from a backup or an export with meshkit ca import FILE, or replace it: meshkit rotate ca"
CERTIFICATE_END = b"-----END CERTIFICATE-----"
CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----\r?\n?")
KEY = re.compile(rb"-----BEGIN ([A-Z ]*)PRIVATE KEY-----[^-]+-----END \1PRIVATE KEY-----")
SEQUENCE = b"\x30"
INTEGER = b"\x02"
OCTETS = b"\x04"
SHORT = 0x80
PBES2 = bytes.fromhex("06092a864886f70d01050d")
SCRYPT = bytes.fromhex("06092b06010401da47040b")
AES_256_CBC = bytes.fromhex("060960864801650304012a")
"""Tags, the limit of short lengths, and object identifiers for encrypted keys in DER format."""

ALWAYS = (datetime(1970, 1, 1, tzinfo=UTC), datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC))
"""The validity of a certificate that never expires (RFC 5280, section 4.1.2.5)."""

SCRYPT_COSTS = {"n": 2**14, "r": 8, "p": 5}

KeyState = Literal["verified", "locked", "damaged", "missing"]
"""``locked`` is an encrypted key that no known passphrase opens. Damage inside such a key looks the same."""


class Authority:
    """A CA certificate and its private key."""

    def __init__(self, certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> None:
        self._certificate = certificate
        self._key = key

    @classmethod
    def create(cls, profile: CertProfile, federation: str, now: datetime) -> Self:
        """Create a CA from the profile ``ca``. ``now`` is in UTC."""
        key = ec.generate_private_key(CURVES[profile.curve]())
        name = _name(profile.common_name.format(federation=federation))
        identifier = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
        certificate = (
            _builder(
                subject=name, issuer=name, key=key.public_key(), begin=now - profile.skew, end=now + profile.validity
            )
            # Path length 0 prevents this CA from signing other CAs.
            .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
            .add_extension(_usage(key_cert_sign=True, crl_sign=True), critical=True)
            .add_extension(identifier, critical=False)
            .add_extension(x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(identifier), critical=False)
            .sign(key, hashes.SHA256())
        )
        return cls(certificate, key)

    @classmethod
    @lru_cache(maxsize=1)  # decrypting the key is slow, and each server certificate needs the key
    def load(cls, pem: bytes, passphrase: bytes | None) -> Self:
        """Load a PEM bundle from ``dump``. Raise MeshkitError if the passphrase is wrong or the bundle is damaged."""
        try:
            certificate = x509.load_pem_x509_certificate(pem)
            # Verify the signature, because most fields are parsed only when they are read.
            certificate.verify_directly_issued_by(certificate)
            public = certificate.public_key()
        except (InvalidSignature, *UNREADABLE) as error:
            raise MeshkitError("the CA file is damaged", hint=RESTORE_HINT) from error
        key = _key(pem.partition(CERTIFICATE_END)[2], passphrase or None)
        if not isinstance(key, ec.EllipticCurvePrivateKey) or key.public_key() != public:
            raise MeshkitError("the CA's key does not match its certificate", hint=RESTORE_HINT)
        return cls(certificate, key)

    def dump(self, passphrase: bytes | None) -> bytes:
        """Return certificate and key as a PEM bundle. Encrypt the key if there is a passphrase."""
        encoding = serialization.Encoding.DER if passphrase else serialization.Encoding.PEM
        key = self._key.private_bytes(encoding, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        return self.certificate_pem.encode() + (_encrypt(key, passphrase) if passphrase else key)

    @property
    def certificate_pem(self) -> str:
        """Return the CA certificate as PEM."""
        return self._certificate.public_bytes(serialization.Encoding.PEM).decode()

    @property
    def fingerprint(self) -> str:
        """Return the certificate's SHA-256 fingerprint in hexadecimal."""
        return self._certificate.fingerprint(hashes.SHA256()).hex()

    @property
    def not_after(self) -> datetime:
        """Return the time in UTC when the CA expires."""
        return self._certificate.not_valid_after_utc

    def issue(self, profile: CertProfile, sans: Sans, common_name: str, now: datetime) -> tuple[str, PrivateKey]:
        """Issue a certificate from the profile ``server``. Return it as PEM with its key. ``now`` is in UTC."""
        if now < self._certificate.not_valid_before_utc:
            begin = self._certificate.not_valid_before_utc
            hint = "check the clocks of the clusters and of this machine"
            raise MeshkitError(f"the CA is not valid before {begin:%Y-%m-%d}", hint=hint)
        if now >= self.not_after:
            hint = "re-create the federation: run meshkit destroy, then meshkit federate"
            raise MeshkitError(f"the CA expired on {self.not_after:%Y-%m-%d}", hint=hint)
        key = ec.generate_private_key(CURVES[profile.curve]())
        names: list[x509.GeneralName] = [x509.DNSName(name) for name in sans.dns]
        names += [x509.IPAddress(ipaddress.ip_address(address)) for address in sans.ip]
        issuer_id = self._certificate.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
        certificate = (
            # A certificate that expires after its CA would look valid, but clients would reject it.
            _builder(
                subject=_name(common_name),
                issuer=self._certificate.subject,
                key=key.public_key(),
                begin=max(now - profile.skew, self._certificate.not_valid_before_utc),
                end=min(now + profile.validity, self.not_after),
            )
            .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(_usage(digital_signature=True), critical=True)
            # Servers also use this certificate as clients of other servers.
            .add_extension(
                x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]),
                critical=False,
            )
            .add_extension(x509.SubjectAlternativeName(names), critical=False)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
            .add_extension(x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(issuer_id), critical=False)
            .sign(self._key, hashes.SHA256())
        )
        return _dump_pair(certificate, key)

    def __repr__(self) -> str:
        return f"Authority({self.fingerprint[:16]})"


def create_pinned(uri: str) -> tuple[str, PrivateKey]:
    """Return a self-signed certificate as PEM with its key. It can sign no other one, and is valid with any clock."""
    key = ec.generate_private_key(ec.SECP256R1())
    certificate = (
        _builder(_name(uri), _name(uri), key.public_key(), *ALWAYS)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.SubjectAlternativeName([x509.UniformResourceIdentifier(uri)]), critical=False)
        .sign(key, hashes.SHA256())
    )
    return _dump_pair(certificate, key)


def _dump_pair(certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> tuple[str, PrivateKey]:
    pem = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return certificate.public_bytes(serialization.Encoding.PEM).decode(), PrivateKey(pem.decode())


def examine_key(pem: bytes, passphrases: Sequence[bytes | None] = ()) -> KeyState:
    """Return whether the key in a bundle from ``Authority.dump`` loads, and matches the first certificate."""
    certificates = CERTIFICATE.findall(pem)
    if not certificates or not all(is_self_signed(each.decode(errors="replace")) for each in certificates):
        return "damaged"
    rest = CERTIFICATE.sub(b"", pem).strip()
    if not rest:
        return "missing"
    if not KEY.fullmatch(rest):
        return "damaged"
    for passphrase in dict.fromkeys((None, *passphrases)):
        try:
            Authority.load(pem, passphrase)
        except MeshkitError as error:
            if error.code != "ca_key_locked":
                return "damaged"
        else:
            return "verified"
    return "locked"


def remove_key(pem: bytes) -> bytes:
    """Return only the complete certificates of a bundle."""
    return b"".join(CERTIFICATE.findall(pem))


def combine_copies(shared: bytes, own: bytes) -> bytes:
    """Return the CA certificates from a cluster (``shared``), with the CA key if this machine's copy (``own``) has it.

    The current CA's certificate comes first. After a rotation, the old CA's certificate follows while servers still
    trust it. If the cluster doesn't have the new CA yet, return this machine's copy.
    """
    certificate, _, others = _split(shared)
    newest, key, trusted = _split(own)
    if certificate == newest:
        return certificate + key + others
    if (found := KEY.search(own)) and not _is_other_ca(own[: found.start()], certificate):
        return certificate + found[0] + b"\n" + others  # the key has survived a change to its certificate's text
    return own if certificate in trusted else shared


def _is_other_ca(pem: bytes, certificate: bytes) -> bool:
    text = pem.decode(errors="replace")
    return is_self_signed(text) and not is_issued_by(text, certificate.decode(errors="replace"))


def _split(pem: bytes) -> tuple[bytes, bytes, bytes]:
    """Return the first certificate, its key and the other certificates. Each part can be empty."""
    certificate, end, rest = pem.partition(CERTIFICATE_END + b"\n")
    key, begin, others = rest.partition(b"-----BEGIN CERTIFICATE-----")
    return certificate + end, key, begin + others


def _key(pem: bytes, passphrase: bytes | None) -> PrivateKeyTypes:
    try:
        return serialization.load_pem_private_key(pem, passphrase)
    except TypeError as error:
        if passphrase is None:
            raise MeshkitError("the CA key is encrypted", hint=PASSPHRASE_HINT, code="ca_key_locked") from error
        hint = "unset MESHKIT_CA_PASSPHRASE, or leave out --ca-passphrase-file"
        raise MeshkitError("got a passphrase, but the CA key is not encrypted", hint=hint) from error
    except (ValueError, UnsupportedAlgorithm) as error:
        # For encrypted keys, a wrong passphrase and damaged data cause the same error.
        if passphrase is not None and b"BEGIN ENCRYPTED" in pem:
            raise MeshkitError("wrong passphrase for the CA key", hint=PASSPHRASE_HINT, code="ca_key_locked") from error
        raise MeshkitError("the CA file is damaged", hint=RESTORE_HINT) from error


def _encrypt(key: bytes, passphrase: bytes) -> bytes:
    """Encrypt a PKCS #8 key in DER format. Return it as PEM, which ``openssl pkey`` can read too.

    The library's own encryption uses 2,048 rounds of PBKDF2, which is too fast for a key that is shared in a cluster.
    The scrypt parameters are from OWASP's list, with the most memory that OpenSSL accepts by default.
    """
    salt = os.urandom(16)
    vector = os.urandom(16)
    padder = PKCS7(128).padder()
    try:
        secret = Scrypt(salt=salt, length=32, **SCRYPT_COSTS).derive(passphrase)
    except UnsupportedAlgorithm as error:
        text = "can't encrypt the CA key, because this machine's OpenSSL has no scrypt"
        raise MeshkitError(text, hint="run meshkit on a machine without OpenSSL's FIPS mode") from error
    encryptor = Cipher(algorithms.AES256(secret), modes.CBC(vector)).encryptor()
    encrypted = encryptor.update(padder.update(key) + padder.finalize()) + encryptor.finalize()
    # RFC 7914, section 7: salt, n, r and p
    numbers = (_encode(INTEGER, cost.to_bytes(cost.bit_length() // 8 + 1)) for cost in SCRYPT_COSTS.values())
    costs = _encode(SEQUENCE, _encode(OCTETS, salt), *numbers)
    derivation = _encode(SEQUENCE, SCRYPT, costs)
    cipher = _encode(SEQUENCE, AES_256_CBC, _encode(OCTETS, vector))
    scheme = _encode(SEQUENCE, PBES2, _encode(SEQUENCE, derivation, cipher))
    content = base64.b64encode(_encode(SEQUENCE, scheme, _encode(OCTETS, encrypted))).decode()
    text = "\n".join(textwrap.wrap(content, 64))
    label = "ENCRYPTED PRIVATE KEY"
    return f"-----BEGIN {label}-----\n{text}\n-----END {label}-----\n".encode()


def _encode(tag: bytes, *parts: bytes) -> bytes:
    """Return a value in DER format."""
    content = b"".join(parts)
    size = len(content).to_bytes((len(content).bit_length() + 7) // 8)
    prefix = b"" if len(content) < SHORT else bytes([SHORT | len(size)])
    return tag + prefix + size + content


def _builder(
    subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePublicKey, begin: datetime, end: datetime
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(begin)
        .not_valid_after(end)
    )


def _name(common: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common)])


def _usage(*, digital_signature: bool = False, key_cert_sign: bool = False, crl_sign: bool = False) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=digital_signature,
        key_cert_sign=key_cert_sign,
        crl_sign=crl_sign,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


OVERLAP = 3
PAIR = re.compile(
    r"(-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----\n)(-----BEGIN [A-Z ]+KEY-----[^-]+-----END .+\n)"
)


@dataclass(frozen=True)
class Series:
    """Certificates as PEM with their keys, in the order of their starts."""

    pairs: tuple[tuple[str, PrivateKey], ...] = ()

    @classmethod
    def issue(cls, authority: Authority, profile: CertProfile, sans: Sans, common_name: str, now: datetime) -> Self:
        """Issue the profile's number of certificates, or fewer if the CA expires. The first one starts now."""
        starts = (now + profile.validity * number / OVERLAP for number in range(profile.future))
        possible = (start for start in starts if start < authority.not_after)
        return cls(tuple(authority.issue(profile, sans, common_name, start) for start in possible))

    @classmethod
    def parse(cls, text: str) -> Self:
        """Read the output of ``dump``, without pairs whose certificate or key is damaged."""
        return cls(tuple((pem, PrivateKey(key)) for pem, key in _find_pairs(text)))

    def dump(self) -> str:
        """Return all certificates and keys as PEM."""
        return "".join(f"{pem}{key.reveal()}" for pem, key in self.pairs)

    def find_current(self, now: datetime) -> tuple[str, PrivateKey] | None:
        """Return the newest certificate that has started, with its key."""
        return next((pair for pair in reversed(self.pairs) if certs.inspect(pair[0]).not_before <= now), None)


def find_series_end(text: str, ca: str, now: datetime) -> datetime | None:
    """Return until when a dumped series of these CAs is valid without a gap, or None if it is not valid now."""
    return find_last_end(list_certificates(text), ca, now)


def list_certificates(text: str) -> list[str]:
    """Return the certificates of a dumped series that have their keys.

    This creates no ``PrivateKey``, because redacting the keys of hundreds of clusters would slow down each message.
    """
    return [pem for pem, _ in _find_pairs(text)]


def find_last_end(certificates: Sequence[str], ca: str, now: datetime) -> datetime | None:
    """Return the result of ``find_series_end`` for the certificates of a series."""
    if not certificates or not certs.is_issued_by(certificates[-1], ca):  # one CA signs a whole series
        return None
    end = now
    for info in map(certs.inspect, certificates):
        if info.not_before <= end:
            end = max(end, info.not_after)
    return end if end > now else None


def compute_series_end(profile: CertProfile, now: datetime) -> datetime:
    """Return the end of a series that starts now, unless its CA expires before."""
    return now + profile.validity * (profile.future - 1) / OVERLAP + profile.validity


@lru_cache(maxsize=256)
def _find_pairs(text: str) -> tuple[tuple[str, str], ...]:
    return tuple((pem, key) for pem, key in PAIR.findall(text) if certs.is_pair(pem, key))
