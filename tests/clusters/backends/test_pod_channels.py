"""Test commands in pods and port forwards, with real sockets and failing API servers."""

from __future__ import annotations

import socket
import struct
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from websocket import ABNF

from fakes.clock import FakeClock
from fakes.servers import CertificateFiles, api_server, kubeconfig, pod_server, raw_server, status
from meshkit.base.errors import (
    ForbiddenError,
    LostConnectionError,
    MeshkitError,
    NoResponseError,
    NotFoundError,
    UnreachableError,
)
from meshkit.clusters.backends import kube_errors, pod_channels
from meshkit.clusters.backends.client_protocols import Reply
from meshkit.clusters.backends.kube_client import KubeClient

EXEC = "/api/v1/namespaces/consul/pods/pod/exec"


@pytest.fixture
def authority(tmp_path: Path) -> CertificateFiles:
    return CertificateFiles(tmp_path)


def start(tmp_path: Path, url: str, authority: CertificateFiles) -> None:
    """Start a command in a pod, and end it."""
    client = KubeClient("aks", kubeconfig(tmp_path / "kubeconfig", url, authority.certificate, token="t"))
    with client.exec("pod", "consul", "agent", ("python3", "run")):
        pass


@pytest.mark.parametrize(
    ("code", "message", "kind"),
    [
        (403, "pods is forbidden: cannot create resource pods/exec", ForbiddenError),
        (404, 'pods "pod" not found', NotFoundError),
        (500, "container not found", MeshkitError),
        (503, "apiserver is shutting down", UnreachableError),
    ],
)
def test_error_contains_server_message(
    tmp_path: Path, authority: CertificateFiles, code: int, message: str, kind: type[MeshkitError]
) -> None:
    with (
        api_server(authority.issue("server"), {EXEC: status(code, message)}) as url,
        pytest.raises(kind, match="aks: ") as caught,
    ):
        start(tmp_path, url, authority)
    assert message in caught.value.message


def test_connection_times_out(tmp_path: Path, authority: CertificateFiles, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pod_channels, "CONNECT_S", 0.05)
    with raw_server(b"") as url, pytest.raises(UnreachableError, match="can't connect to pod pod"):
        start(tmp_path, url, authority)


def test_untrusted_server_is_rejected(tmp_path: Path, authority: CertificateFiles) -> None:
    (tmp_path / "other").mkdir()
    other = CertificateFiles(tmp_path / "other", "other")
    with api_server(other.issue("server"), {}) as url, pytest.raises(UnreachableError, match="not signed"):
        start(tmp_path, url, authority)


def test_redirect_gets_no_credentials(tmp_path: Path, authority: CertificateFiles) -> None:
    connections: list[socket.socket] = []
    with raw_server(b"", connections) as url:
        answers = {EXEC: (302, url.replace("https", "ws") + EXEC)}
        with api_server(authority.issue("server"), answers) as server, pytest.raises(UnreachableError):
            start(tmp_path, server, authority)
    assert connections == []


def test_quiet_command_sends_pings(
    tmp_path: Path, authority: CertificateFiles, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pod_channels, "PING_S", 0.01)
    frames = iter([b"", ABNF(1, 0, 0, 0, ABNF.OPCODE_BINARY, 0, b"\1late\n").format()])
    with pod_server(authority.issue("server"), bytes, pinged=lambda: next(frames, b"")) as url:
        client = KubeClient("aks", kubeconfig(tmp_path / "kubeconfig", url, authority.certificate, token="t"))
        with client.exec("pod", "consul", "agent", ("sleep", "600")) as execution:
            assert next(execution.lines(time.monotonic() + 10, lambda: False)).endswith(b"late")


PATH = "/api/v1/namespaces/consul/pods/pod/portforward"
CLOSE = ABNF(1, 0, 0, 0, ABNF.OPCODE_CLOSE, 0, b"\x03\xe8").format()
LARGE = "ä" * 3_000_000


def closed(port: int) -> bool:
    """Return whether a connection to the local port is accepted and closed without data."""
    with socket.create_connection(("127.0.0.1", port), timeout=10) as connection:
        try:
            return connection.recv(1) == b""
        except ConnectionResetError:
            return True


