"""Test the certificate authority."""

from __future__ import annotations

import base64
import ipaddress
from dataclasses import replace
from datetime import datetime, timedelta

import pytest
from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID
from hypothesis import given, settings
from hypothesis import strategies as st

from meshkit.base.errors import MeshkitError
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.authority import Authority
from meshkit.mesh.pki.certs import CertProfile, Sans
from meshkit.mesh.pki.secret_types import PrivateKey

SERVER = certs.load_profile("server")
SANS = SERVER.sans(datacenter="eks", namespace="consul")
SECOND = timedelta(seconds=1)


def issue(authority: Authority, now: datetime, profile: CertProfile = SERVER) -> tuple[x509.Certificate, PrivateKey]:
    pem, key = authority.issue(profile, SANS, "server.eks.consul", now)
    return x509.load_pem_x509_certificate(pem.encode()), key


def ca(authority: Authority) -> x509.Certificate:
    return x509.load_pem_x509_certificate(authority.certificate_pem.encode())


def extension(certificate: x509.Certificate, kind: type[x509.ExtensionType]) -> x509.Extension[x509.ExtensionType]:
    return certificate.extensions.get_extension_for_class(kind)


def test_ca_cannot_sign_other_cas(authority: Authority) -> None:
    basic, usage = extension(ca(authority), x509.BasicConstraints), extension(ca(authority), x509.KeyUsage)
    assert (basic.value, basic.critical) == (x509.BasicConstraints(ca=True, path_length=0), True)
    assert usage.critical
    assert usage.value.key_cert_sign
    assert usage.value.crl_sign
    assert not usage.value.digital_signature


def test_server_certificate_cannot_sign(authority: Authority, now: datetime) -> None:
    leaf, _ = issue(authority, now)
    basic, usage = extension(leaf, x509.BasicConstraints), extension(leaf, x509.KeyUsage)
    assert (basic.value, basic.critical) == (x509.BasicConstraints(ca=False, path_length=None), True)
    assert usage.critical
    assert usage.value.digital_signature
    assert not usage.value.key_cert_sign


def test_server_certificate_is_valid_for_clients(authority: Authority, now: datetime) -> None:
    leaf, _ = issue(authority, now)
    assert set(extension(leaf, x509.ExtendedKeyUsage).value) == {
        ExtendedKeyUsageOID.SERVER_AUTH,
        ExtendedKeyUsageOID.CLIENT_AUTH,
    }


def test_server_certificate_has_names_of_datacenter(authority: Authority, now: datetime) -> None:
    leaf, _ = issue(authority, now)
    names = extension(leaf, x509.SubjectAlternativeName).value
    dns = names.get_values_for_type(x509.DNSName)
    assert {"server.eks.consul", "*.server.eks.consul", "consul-server.consul.svc", "localhost"} <= set(dns)
    assert names.get_values_for_type(x509.IPAddress) == [
        ipaddress.ip_address("127.0.0.1"),
        ipaddress.ip_address("::1"),
    ]
    assert not any("{" in name or "aks" in name for name in dns)


def test_keys_are_ecdsa_and_signatures_sha256(authority: Authority, now: datetime) -> None:
    leaf, key = issue(authority, now)
    private = serialization.load_pem_private_key(key.reveal().encode(), None)
    assert isinstance(leaf.signature_hash_algorithm, hashes.SHA256)
    assert isinstance(private, ec.EllipticCurvePrivateKey)
    assert private.curve.name == "secp256r1"
    assert private.public_key() == leaf.public_key()
    leaf.verify_directly_issued_by(ca(authority))


def test_profile_selects_curve(authority: Authority, now: datetime) -> None:
    leaf, _ = issue(authority, now, replace(SERVER, curve="secp384r1"))
    public = leaf.public_key()
    assert isinstance(public, ec.EllipticCurvePublicKey)
    assert public.curve.name == "secp384r1"


def test_certificates_allow_clock_skew(authority: Authority, now: datetime) -> None:
    leaf, _ = issue(authority, now + timedelta(days=1))
    assert ca(authority).not_valid_before_utc == now - timedelta(minutes=5)
    assert leaf.not_valid_before_utc == now + timedelta(days=1) - timedelta(minutes=5)


def test_lifetime_comes_from_profile(authority: Authority, now: datetime) -> None:
    leaf, _ = issue(authority, now)
    assert leaf.not_valid_after_utc == now + timedelta(days=365)


@settings(max_examples=30)
@given(
    age=st.timedeltas(min_value=timedelta(0), max_value=timedelta(days=3650) - SECOND),
    validity=st.timedeltas(min_value=timedelta(days=1), max_value=timedelta(days=36500)),
)
def test_server_certificate_expires_before_ca(
    authority: Authority, now: datetime, age: timedelta, validity: timedelta
) -> None:
    leaf, _ = issue(authority, now + age, replace(SERVER, validity=validity))
    assert ca(authority).not_valid_before_utc <= leaf.not_valid_before_utc < leaf.not_valid_after_utc
    assert leaf.not_valid_after_utc <= authority.not_after


