"""Test requests and WebSockets through HTTP and SOCKS5 proxies on loopback."""

from __future__ import annotations

import base64
import os
import select
import socket
import socketserver
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from fakes.servers import CertificateFiles, api_server, kubeconfig, pod_server
from meshkit.base.errors import UnreachableError, UsageError
from meshkit.clusters.backends import api_proxies
from meshkit.clusters.backends.kube_client import KubeClient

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


def connect(folder: Path, server: str, authority: CertificateFiles, proxy_url: str) -> KubeClient:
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
        assert connect(tmp_path, server, authority, f"{scheme}://{ENCODED}@{address}").version() == "v1.34.4"


@SCHEMES
def test_port_forward_uses_proxy_in_spite_of_no_proxy(
    tmp_path: Path, authority: CertificateFiles, address: str, scheme: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NO_PROXY", "*")
    with pod_server(authority.issue("server"), bytes.upper) as server:
        kube = connect(tmp_path, server, authority, f"{scheme}://{ENCODED}@{address}")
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
    kube = connect(tmp_path, "https://127.0.0.1:1", authority, f"{scheme}://alice:canary@{address}")
    with pytest.raises(UnreachableError, match="through the proxy") as raised:
        kube.version()
    assert ("407" if scheme == "http" else "rejected the user or the password") in raised.value.detail
    assert "canary" not in raised.value.message + raised.value.detail


def test_missing_socks_login_is_reported(tmp_path: Path, authority: CertificateFiles, address: str) -> None:
    with pytest.raises(UnreachableError, match="through the proxy") as raised:
        connect(tmp_path, "https://127.0.0.1:1", authority, f"socks5://{address}").version()
    assert raised.value.detail == "the proxy requires a login"


def test_stopped_socks_proxy_is_reported(tmp_path: Path, authority: CertificateFiles) -> None:
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        kube = connect(tmp_path, "https://127.0.0.1:1", authority, f"socks5://127.0.0.1:{unused.getsockname()[1]}")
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
    assert api_proxies.choose(f"https://{server}", "") == ("" if is_direct else "http://proxy:3128")


@pytest.mark.parametrize("url", ["ftp://proxy", "http://alice:canary"])
def test_invalid_url_is_refused_but_not_shown(url: str) -> None:
    with pytest.raises(UsageError, match=r"^proxy-url in the kubeconfig is not a valid proxy URL$"):
        api_proxies.choose("https://api.example.com", url)