def client(tmp_path: Path, url: str, authority: CertificateFiles) -> KubeClient:
    return KubeClient("aks", kubeconfig(tmp_path / "kubeconfig", url, authority.certificate, token="t"))


def send(kube: KubeClient) -> Reply:
    """Send bytes to a port of the pod."""
    return kube.loopback_send("pod", "consul", 9000, b"hello", 5.0)


def get(kube: KubeClient) -> list[str]:
    """Request a page from the pod."""
    return list(kube.loopback_get("pod", "consul", 19000, ("/stats",)))


def request(kube: KubeClient) -> tuple[int, str]:
    """Request a page from the pod, with any status."""
    return kube.pod_get("pod", "consul", 9100)


def report(message: str) -> bytes:
    """Return the frames with which a kubelet ends a port forward after an error."""
    return bytes(ABNF(1, 0, 0, 0, ABNF.OPCODE_BINARY, 0, b"\1" + message.encode()).format() + CLOSE)


def test_connection_closes_when_server_hangs(
    tmp_path: Path, authority: CertificateFiles, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pod_channels, "CONNECT_S", 0.05)
    with raw_server(b"") as url, client(tmp_path, url, authority).forward("pod", "consul", 8501) as port:
        assert closed(port)


def test_connection_closes_when_server_refuses(tmp_path: Path, authority: CertificateFiles) -> None:
    with (
        api_server(authority.issue("server"), {PATH: status(403, "no")}) as url,
        client(tmp_path, url, authority).forward("pod", "consul", 8501) as port,
    ):
        assert closed(port)
        assert closed(port)


def test_connection_closes_when_server_is_untrusted(tmp_path: Path, authority: CertificateFiles) -> None:
    (tmp_path / "other").mkdir()
    other = CertificateFiles(tmp_path / "other", "other")
    with (
        api_server(other.issue("server"), {}) as url,
        client(tmp_path, url, authority).forward("pod", "consul", 8501) as port,
    ):
        assert closed(port)


def test_local_connections_send_without_delay(
    tmp_path: Path, authority: CertificateFiles, monkeypatch: pytest.MonkeyPatch
) -> None:
    options = []

    def serve(_: object, local: socket.socket) -> None:
        with local:
            options.append(bool(local.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)))

    monkeypatch.setattr(pod_channels.Forward, "_serve", serve)
    with raw_server(b"") as url, client(tmp_path, url, authority).forward("pod", "consul", 8501) as port:
        assert closed(port)
    assert options == [True]


def test_whole_reply_can_have_several_parts() -> None:
    ours, theirs = socket.socketpair()
    data = b"x" * (pod_channels.MAX_REPLY_LENGTH + 1)
    with ours, theirs:
        theirs.sendall(data)
        theirs.shutdown(socket.SHUT_WR)
        assert pod_channels.send_to(ours, b"hello", 60, until_closed=True).data == data


def test_exit_closes_listener(tmp_path: Path, authority: CertificateFiles) -> None:
    with raw_server(b"x") as url:
        forward = client(tmp_path, url, authority).forward("pod", "consul", 8501)
    with forward as port:
        assert closed(port)
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", port), timeout=10)


@pytest.mark.parametrize("look", [send, get, request])
@pytest.mark.parametrize(
    ("code", "message", "kind"),
    [
        pytest.param(403, "cannot create resource pods/portforward", ForbiddenError, id="no leave"),
        pytest.param(502, "error dialing backend: connection refused", UnreachableError, id="no kubelet"),
        pytest.param(500, "error dialing backend: No agent available", UnreachableError, id="no tunnel"),
    ],
)
def test_refused_forward_raises_error(  # noqa: PLR0913, PLR0917 - a table
    tmp_path: Path,
    authority: CertificateFiles,
    code: int,
    message: str,
    kind: type[MeshkitError],
    look: Callable[[KubeClient], object],
) -> None:
    with (
        api_server(authority.issue("server"), {PATH: status(code, message)}) as url,
        pytest.raises(kind, match=message),
    ):
        look(client(tmp_path, url, authority))


