"""Test that all clients accept the certificates of older clusters, and report the reason for rejecting others."""

from __future__ import annotations

import datetime as dt
import socket
import ssl
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from fakes.servers import CertificateFiles, api_server, kubeconfig, status
from fakes.strict_tls import make_strict
from meshkit.base.errors import ForbiddenError, UnreachableError, UsageError
from meshkit.clusters.backends.base.kube import Ref
from meshkit.clusters.backends.consul.client import ConsulClient
from meshkit.clusters.backends.kube import KubeClient
from meshkit.probes.pod import config, mesh_certificate
from meshkit.probes.pod.config_maps import ConfigMapClient

Call = Callable[[str, Path], object]
POD = "/api/v1/namespaces/consul/pods/pod"
PATHS = (POD, f"{POD}/exec", f"{POD}/portforward", "/api/v1/namespaces/consul/configmaps/one", "/v1/acl/policies")
FORBIDDEN = dict.fromkeys((*PATHS, "/v1/agent/connect/ca/leaf/web"), status(403, "no"))
"""Responses that a client only gets after it has accepted the server's certificate."""


@pytest.fixture(autouse=True)
def strict(monkeypatch: pytest.MonkeyPatch) -> None:
    make_strict(monkeypatch)


def connect(url: str, ca: Path) -> KubeClient:
    return KubeClient("aks", kubeconfig(ca.with_name("kubeconfig"), url, ca, token="t"))


def get_pod(url: str, ca: Path) -> None:
    connect(url, ca).get(Ref("Pod", "pod", "consul"))


def run_command(url: str, ca: Path) -> None:
    with connect(url, ca).exec("pod", "consul", "main", ("true",)):
        pass


def forward_port(url: str, ca: Path) -> None:
    connect(url, ca).pod_get("pod", "consul", 80)


def ask_consul(url: str, ca: Path) -> None:
    with closing(ConsulClient("aks", urlsplit(url).port or 0, "t", str(ca))) as consul:
        consul.policies()


def agent_reads_config_map(url: str, ca: Path) -> None:
    ca.with_name("token").write_text("t")
    source = config.ConfigMapSource(namespace="consul", server=url, service_account=str(ca.parent))
    ConfigMapClient(source).get("one")


def agent_asks_consul(url: str, ca: Path) -> None:
    mesh_certificate.fetch(config.CertificateSource(url, "", str(ca), "", "web", str(ca.parent)))


CALLS = [get_pod, run_command, forward_port, ask_consul, agent_reads_config_map, agent_asks_consul]


def test_strict_verification_rejects_old_certificate(tmp_path: Path) -> None:
    old = CertificateFiles(tmp_path, key_identifiers=False)
    context = ssl.create_default_context(cafile=old.certificate)
    with (
        api_server(old.issue("server"), {}) as url,
        socket.create_connection(("127.0.0.1", urlsplit(url).port)) as connection,
        pytest.raises(ssl.SSLCertVerificationError, match="Key Identifier"),
    ):
        context.wrap_socket(connection, server_hostname="127.0.0.1")


@pytest.mark.parametrize("call", CALLS)
def test_certificate_without_key_identifiers_is_accepted(tmp_path: Path, call: Call) -> None:
    old = CertificateFiles(tmp_path, key_identifiers=False)
    with api_server(old.issue("server"), FORBIDDEN) as url, pytest.raises(ForbiddenError):
        call(url, old.certificate)


@pytest.mark.parametrize("call", CALLS)
def test_certificate_of_other_ca_is_rejected_with_reason(tmp_path: Path, call: Call) -> None:
    ours, other = CertificateFiles(tmp_path), CertificateFiles(tmp_path, "other", key_identifiers=False)
    with api_server(other.issue("server"), FORBIDDEN) as url, pytest.raises(UnreachableError) as caught:
        call(url, ours.certificate)
    assert "unable to get local issuer certificate" in f"{caught.value.text} {caught.value.detail}"


def test_agent_reports_expired_certificate(tmp_path: Path) -> None:
    ours = CertificateFiles(tmp_path)
    with (
        api_server(ours.issue("server", ends_in=dt.timedelta(days=-1)), FORBIDDEN) as url,
        pytest.raises(UnreachableError, match="can't verify the server's certificate: certificate has expired"),
    ):
        agent_reads_config_map(url, ours.certificate)


def test_invalid_ca_in_kubeconfig_is_usage_error(tmp_path: Path) -> None:
    (tmp_path / "ca.crt").write_text("no certificate")
    with pytest.raises(UsageError, match=r"aks: .* the certificate authority has no certificate in PEM format"):
        connect("https://127.0.0.1:1", tmp_path / "ca.crt")
