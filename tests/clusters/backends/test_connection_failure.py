"""Test the errors for an address at which no API server responds."""

from __future__ import annotations

import socket
import socketserver
import threading
from pathlib import Path

import pytest

from meshkit.base.errors import MeshkitError
from meshkit.clusters.backends.kube import KubeClient

OK, FORBIDDEN = b"HTTP/1.0 200 OK\r\n", b"HTTP/1.0 403 No\r\n\r\n"
RESPONSES = {
    "the response is not valid HTTP": b"SSH-2.0-canary\r\n",
    "the server sent no response": b"",
    "the response is incomplete": OK + b"Content-Length: 99\r\n\r\ncanary",
    "can't decompress the response": OK + b"Content-Encoding: gzip\r\n\r\ncanary",
}
FOREIGN = {
    "did not return a Kubernetes API response": OK + b"\r\n" + b"[" * 100_000,
    "[[[": FORBIDDEN + b"[" * 100_000,
    "use the VPN": FORBIDDEN + b'{"message": "use the VPN", "details": "text"}',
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