@pytest.mark.parametrize("look", [send, get])
def test_hanging_forward_raises_error(
    tmp_path: Path, authority: CertificateFiles, monkeypatch: pytest.MonkeyPatch, look: Callable[[KubeClient], object]
) -> None:
    monkeypatch.setattr(pod_channels, "OPEN_S", 0.05)
    with raw_server(b"") as url, pytest.raises(UnreachableError, match="aks: can't connect to pod pod"):
        look(client(tmp_path, url, authority))


def test_reply_time_excludes_connection_to_pod(
    tmp_path: Path, authority: CertificateFiles, monkeypatch: pytest.MonkeyPatch
) -> None:
    clock = FakeClock()
    monkeypatch.setattr(pod_channels, "monotonic", clock.monotonic)

    def answer(piece: bytes) -> bytes:
        clock.advance(0.25)
        return piece.upper()

    with pod_server(authority.issue("server"), answer, opening=lambda: clock.advance(2.5)) as url:
        assert send(client(tmp_path, url, authority)) == Reply(b"HELLO", ended=False, took_s=0.25)


def test_reply_reports_closed_connection(tmp_path: Path, authority: CertificateFiles) -> None:
    with pod_server(authority.issue("server"), lambda _: b"") as url:
        reply = send(client(tmp_path, url, authority))

    assert (reply.data, reply.ended) == (b"", True)


def test_loopback_get_uses_one_connection(tmp_path: Path, authority: CertificateFiles) -> None:
    opened: list[int] = []
    page = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
    with pod_server(authority.issue("server"), lambda _: page, opening=lambda: opened.append(1)) as url:
        assert client(tmp_path, url, authority).loopback_get("pod", "consul", 19000, ("/a", "/b")) == ["ok", "ok"]

    assert opened == [1]


@pytest.mark.parametrize(
    "rest",
    [
        pytest.param(b"Content-Length: 6000000\r\n\r\n%b", id="length"),
        pytest.param(b"Transfer-Encoding: chunked\r\n\r\n5b8d80\r\n%b\r\n0\r\n\r\n", id="chunks"),
        pytest.param(b"\r\n%b", id="until the end of the connection"),
    ],
)
def test_pod_get_returns_status_and_large_body(tmp_path: Path, authority: CertificateFiles, rest: bytes) -> None:
    page = b"HTTP/1.1 404 Not Found\r\n" + rest % LARGE.encode()
    with pod_server(authority.issue("server"), lambda _: page, ending=CLOSE) as url:
        status, body = request(client(tmp_path, url, authority))

    assert (status, len(body), set(body)) == (404, len(LARGE), {"ä"})


@pytest.mark.parametrize(
    ("page", "ending", "kind", "says"),
    [
        pytest.param(b"", CLOSE, NoResponseError, "without a response", id="closed by the pod"),
        pytest.param(b"", report("read: connection reset by peer"), NoResponseError, "without", id="reset by the pod"),
        pytest.param(b"", report("connect: connection refused"), UnreachableError, "refused", id="closed port"),
        pytest.param(b"", report("network namespace is closed"), UnreachableError, "namespace", id="stopped pod"),
        pytest.param(b"", b"", LostConnectionError, "lost the connection to the API server", id="lost API server"),
        pytest.param(b"SSH-2.0\r\n", CLOSE, UnreachableError, "no valid response", id="other protocol"),
        pytest.param(
            b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nx", CLOSE, UnreachableError, "no valid", id="truncated body"
        ),
    ],
)
def test_pod_get_distinguishes_denied_request_from_unreachable_pod(  # noqa: PLR0913, PLR0917 - a table
    tmp_path: Path, authority: CertificateFiles, page: bytes, ending: bytes, kind: type[MeshkitError], says: str
) -> None:
    with (
        pod_server(authority.issue("server"), lambda _: page, ending=ending) as url,
        pytest.raises(MeshkitError) as caught,
    ):
        request(client(tmp_path, url, authority))

    assert type(caught.value) is kind
    assert "port 9100 of pod pod" in caught.value.text
    assert says in f"{caught.value.text} {caught.value.detail}"


