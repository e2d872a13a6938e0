"""Test that all clients accept the certificates of older clusters, and report why other connections fail.

Test requests and WebSockets through HTTP and SOCKS5 proxies on loopback.
"""

from __future__ import annotations

import base64
import datetime as dt
import os
import select
import socket
import socketserver
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from urllib.parse import urlsplit

import pytest
import yaml

from fakes.servers import CertificateFiles, api_server, kubeconfig, pod_server, status
from fakes.strict_tls import make_strict
from meshkit.base.errors import ForbiddenError, MeshkitError, UnreachableError, UsageError
from meshkit.clusters.backends import server_connections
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


LOGIN, ENCODED = b"alice:canary@/", "alice:canary%40%2F"
VERSION = {"/version": (200, '{"gitVersion": "v1.34.4"}')}
SCHEMES = pytest.mark.parametrize("scheme", ["http", "socks5"])


class Tunnel(socketserver.StreamRequestHandler):
    """A proxy for CONNECT and SOCKS5 that requires LOGIN. It connects all host names to loopback."""

    rbufsize = 0

    def handle(self) -> None:
        port = self._accept_socks() if self.rfile.read(1) == b"\5" else self._accept_http()
        if port:
            with socket.create_connection(("127.0.0.1", port)) as server:
                peers = {server: self.connection, self.connection: server}
                while data := (ready := select.select(peers, (), ())[0][0]).recv(1 << 16):
                    peers[ready].sendall(data)

    def _accept_http(self) -> int:
        lines = list(iter(lambda: self.rfile.readline().strip(), b""))
        is_known = any(line.endswith(b" Basic " + base64.b64encode(LOGIN)) for line in lines)
        self.wfile.write(b"HTTP/1.1 %d -\r\n\r\n" % (200 if is_known else 407))
        return int(lines[0].split()[1].rpartition(b":")[2]) if is_known else 0

    def _accept_socks(self) -> int:
        if b"\2" not in self._read_field():
            self.wfile.write(b"\5\xff")
            return 0
        self.wfile.write(b"\5\2")
        self.rfile.read(1)
        is_known = self._read_field() + b":" + self._read_field() == LOGIN
        self.wfile.write(bytes((1, not is_known)))
        if not is_known or self.rfile.read(4) != b"\5\1\0\3" or not self._read_field():
            return 0
        self.wfile.write(b"\5\0\0\1" + bytes(6))
        return int.from_bytes(self.rfile.read(2))

    def _read_field(self) -> bytes:
        return self.rfile.read(self.rfile.read(1)[0])


@pytest.fixture(autouse=True)
def _without_proxies(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)


@pytest.fixture
def address() -> Iterator[str]:
    """Run a proxy and return its address."""
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Tunnel) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield f"127.0.0.1:{server.server_address[1]}"
        server.shutdown()


@pytest.fixture
def authority(tmp_path: Path) -> CertificateFiles:
    return CertificateFiles(tmp_path)


def connect_through_proxy(folder: Path, server: str, authority: CertificateFiles, proxy_url: str) -> KubeClient:
    """Return a client for an API server whose name only the proxy can resolve."""
    path = Path(kubeconfig(folder / "config", server.replace("127.0.0.1", "api.invalid"), authority.certificate))
    content = yaml.safe_load(path.read_text())
    content["clusters"][0]["cluster"] |= {"proxy-url": proxy_url, "tls-server-name": "127.0.0.1"}
    path.write_text(yaml.safe_dump(content))
    return KubeClient("aks", str(path))


@SCHEMES
def test_request_uses_proxy_with_password(
    tmp_path: Path, authority: CertificateFiles, address: str, scheme: str
) -> None:
    with api_server(authority.issue("server"), VERSION) as server:
        assert (
            connect_through_proxy(tmp_path, server, authority, f"{scheme}://{ENCODED}@{address}").version() == "v1.34.4"
        )


