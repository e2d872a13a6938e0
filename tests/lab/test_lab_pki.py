"""Test the certificates for a lab cluster's control plane."""

from __future__ import annotations

import ssl
import stat
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.x509 import verification

from meshkit.lab import lab_pki
from meshkit.lab.topology import Cluster, Node


@pytest.fixture
def node(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Cluster:
    """Return a node in the test's own lab folder."""
    monkeypatch.setenv("MESHKIT_LAB_DIR", str(tmp_path))
    return Cluster("aks", 1)


def certificate(folder: Path, name: str) -> x509.Certificate:
    return x509.load_pem_x509_certificate((folder / f"{name}.crt").read_bytes())


def test_strict_client_accepts_api_server_certificate(node: Cluster) -> None:
    # Strict clients, such as Python 3.13, check the extensions that RFC 5280 requires.
    folder = lab_pki.ensure(node)
    store = verification.Store([certificate(folder, "ca")])
    for name in (x509.DNSName("kubernetes.default.svc"),):
        verifier = verification.PolicyBuilder().store(store).build_server_verifier(name)
        assert len(verifier.verify(certificate(folder, "api"), [])) == 2


@pytest.mark.parametrize("name", ["api", "admin", "node"])
def test_certificate_has_issuer_key_id_and_expires_before_ca(node: Cluster, name: str) -> None:
    # With X509_STRICT, OpenSSL rejects certificates without the issuer's key ID.
    folder = lab_pki.ensure(node)
    lab_pki.ensure_node(Node(node))
    leaf, ca = certificate(folder, name), certificate(folder, "ca")
    own = ca.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    issuers = leaf.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier).value
    assert issuers.key_identifier == own.digest
    assert leaf.not_valid_after_utc <= ca.not_valid_after_utc
    leaf.verify_directly_issued_by(ca)


def test_keys_are_private_and_created_once(node: Cluster) -> None:
    folder = lab_pki.ensure(node)
    before = {path.name: path.read_bytes() for path in folder.iterdir()}
    lab_pki.ensure(node)
    assert {path.name: path.read_bytes() for path in folder.iterdir()} == before
    assert stat.S_IMODE(folder.stat().st_mode) == 0o700
    assert {stat.S_IMODE(path.stat().st_mode) for path in folder.iterdir()} == {0o600}


def test_incomplete_certificates_are_replaced(node: Cluster) -> None:
    # A run that is killed can leave incomplete certificates behind.
    partial = node.folder / "pki.partial"
    partial.mkdir(parents=True)
    (partial / "ca.crt").write_text("half")
    folder = lab_pki.ensure(node)
    assert not partial.exists()
    context = ssl.create_default_context(cafile=str(folder / "ca.crt"))
    assert len(context.get_ca_certs()) == 1