def test_expired_ca_cannot_sign(authority: Authority) -> None:
    assert issue(authority, authority.not_after - SECOND)
    with pytest.raises(MeshkitError, match="the CA expired on 2039-12-31"):
        issue(authority, authority.not_after)


def test_ca_cannot_sign_before_it_is_valid(authority: Authority, now: datetime) -> None:
    with pytest.raises(MeshkitError, match="not valid before") as caught:
        issue(authority, now - timedelta(days=1))
    assert "clock" in caught.value.hint


def test_serial_numbers_are_random(authority: Authority, now: datetime) -> None:
    assert len({issue(authority, now)[0].serial_number for _ in range(5)}) == 5


def test_cas_with_same_name_do_not_trust_each_other(authority: Authority, now: datetime) -> None:
    other = Authority.create(certs.load_profile("ca"), "mesh", now)
    leaf, _ = issue(other, now)
    assert other.fingerprint != authority.fingerprint
    with pytest.raises(InvalidSignature):
        leaf.verify_directly_issued_by(ca(authority))


@pytest.mark.parametrize("passphrase", [None, b"", b"correct horse"], ids=["none", "empty", "given"])
def test_load_reads_dumped_bundle(authority: Authority, now: datetime, passphrase: bytes | None) -> None:
    loaded = Authority.load(authority.dump(passphrase), passphrase)
    leaf, _ = issue(loaded, now)
    assert loaded.fingerprint == authority.fingerprint
    leaf.verify_directly_issued_by(ca(authority))


def test_passphrase_encrypts_key_with_scrypt(authority, monkeypatch):
    monkeypatch.undo()  # other tests use a quick key derivation
    begin, label, key = authority.dump(b"correct horse").decode().partition("-----BEGIN ENCRYPTED PRIVATE KEY-----\n")
    assert begin == authority.certificate_pem
    assert label
    encoded = base64.b64decode(key.partition("-----END")[0])
    assert bytes.fromhex("06092b06010401da47040b") in encoded
    assert bytes.fromhex("02024000 020108 020105") in encoded  # n, r and p


def bundle(authority: Authority, now: datetime) -> dict[str, tuple[bytes, bytes | None, str]]:
    plain, encrypted = authority.dump(None), authority.dump(b"right")
    certificate, key = plain[: plain.index(b"-----BEGIN PRIVATE")], plain[plain.index(b"-----BEGIN PRIVATE") :]
    other = Authority.create(certs.load_profile("ca"), "mesh", now).dump(None)
    return {
        "a wrong passphrase": (encrypted, b"wrong", "wrong passphrase for the CA key"),
        "a missing passphrase": (encrypted, None, "the CA key is encrypted"),
        "a needless passphrase": (plain, b"right", "the CA key is not encrypted"),
        "an empty file": (b"", None, "the CA file is damaged"),
        "no certificate": (key, None, "the CA file is damaged"),
        "no key": (certificate, None, "the CA file is damaged"),
        "a cut key": (plain[:-60], None, "the CA file is damaged"),
        "a damaged certificate under a passphrase": (encrypted[200:], b"right", "the CA file is damaged"),
        "no PEM": (b"\x00\xff" * 100, None, "the CA file is damaged"),
        "another CA's key": (
            certificate + other[other.index(b"-----BEGIN PRIVATE") :],
            None,
            "does not match its certificate",
        ),
        "a key of another kind": (certificate + _ed25519(), None, "does not match its certificate"),
    }


def _ed25519() -> bytes:
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey  # noqa: PLC0415 - only here

    return Ed25519PrivateKey.generate().private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


BROKEN = [
    "a wrong passphrase",
    "a missing passphrase",
    "a needless passphrase",
    "an empty file",
    "no certificate",
    "no key",
    "a cut key",
    "a damaged certificate under a passphrase",
    "no PEM",
    "another CA's key",
    "a key of another kind",
]


@pytest.mark.parametrize("case", BROKEN)
def test_load_explains_failure(authority: Authority, now: datetime, case: str) -> None:
    content, passphrase, expected = bundle(authority, now)[case]
    with pytest.raises(MeshkitError, match=expected) as caught:
        Authority.load(content, passphrase)
    assert caught.value.hint


# cryptography warns about a damaged serial number before it rejects it.
@pytest.mark.filterwarnings("ignore::cryptography.utils.CryptographyDeprecationWarning")
@given(place=st.integers(0, 900), byte=st.integers(0, 255))
def test_damaged_bundle_is_rejected(authority: Authority, place: int, byte: int) -> None:
    content = bytearray(authority.dump(None))
    content[place % len(content)] = byte
    try:
        loaded = Authority.load(bytes(content), None)
    except MeshkitError:
        return
    assert loaded.fingerprint == authority.fingerprint


def test_repr_contains_only_fingerprint(authority: Authority) -> None:
    assert repr(authority) == f"Authority({authority.fingerprint[:16]})"


def test_names_are_not_changed(authority: Authority, now: datetime) -> None:
    pem, _ = authority.issue(SERVER, Sans(("a.b",), ()), "x", now)
    names = extension(x509.load_pem_x509_certificate(pem.encode()), x509.SubjectAlternativeName).value
    assert names.get_values_for_type(x509.DNSName) == ["a.b"]
