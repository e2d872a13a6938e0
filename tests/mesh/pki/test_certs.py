"""Test certificate profiles.

Test reading certificates and finding their faults.
"""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime, timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from meshkit.base.errors import MeshkitError
from meshkit.mesh.pki import certs
from meshkit.mesh.pki.authority import Authority
from meshkit.mesh.pki.certs import Sans, find_faults, inspect, is_pair


def test_default_profiles_match_readme() -> None:
    ca, server = certs.load_profile("ca"), certs.load_profile("server")
    assert (ca.curve, ca.validity) == ("secp256r1", timedelta(days=3650))
    assert (server.curve, server.validity) == ("secp256r1", timedelta(days=365))
    assert ca.skew == server.skew == timedelta(minutes=5)


def test_sans_fills_placeholders() -> None:
    sans = certs.load_profile("server").sans(datacenter="eks", namespace="mesh")
    assert sans.dns[:2] == ("server.eks.consul", "*.server.eks.consul")
    assert "*.consul-server.mesh.svc" in sans.dns
    assert not any("{" in name for name in sans.dns)


SERVER = certs.load_profile("server")
SANS = SERVER.sans(datacenter="eks", namespace="consul")


@pytest.fixture
def leaf(authority: Authority, now: datetime) -> str:
    """Create a server certificate for datacenter eks."""
    return authority.issue(SERVER, SANS, "server.eks.consul", now)[0]


def test_inspect_returns_issued_fields(authority: Authority, leaf: str, now: datetime) -> None:
    info = inspect(leaf)
    assert (info.subject, info.sans, info.spiffe) == ("CN=server.eks.consul", SANS, ())
    assert (info.not_before, info.not_after) == (now - timedelta(minutes=5), now + timedelta(days=365))
    assert inspect(authority.certificate_pem).fingerprint == authority.fingerprint


def test_inspect_accepts_certificate_without_names(authority: Authority) -> None:
    assert inspect(authority.certificate_pem).sans == Sans()


@pytest.mark.parametrize("text", ["", "hello", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"])
def test_inspect_rejects_invalid_text(text: str) -> None:
    with pytest.raises(MeshkitError, match="can't read the certificate"):
        inspect(text)


def test_new_certificate_has_no_faults(authority: Authority, leaf: str, now: datetime) -> None:
    assert list(find_faults(leaf, SANS, authority.certificate_pem, now)) == []


def test_ipv6_notation_is_not_a_fault(authority: Authority, now: datetime) -> None:
    sans = replace(SANS, ip=("127.0.0.1", "::1"))
    pem, _ = authority.issue(SERVER, replace(SANS, ip=("0:0:0:0:0:0:0:1", "127.0.0.1")), "x", now)
    assert list(find_faults(pem, sans, authority.certificate_pem, now)) == []


AGES = {
    "one third of the lifetime is over": (timedelta(days=121), None),
    "two thirds but a day are over": (timedelta(days=242), None),
    "two thirds are over": (timedelta(days=244), "expires on 2031-01-02"),
    "a second is left": (timedelta(days=365) - timedelta(seconds=1), "expires on"),
    "it is over": (timedelta(days=365), "expired on 2031-01-02"),
    "it is long over": (timedelta(days=3000), "expired on 2031-01-02"),
    "it has not begun": (-timedelta(hours=1), "not valid before 2030-01-02"),
}


@pytest.mark.parametrize(("age", "expected"), AGES.values(), ids=AGES.keys())
def test_old_certificate_is_fault(
    authority: Authority, leaf: str, now: datetime, age: timedelta, expected: str | None
) -> None:
    found = list(find_faults(leaf, SANS, authority.certificate_pem, now + age))
    assert len(found) == (expected is not None)
    assert not expected or found[0].startswith(expected)


def test_missing_name_is_fault(authority: Authority, leaf: str, now: datetime) -> None:
    said = ["DNS names or IP addresses have changed"]
    for wanted in (replace(SANS, dns=(*SANS.dns, "new.name")), replace(SANS, ip=()), replace(SANS, dns=SANS.dns[1:])):
        assert list(find_faults(leaf, wanted, authority.certificate_pem, now)) == said


def test_other_ca_is_fault(leaf: str, now: datetime) -> None:
    other = Authority.create(certs.load_profile("ca"), "mesh", now)
    assert list(find_faults(leaf, SANS, other.certificate_pem, now)) == ["not signed by the federation's CA"]


def test_all_faults_are_reported(leaf: str, now: datetime) -> None:
    other = Authority.create(certs.load_profile("ca"), "other", now)
    assert len(list(find_faults(leaf, Sans(), other.certificate_pem, now + timedelta(days=400)))) == 3


def test_damaged_certificate_is_fault(authority: Authority, now: datetime) -> None:
    assert list(find_faults("rubbish", SANS, authority.certificate_pem, now)) == ["damaged"]


# cryptography warns about a damaged serial number before it rejects it.
@pytest.mark.filterwarnings("ignore::cryptography.utils.CryptographyDeprecationWarning")
@given(place=st.integers(28, 800), byte=st.integers(0, 255))
def test_damaged_byte_is_fault(authority: Authority, leaf: str, now: datetime, place: int, byte: int) -> None:
    content = bytearray(leaf.encode())
    content[place % len(content)] = byte
    damaged = content.decode(errors="replace")
    found = list(find_faults(damaged, SANS, authority.certificate_pem, now))
    if not found:
        assert inspect(damaged).fingerprint == inspect(leaf).fingerprint


def test_is_pair_compares_keys(authority: Authority, now: datetime) -> None:
    one, other = (authority.issue(SERVER, SANS, "x", now) for _ in range(2))
    assert is_pair(one[0], one[1].reveal())
    assert not is_pair(one[0], other[1].reveal())
    assert not is_pair(one[0], "")
    assert not is_pair("", one[1].reveal())
    assert not is_pair(one[0], one[1].reveal()[:60])