def test_pod_get_times_out(tmp_path: Path, authority: CertificateFiles, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(kube_errors, "READ_S", 0.05)
    released = threading.Event()
    with pod_server(authority.issue("server"), lambda _: b"x" * released.wait(10)) as url:
        with pytest.raises(UnreachableError, match=r"port 9100 of pod pod did not respond within 0\.05 s"):
            request(client(tmp_path, url, authority))
        released.set()


def test_quiet_forward_sends_pings(
    tmp_path: Path, authority: CertificateFiles, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pod_channels, "PING_S", 0.01)
    frames = iter([b"", b"", ABNF(1, 0, 0, 0, ABNF.OPCODE_BINARY, 0, b"\0late").format()])
    with (
        pod_server(authority.issue("server"), bytes, pinged=lambda: next(frames, b"")) as url,
        client(tmp_path, url, authority).forward("pod", "consul", 80) as port,
        socket.create_connection(("127.0.0.1", port), timeout=10) as connection,
    ):
        assert connection.recv(100) == b"late"


RESET = struct.pack("ii", 1, 0)
PAGE = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"


@contextmanager
def served(serve: Callable[[socket.socket], None]) -> Iterator[socket.socket]:
    """Return a connection whose other end runs a function."""
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def accept() -> None:
            connection, _ = listener.accept()
            with connection:
                serve(connection)

        thread = threading.Thread(target=accept, daemon=True)
        thread.start()
        with socket.create_connection(listener.getsockname()) as connection:
            yield connection
        thread.join(5)
        assert not thread.is_alive()


def _pages(connection: socket.socket) -> None:
    for _ in range(2):
        connection.recv(4096)
        connection.sendall(PAGE)


def test_get_returns_bodies_in_order() -> None:
    with served(_pages) as connection:
        assert pod_channels.get_from("aks", "pod web", connection, ["/a", "/b"]) == ["ok", "ok"]


@pytest.mark.parametrize("answer", [b"", b"nonsense\r\n\r\n", PAGE.replace(b"200 OK", b"404 Not Found")])
def test_get_fails_for_invalid_response(answer: bytes) -> None:

    def serve(connection: socket.socket) -> None:
        connection.recv(4096)
        connection.sendall(answer)

    with served(serve) as connection, pytest.raises(UnreachableError, match="no valid response from pod web") as caught:
        pod_channels.get_from("aks", "pod web", connection, ["/a"])
    assert ("404" in caught.value.detail) == (b"404" in answer)


def test_get_does_not_reconnect() -> None:

    def serve(connection: socket.socket) -> None:
        connection.recv(4096)
        connection.sendall(PAGE.replace(b"OK\r\n", b"OK\r\nConnection: close\r\n"))

    with served(serve) as connection, pytest.raises(UnreachableError, match="no valid response from pod web"):
        pod_channels.get_from("aks", "pod web", connection, ["/a", "/b"])


def test_send_returns_after_http_header() -> None:
    done = threading.Event()

    def serve(connection: socket.socket) -> None:
        connection.recv(4096)
        connection.sendall(PAGE[:20])
        connection.sendall(PAGE[20:])
        done.wait(5)

    with served(serve) as connection:
        reply = pod_channels.send_to(connection, b"GET / HTTP/1.1\r\n\r\n", 5.0)
        done.set()

    assert (reply.data, reply.ended) == (PAGE, False)


def test_send_returns_first_bytes_of_other_protocols() -> None:

    def serve(connection: socket.socket) -> None:
        connection.sendall(b"\x00\x01")
        connection.recv(4096)

    with served(serve) as connection:
        assert pod_channels.send_to(connection, b"x", 5.0).data == b"\x00\x01"


@pytest.mark.parametrize("reset", [False, True])
def test_send_reports_closed_or_reset_connection(reset: bool) -> None:  # noqa: FBT001 - a column of the table

    def serve(connection: socket.socket) -> None:
        connection.recv(4096)
        if reset:
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)

    with served(serve) as connection:
        reply = pod_channels.send_to(connection, b"x", 5.0)

    assert (reply.data, reply.ended) == (b"", True)


def test_send_times_out() -> None:
    done = threading.Event()

    def serve(connection: socket.socket) -> None:
        connection.recv(4096)
        done.wait(5)

    with served(serve) as connection:
        reply = pod_channels.send_to(connection, b"x", 0.2)
        done.set()

    assert (reply.data, reply.ended) == (b"", False)
    assert reply.took_s >= 0.2
