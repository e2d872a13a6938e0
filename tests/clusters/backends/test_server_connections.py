"""Test that all clients accept the certificates of older clusters, and report why other connections fail."""

from __future__ import annotations

import datetime as dt
import socket
import socketserver
import ssl
import threading
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from fakes.servers import CertificateFiles, api_server, kubeconfig, status
from fakes.strict_tls import make_strict
from meshkit.base.errors import ForbiddenError, MeshkitError, UnreachableError, UsageError
from meshkit.clusters.backends.client_protocols import Ref
from meshkit.clusters.backends.consul_client import ConsulClient
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.probes.pod import agent_config, mesh_certificate
from meshkit.probes.pod.config_map_client import ConfigMapClient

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
    source = agent_config.ConfigMapSource(namespace="consul", server=url, service_account=str(ca.parent))
    ConfigMapClient(source).get("one")


def agent_asks_consul(url: str, ca: Path) -> None:
    mesh_certificate.fetch(agent_config.CertificateSource(url, "", str(ca), "", "web", str(ca.parent)))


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


OK, LIBRARY_WORDS = b"HTTP/1.0 200 OK\r\n", b"HTTP/1.0 403 No\r\n\r\n"
RESPONSES = {
    "the response is not valid HTTP": b"SSH-2.0-canary\r\n",
    "the server sent no response": b"",
    "the response is incomplete": OK + b"Content-Length: 99\r\n\r\ncanary",
    "can't decompress the response": OK + b"Content-Encoding: gzip\r\n\r\ncanary",
}
FOREIGN = {
    "did not return a Kubernetes API response": OK + b"\r\n" + b"[" * 100_000,
    "[[[": LIBRARY_WORDS + b"[" * 100_000,
    "use the VPN": LIBRARY_WORDS + b'{"message": "use the VPN", "details": "text"}',
    "redirected": b"HTTP/1.0 302 Found\r\nLocation: /login\r\n\r\n",
}


def request(folder: Path, cluster: str) -> MeshkitError:
    file = folder / "config"
    file.write_text(
        f"clusters: [{{name: c, cluster: {{{cluster}}}}}]\ncontexts: [{{name: a, context: {{cluster: c}}}}]"
    )
    with pytest.raises(MeshkitError) as caught:
        KubeClient("a", str(file)).version()
    return caught.value


def receive(folder: Path, response: bytes, cluster: str = "server: 'http://{0}'") -> MeshkitError:
    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            self.request.recv(1 << 16)
            self.request.sendall(response)

    with socketserver.TCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        try:
            return request(folder, cluster.format(f"127.0.0.1:{server.server_address[1]}"))
        finally:
            server.shutdown()


@pytest.mark.parametrize("reason", RESPONSES)
def test_detail_is_only_the_reason(tmp_path: Path, reason: str) -> None:
    assert receive(tmp_path, RESPONSES[reason]).detail == reason


@pytest.mark.parametrize("text", FOREIGN)
def test_response_of_another_server_is_reported(tmp_path: Path, text: str) -> None:
    assert text in receive(tmp_path, FOREIGN[text]).text


def test_refusal_of_proxy_has_only_the_status(tmp_path: Path) -> None:
    error = receive(tmp_path, b"HTTP/1.0 407 canary\r\n\r\n", "server: 'https://{0}', proxy-url: 'http://{0}'")
    assert error.detail == "the proxy returned HTTP status 407"


def test_closed_port_has_only_the_reason(tmp_path: Path) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        assert request(tmp_path, f"server: 'http://127.0.0.1:{closed.getsockname()[1]}'").detail == "connection refused"