@SCHEMES
def test_port_forward_uses_proxy_in_spite_of_no_proxy(
    tmp_path: Path, authority: CertificateFiles, address: str, scheme: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NO_PROXY", "*")
    with pod_server(authority.issue("server"), bytes.upper) as server:
        kube = connect_through_proxy(tmp_path, server, authority, f"{scheme}://{ENCODED}@{address}")
        with kube.forward("pod", "consul", 80) as port, socket.create_connection(("127.0.0.1", port)) as connection:
            connection.sendall(b"x")
            assert connection.recv(1) == b"X"


def test_port_forward_to_loopback_ignores_proxy(
    tmp_path: Path, authority: CertificateFiles, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HTTPS_PROXY", "http://127.0.0.1:1")
    monkeypatch.setenv("NO_PROXY", "other")
    with pod_server(authority.issue("server"), bytes.upper) as server:
        kube = KubeClient("aks", kubeconfig(tmp_path / "config", server, authority.certificate))
        with kube.forward("pod", "consul", 80) as port, socket.create_connection(("127.0.0.1", port)) as connection:
            connection.sendall(b"x")
            assert connection.recv(1) == b"X"


@SCHEMES
def test_wrong_password_is_reported_but_not_shown(
    tmp_path: Path, authority: CertificateFiles, address: str, scheme: str
) -> None:
    kube = connect_through_proxy(tmp_path, "https://127.0.0.1:1", authority, f"{scheme}://alice:canary@{address}")
    with pytest.raises(UnreachableError, match="through the proxy") as raised:
        kube.version()
    assert ("407" if scheme == "http" else "rejected the user or the password") in raised.value.detail
    assert "canary" not in raised.value.message + raised.value.detail


def test_missing_socks_login_is_reported(tmp_path: Path, authority: CertificateFiles, address: str) -> None:
    with pytest.raises(UnreachableError, match="through the proxy") as raised:
        connect_through_proxy(tmp_path, "https://127.0.0.1:1", authority, f"socks5://{address}").version()
    assert raised.value.detail == "the proxy requires a login"


def test_stopped_socks_proxy_is_reported(tmp_path: Path, authority: CertificateFiles) -> None:
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        kube = connect_through_proxy(
            tmp_path, "https://127.0.0.1:1", authority, f"socks5://127.0.0.1:{unused.getsockname()[1]}"
        )
        with pytest.raises(UnreachableError, match="through the proxy") as raised:
            kube.version()
    assert raised.value.detail == "connection refused"


@pytest.mark.parametrize(
    ("server", "no_proxy", "is_direct"),
    [
        ("api.example.com", "", False),
        ("api.example.com", "*", True),
        ("api.example.com", "other, Example.com", True),
        ("api.example.com", "*.example.com", True),
        ("api.example.com", "example.com:443", True),
        ("api.example.com:6443", "example.com:443", False),
        ("example.com", ".example.com", False),
        ("myexample.com", "example.com", False),
        ("10.1.2.3:6443", "10.0.0.0/8", True),
        ("[2001:db8::1]:6443", "[2001:db8::1]:6443", True),
        ("127.0.0.1:6443", "", True),
        ("localhost:6443", "", True),
    ],
)
def test_no_proxy_is_applied_as_in_kubectl(
    monkeypatch: pytest.MonkeyPatch, server: str, no_proxy: str, *, is_direct: bool
) -> None:
    monkeypatch.setenv("HTTPS_PROXY", "proxy:3128")
    monkeypatch.setenv("NO_PROXY", no_proxy)
    assert server_connections.choose_proxy(f"https://{server}", "") == ("" if is_direct else "http://proxy:3128")


@pytest.mark.parametrize("url", ["ftp://proxy", "http://alice:canary"])
def test_invalid_url_is_refused_but_not_shown(url: str) -> None:
    with pytest.raises(UsageError, match=r"^proxy-url in the kubeconfig is not a valid proxy URL$"):
        server_connections.choose_proxy("https://api.example.com", url)
