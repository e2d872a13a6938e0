"""Test TLS contexts with mesh certificates from files and from memory."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from linux_only import needs_linux
from meshkit.probes.mechanisms.tls import TlsTarget
from meshkit.probes.reasons import ProbeFailed
from meshkit.probes.transport.probe_resources import ProbeResources
from meshkit.probes.transport.tls_contexts import ContextOptions, MeshCertificate, TlsContexts
from probes import responders
from probes.authority import Authority, server_context
from probes.once import observe

pytestmark = needs_linux("keys in memory")

SPIFFE = "spiffe://b6fc.consul/ns/default/dc/aks/svc/mesh-probe"


@pytest.fixture(scope="module")
def ca() -> Authority:
    return Authority()


def _write(folder: Path, identity: MeshCertificate) -> None:
    """Replace each file atomically, like the process that renews them."""
    for name, text in zip(
        ("cert.pem", "key.pem", "roots.pem"), (identity.certificate, identity.key, identity.roots), strict=True
    ):
        (folder / "new").write_text(text)
        (folder / "new").rename(folder / name)


def _mesh(contexts: TlsContexts) -> object:
    return contexts.context(ContextOptions("mesh", "mesh"))


def test_context_uses_certificate_and_roots_of_directory(ca: Authority, tmp_path: Path) -> None:
    identity, server = tmp_path / "identity", tmp_path / "server"
    identity.mkdir()
    server.mkdir()
    _write(identity, ca.identity(SPIFFE))
    context = server_context(ca.leaf((), spiffe=SPIFFE), server, clients=ca.root)
    seen: list[object] = []
    resources = ProbeResources(identity)
    with responders.tls(context, lambda c: seen.append(c.getpeercert()) or responders.stay(c)) as port:  # type: ignore[attr-defined]
        sample = observe(
            TlsTarget("127.0.0.1", port, verify="mesh", identity="mesh", linger_s=0.1), resources=resources
        )
    resources.close()
    assert sample.ok, sample
    assert SPIFFE in str(seen)


def test_context_is_recreated_when_files_change(ca: Authority, tmp_path: Path) -> None:
    _write(tmp_path, ca.identity(SPIFFE))
    contexts = TlsContexts(tmp_path, {})
    first = _mesh(contexts)
    assert _mesh(contexts) is first
    _write(tmp_path, ca.identity(SPIFFE))
    second = _mesh(contexts)
    assert second is not first
    assert _mesh(contexts) is second


def test_incomplete_renewal_keeps_previous_context(ca: Authority, tmp_path: Path) -> None:
    _write(tmp_path, ca.identity(SPIFFE))
    contexts = TlsContexts(tmp_path, {})
    first = _mesh(contexts)
    renewed = ca.identity(SPIFFE)
    (tmp_path / "cert.pem").write_text(renewed.certificate)
    assert _mesh(contexts) is first
    (tmp_path / "key.pem").write_text(renewed.key)
    assert _mesh(contexts) is not first


@pytest.mark.parametrize("missing", ["cert.pem", "key.pem", "roots.pem"])
def test_missing_file_is_no_identity(ca: Authority, tmp_path: Path, missing: str) -> None:
    _write(tmp_path, ca.identity(SPIFFE))
    (tmp_path / missing).unlink()
    resources = ProbeResources(tmp_path)
    sample = observe(
        TlsTarget("127.0.0.1", responders.closed_port(), verify="mesh", identity="mesh"), resources=resources
    )
    resources.close()
    assert (sample.reason, sample.phases) == ("no_identity", {})
    assert missing in sample.detail


@pytest.mark.parametrize(
    "damaged", [("cert.pem", "rubbish"), ("key.pem", "rubbish"), ("roots.pem", "rubbish"), ("key.pem", "encrypted")]
)
def test_damaged_file_is_no_identity(ca: Authority, tmp_path: Path, damaged: tuple[str, str]) -> None:
    _write(tmp_path, ca.identity(SPIFFE))
    name, how = damaged
    text = "canary" if how == "rubbish" else _encrypted()
    (tmp_path / name).write_text(text)
    with pytest.raises(ProbeFailed) as refusal:
        _mesh(TlsContexts(tmp_path, {}))
    assert refusal.value.reason == "no_identity"
    assert "canary" not in refusal.value.detail


def _encrypted() -> str:
    return (
        ec.generate_private_key(ec.SECP256R1())
        .private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.BestAvailableEncryption(b"passphrase"),
        )
        .decode()
    )


def test_identity_in_memory_does_not_leak_key(ca: Authority, tmp_path: Path) -> None:
    identity = ca.identity(SPIFFE)
    assert identity.key not in repr(identity)
    assert "PRIVATE" not in repr(identity)
    TlsContexts(tmp_path, {"web": identity}).context(ContextOptions("mesh", "web"))
    assert list(tmp_path.iterdir()) == []


def test_missing_identity_is_reported(tmp_path: Path) -> None:
    for contexts, name in ((TlsContexts(tmp_path, {}), "web"), (TlsContexts(None, {}), "mesh")):
        with pytest.raises(ProbeFailed) as refusal:
            contexts.context(ContextOptions("none", name))
        assert refusal.value.reason == "no_identity"


def test_identity_loads_without_memfd(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(os, "memfd_create", raising=False)
    authority = Authority()
    certificate, key = (Path(file).read_text() for file in authority.leaf().files(tmp_path))
    contexts = TlsContexts(None, {"web": MeshCertificate(certificate, key, authority.root)})

    assert contexts.context(ContextOptions("mesh", "web")).get_ca_certs()
