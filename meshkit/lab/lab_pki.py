"""Create the Kubernetes certificates and the kubeconfigs of a lab cluster."""

from __future__ import annotations

import base64
import ipaddress
import json
import tempfile
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import cast

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from meshkit.lab.topology import Cluster, Node

VALIDITY = timedelta(days=365)
CA_VALIDITY = timedelta(days=3650)
SKEW = timedelta(minutes=5)
ADMIN = "admin"
NODE = "node"


def ensure(cluster: Cluster) -> Path:
    """Create a cluster's certificates and keys, unless their folder exists, and return the folder."""
    folder = cluster.folder / "pki"
    if folder.exists():
        return folder
    partial = folder.with_name("pki.partial")
    if partial.exists():
        for old in partial.glob("*"):
            old.unlink()
    partial.mkdir(parents=True, exist_ok=True)
    partial.chmod(0o700)
    _write_certificates(cluster, partial)
    partial.rename(folder)
    return folder


def ensure_node(node: Node) -> Path:
    """Create a node's certificate and key unless they exist, and return their folder. Call ``ensure`` first."""
    folder = node.folder / "pki"
    if not (folder / f"{NODE}.crt").exists():
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        subject = _name(f"system:node:{node.name}", "system:nodes")
        _issue(node.cluster.folder / "pki", folder / NODE, subject, (node.name, node.address))
    return folder


def kubeconfig(cluster: Cluster) -> dict[str, object]:
    """Return the administrator's kubeconfig for a cluster, with embedded certificates."""
    return _create_kubeconfig(cluster, cluster.folder / "pki" / ADMIN)


def write_kubeconfig(cluster: Cluster) -> Path:
    """Write the administrator's kubeconfig for the cluster's own components, and return its path."""
    path = cluster.folder / f"{ADMIN}.kubeconfig"
    _write(path, json.dumps(kubeconfig(cluster)).encode())
    return path


def write_node_kubeconfig(node: Node) -> Path:
    """Write the kubeconfig of a node's kubelet, and return its path."""
    path = node.folder / f"{NODE}.kubeconfig"
    _write(path, json.dumps(_create_kubeconfig(node.cluster, ensure_node(node) / NODE)).encode())
    return path


def _create_kubeconfig(cluster: Cluster, user: Path) -> dict[str, object]:
    """Return a kubeconfig. ``user`` is the path of the certificate and the key without their suffixes."""

    def data(path: Path) -> str:
        return base64.b64encode(path.read_bytes()).decode()

    name = cluster.name
    authority = data(cluster.folder / "pki" / "ca.crt")
    server = {"server": f"https://{cluster.address}:6443", "certificate-authority-data": authority}
    credentials = {
        "client-certificate-data": data(user.with_suffix(".crt")),
        "client-key-data": data(user.with_suffix(".key")),
    }
    return {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": name, "cluster": server}],
        "users": [{"name": name, "user": credentials}],
        "contexts": [{"name": name, "context": {"cluster": name, "user": name}}],
        "current-context": name,
    }


def _issue(ca_folder: Path, target: Path, subject: x509.Name, sans: Sequence[str]) -> None:
    """Write a key and a certificate for servers and clients. ``target`` is their path without the suffixes."""
    ca = x509.load_pem_x509_certificate((ca_folder / "ca.crt").read_bytes())
    ca_key = cast(
        "ec.EllipticCurvePrivateKey", serialization.load_pem_private_key((ca_folder / "ca.key").read_bytes(), None)
    )
    key = ec.generate_private_key(ec.SECP256R1())
    builder = _builder(subject, ca.subject, key.public_key(), VALIDITY)
    # Python 3.13 rejects certificates without the ID of the issuer's key.
    authority = x509.AuthorityKeyIdentifier.from_issuer_public_key(ca_key.public_key())
    builder = builder.add_extension(authority, critical=False)
    usages = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])
    builder = builder.add_extension(usages, critical=False)
    builder = builder.add_extension(x509.SubjectAlternativeName([_san(s) for s in sans]), critical=False)
    _write(target.with_suffix(".key"), _pem(key))
    _write(target.with_suffix(".crt"), builder.sign(ca_key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM))


def _write_certificates(cluster: Cluster, folder: Path) -> None:
    ca_key = ec.generate_private_key(ec.SECP256R1())
    name = _name(f"{cluster.name} lab CA")
    builder = _builder(name, name, ca_key.public_key(), CA_VALIDITY)
    ca_certificate = _add_ca_extensions(builder).sign(ca_key, hashes.SHA256())
    _write(folder / "ca.crt", ca_certificate.public_bytes(serialization.Encoding.PEM))
    _write(folder / "ca.key", _pem(ca_key))
    service = f"{cluster.service_prefix}.0.1"
    names = ("kubernetes", "kubernetes.default", "kubernetes.default.svc", "kubernetes.default.svc.cluster.local")
    _issue(
        folder, folder / "api", _name("kube-apiserver"), (cluster.address, service, "127.0.0.1", "localhost", *names)
    )
    _issue(folder, folder / ADMIN, _name("admin", "system:masters"), (ADMIN,))
    signing = ec.generate_private_key(ec.SECP256R1())
    _write(folder / "sa.key", _pem(signing))
    public = signing.public_key()
    _write(
        folder / "sa.pub",
        public.public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo),
    )


def _add_ca_extensions(builder: x509.CertificateBuilder) -> x509.CertificateBuilder:
    """Add the extensions that Python 3.13 requires in CA certificates (RFC 5280, 4.2.1)."""
    unused = dict.fromkeys(
        ("content_commitment", "key_encipherment", "data_encipherment", "key_agreement", "encipher_only"), False
    )
    usage = x509.KeyUsage(digital_signature=True, key_cert_sign=True, crl_sign=True, decipher_only=False, **unused)
    basic = x509.BasicConstraints(ca=True, path_length=0)
    return builder.add_extension(basic, critical=True).add_extension(usage, critical=True)


def _builder(
    subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePublicKey, validity: timedelta
) -> x509.CertificateBuilder:
    now = datetime.now(UTC)
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - SKEW)
        .not_valid_after(now + validity)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


def _name(common: str, organization: str = "") -> x509.Name:
    parts = [x509.NameAttribute(NameOID.ORGANIZATION_NAME, organization)] if organization else []
    return x509.Name([*parts, x509.NameAttribute(NameOID.COMMON_NAME, common)])


def _san(text: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(text))
    except ValueError:
        return x509.DNSName(text)


def _pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def _write(path: Path, content: bytes) -> None:
    """Replace a file that only its owner can read. A component that has just started may be reading the file."""
    with tempfile.NamedTemporaryFile(dir=path.parent, suffix=".partial", delete=False) as file:
        file.write(content)
    Path(file.name).replace(path)
