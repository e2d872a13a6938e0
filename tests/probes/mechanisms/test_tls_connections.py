"""Test reading certificates. ``cryptography`` provides the expected values."""

from __future__ import annotations

import ssl
import tempfile
from datetime import datetime
from typing import Any
from unittest.mock import Mock

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID
from hypothesis import given
from hypothesis import strategies as st

from meshkit.probes.mechanisms import tls_connections

KEY = ec.generate_private_key(ec.SECP256R1())
LABELS = st.from_regex(r"[a-z0-9_-]{1,20}(\.[a-z0-9]{1,10}){0,3}", fullmatch=True)
GENERAL = st.one_of(
    st.builds(x509.DNSName, LABELS),
    st.builds(x509.RFC822Name, LABELS.map(lambda name: f"a@{name}")),
    st.builds(x509.UniformResourceIdentifier, LABELS.map(lambda name: f"spiffe://{name}")),
    st.builds(x509.IPAddress, st.ip_addresses()),
)
TIMES = st.datetimes(datetime(1950, 1, 1), datetime(2150, 1, 1)).map(lambda t: t.replace(microsecond=0))  # noqa: DTZ001, what the builder takes


def _make(begin: datetime, end: datetime, names: list[Any]) -> x509.Certificate:
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "leaf")])
    builder = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(KEY.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(begin)
        .not_valid_after(end)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
    )
    if names:
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    return builder.sign(KEY, hashes.SHA256())


def _decode(made: x509.Certificate) -> Any:
    """Decode a certificate like ``_ssl.Certificate.get_info``."""
    with tempfile.NamedTemporaryFile(buffering=0) as file:
        file.write(made.public_bytes(serialization.Encoding.PEM))
        return ssl._ssl._test_decode_cert(file.name)  # type: ignore[attr-defined]


@given(TIMES, TIMES, st.lists(GENERAL, max_size=5))
def test_read_returns_same_fields_as_cryptography(begin: datetime, end: datetime, names: list[Any]) -> None:
    made = _make(min(begin, end), max(begin, end), names)
    found = tls_connections.read_certificate(Mock(get_info=lambda: _decode(made)))
    assert found.not_before == made.not_valid_before_utc.timestamp()
    assert found.not_after == made.not_valid_after_utc.timestamp()
    assert list(found.uris) == [n.value for n in names if isinstance(n, x509.UniformResourceIdentifier)]


@pytest.mark.parametrize(
    ("uris", "spiffe"),
    [
        (("spiffe://td/a",), "spiffe://td/a"),
        (("spiffe://td/a", "spiffe://td/b"), ""),
        (("spiffe://td/a", "https://td/"), ""),
        (("https://td/",), ""),
        ((), ""),
    ],
)
def test_spiffe_id_must_be_only_uri(uris: tuple[str, ...], spiffe: str) -> None:
    assert tls_connections.Certificate(uris, 0.0, 1.0).spiffe == spiffe
