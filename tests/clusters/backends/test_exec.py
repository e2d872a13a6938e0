"""Test commands in pods with invalid and failing API servers."""

from __future__ import annotations

import socket
import time
from pathlib import Path

import pytest
from websocket import ABNF

from fakes.servers import CertificateFiles, api_server, kubeconfig, pod_server, raw_server, status
from meshkit.base.errors import ForbiddenError, MeshkitError, NotFoundError, UnreachableError
from meshkit.clusters.backends import channel
from meshkit.clusters.backends.kube import KubeClient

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
    monkeypatch.setattr(channel, "CONNECT_S", 0.05)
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
    monkeypatch.setattr(channel, "PING_S", 0.01)
    frames = iter([b"", ABNF(1, 0, 0, 0, ABNF.OPCODE_BINARY, 0, b"\1late\n").format()])
    with pod_server(authority.issue("server"), bytes, pinged=lambda: next(frames, b"")) as url:
        client = KubeClient("aks", kubeconfig(tmp_path / "kubeconfig", url, authority.certificate, token="t"))
        with client.exec("pod", "consul", "agent", ("sleep", "600")) as execution:
            assert next(execution.lines(time.monotonic() + 10, lambda: False)).endswith(b"late")
