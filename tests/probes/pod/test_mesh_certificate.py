"""Test fetching the mesh certificate from Consul."""

from __future__ import annotations

import dataclasses
import json
import ssl
import time
from pathlib import Path

import pytest

from linux_only import needs_linux
from meshkit.base.errors import ForbiddenError, MeshkitError, UnreachableError
from meshkit.probes.pod import agent_config, mesh_certificate
from probes.pod import tls
from probes.pod.agents import Agent, until
from probes.pod.servers import CONSUL_TOKEN, FakeConsul, FakeKubernetes


@pytest.fixture
def settings(tmp_path: Path, consul: FakeConsul) -> agent_config.CertificateSource:
    (tmp_path / "ca.crt").write_text(tls.ca())
    (tmp_path / "consul-token").write_text(CONSUL_TOKEN + "\n")
    return agent_config.CertificateSource(
        consul.url,
        "server.aks.consul",
        str(tmp_path / "ca.crt"),
        str(tmp_path / "consul-token"),
        "mesh-probe-aks",
        str(tmp_path / "identity"),
    )


def test_fetch_stores_matching_private_files(
    settings: agent_config.CertificateSource,
) -> None:
    begin, end = mesh_certificate.fetch(settings)
    folder = Path(settings.directory)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_cert_chain(folder / "cert.pem", folder / "key.pem")
    context.load_verify_locations(folder / "roots.pem")
    assert {path.name: path.stat().st_mode & 0o777 for path in folder.iterdir()} == {
        "cert.pem": 0o600,
        "key.pem": 0o600,
        "roots.pem": 0o600,
    }
    assert begin < time.time() < end


@pytest.mark.parametrize(
    ("change", "kind"),
    [
        pytest.param({"server_name": "server.eks.consul"}, UnreachableError, id="a server of another name"),
        pytest.param({"server_name": ""}, UnreachableError, id="the address's name, which the certificate lacks"),
        pytest.param({"token_file": "/nowhere"}, UnreachableError, id="no token"),
        pytest.param({"ca": "/nowhere"}, UnreachableError, id="no CA"),
        pytest.param({"server": "https://localhost:1"}, UnreachableError, id="nobody listens"),
        pytest.param({"directory": "/proc/identity"}, UnreachableError, id="an invalid directory"),
    ],
)
def test_fetch_errors_are_one_line(
    settings: agent_config.CertificateSource, change: dict[str, str], kind: type[MeshkitError]
) -> None:
    with pytest.raises(kind) as failed:
        mesh_certificate.fetch(dataclasses.replace(settings, **change))
    assert "\n" not in failed.value.message
    assert CONSUL_TOKEN not in failed.value.message


def test_fetch_reads_renewed_token(settings: agent_config.CertificateSource, consul: FakeConsul) -> None:
    consul.tokens = {"renewed"}
    with pytest.raises(ForbiddenError, match="mesh-probe-aks"):
        mesh_certificate.fetch(settings)
    Path(settings.token_file).write_text("renewed")
    assert mesh_certificate.fetch(settings)


@pytest.mark.parametrize("token", ["one\r\nX-Other: two", "\u2713canary"])
def test_errors_do_not_contain_invalid_token(settings: agent_config.CertificateSource, token: str) -> None:
    Path(settings.token_file).write_text(token, encoding="utf-8", newline="")
    with pytest.raises(UnreachableError) as failed:
        mesh_certificate.fetch(settings)
    assert "canary" not in failed.value.message
    assert "two" not in failed.value.message


@pytest.mark.parametrize(
    "reply",
    [
        pytest.param((500, b""), id="an internal error"),
        pytest.param((200, b"<html>"), id="no JSON"),
        pytest.param((200, b"[]"), id="no object"),
        pytest.param((200, b'{"CertPEM": "x"}'), id="half of it"),
        pytest.param(
            (200, b'{"Roots": [], "CertPEM": "", "PrivateKeyPEM": "", "SerialNumber": "1", "ValidAfter": "?"}'),
            id="invalid date",
        ),
    ],
)
def test_invalid_response_does_not_change_files(
    settings: agent_config.CertificateSource, consul: FakeConsul, reply: tuple[int, bytes]
) -> None:
    mesh_certificate.fetch(settings)
    before = {path: path.read_bytes() for path in Path(settings.directory).iterdir()}
    consul.fault = lambda _method, _path: reply
    with pytest.raises(UnreachableError):
        mesh_certificate.fetch(settings)
    assert {path: path.read_bytes() for path in Path(settings.directory).iterdir()} == before


def test_fetch_rejects_expired_certificate(settings: agent_config.CertificateSource, consul: FakeConsul) -> None:
    consul.life_s, consul.age_s = 60.0, 3600.0
    with pytest.raises(UnreachableError, match="expired certificate"):
        mesh_certificate.fetch(settings)


def _total(agent: Agent, *labels: str) -> float:
    return agent.metric("meshkit_probes_total", *labels) or 0.0


def test_fetch_keeps_unchanged_files(settings: agent_config.CertificateSource) -> None:
    # Rewriting unchanged files would make probes reload them.
    roots = Path(settings.directory, "roots.pem")
    mesh_certificate.fetch(settings)
    before = roots.stat()
    mesh_certificate.fetch(settings)
    assert (roots.stat().st_ino, roots.stat().st_mtime_ns) == (before.st_ino, before.st_mtime_ns)


def test_agent_gets_new_roots_while_its_certificate_is_valid(
    tmp_path: Path, kubernetes: FakeKubernetes, consul: FakeConsul
) -> None:
    roots, healthy = tmp_path / "identity" / "roots.pem", consul.fault
    rotated = json.dumps({"Roots": [{"RootCert": "new root"}]}).encode()
    with Agent(tmp_path, kubernetes, consul).running():
        until(roots.exists, "the first roots")
        consul.fault = lambda method, path: (200, rotated) if "/roots" in path else healthy(method, path)
        until(lambda: roots.read_text() == "new root\n", "the new roots")


@needs_linux("keys in memory")
def test_agent_gets_certificate_when_consul_is_available_again(
    tmp_path: Path, kubernetes: FakeKubernetes, consul: FakeConsul
) -> None:
    healthy = consul.fault
    consul.fault = lambda _method, _path: (503, b"")
    agent = Agent(tmp_path, kubernetes, consul)
    series = {"source": "aks", "destination": "eks", "service": "gateway", "probe": "gateway"}
    target = {"host": "localhost", "port": consul.port, "verify": "mesh", "identity": "mesh"}
    wire = {"id": "g", "series": series, "mechanism": "tls", "target": target}
    kubernetes.schedule([wire | {"interval_s": 0.1, "timeout_s": 1.0, "expect": []}])
    with agent.running():
        until(lambda: agent.metric("meshkit_probes_total", 'reason="no_identity"'), "probes fail for want of it")
        assert "503" in until(lambda: agent.ask("/health")["failures"].get("identity"), "the first request fails")
        consul.fault = healthy
        until(lambda: agent.metric("meshkit_tls_cert_not_after_timestamp_seconds", 'probe="identity"'), "it is fetched")
        until(lambda: _total(agent) > _total(agent, 'reason="no_identity"'), "probes present it")
        assert CONSUL_TOKEN not in str(agent.events)
