"""Test that the official library sends each REST request of the Kubernetes client, and adds no behavior."""

from __future__ import annotations

import atexit
import json
import logging
import threading
import traceback
from collections.abc import Iterator
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest
from kubernetes.client import ApiClient

from fakes.servers import CertificateFiles, kubeconfig, serve_https
from meshkit.base.errors import MeshkitError
from meshkit.clusters.backends.client_protocols import Permission, Ref
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.mesh.pki.secret_types import GossipKey

TOKEN = "canary-of-a-token"
CONTENT = "canary-in-a-secret"
REF = Ref("Secret", "one", "consul")
SECRET = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "one"}, "stringData": {"key": CONTENT}}
ANSWER = SECRET | {"items": [], "status": {"allowed": True, "token": ""}}
CALLS = {
    "version": (),
    "api_groups": (),
    "list_namespaced_kinds": ("apps", "v1"),
    "clock": (),
    "can": (Permission("get", "secrets"),),
    "request_token": ("account", "consul", "audience"),
    "get": (REF,),
    "list": ("Secret",),
    "list_metadata": ("Secret",),
    "validate": (SECRET,),
    "locate": (SECRET, "consul"),
    "preview_patch": (REF, SECRET),
    "create": (SECRET,),
    "apply": (SECRET,),
    "patch": (REF, SECRET),
    "delete": (REF,),
    "logs": ("pod", "consul", "main"),
    "history": ("pod", "consul", "main", 60.0),
}
WEBSOCKETS = {"exec", "forward", "loopback_get", "loopback_send", "pod_get"}


@dataclass
class Server:
    """An API server that records its requests, and has the same response for all of them."""

    kubeconfig: str = ""
    status: int = 200
    headers: dict[str, str] = field(default_factory=dict)
    requests: list[tuple[str, str]] = field(default_factory=list)

    def connect(self) -> KubeClient:
        return KubeClient("aks", self.kubeconfig)


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    state = Server()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            state.requests.append((self.command, self.path))
            self.send_response(state.status)
            body = json.dumps(ANSWER if state.status == 200 else {"message": "refused"}).encode()
            for name, value in (state.headers | {"Content-Length": str(len(body))}).items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(body)

        do_POST = do_PATCH = do_DELETE = do_GET  # noqa: N815 - the names that http.server looks for

        def log_message(self, *_: Any) -> None:
            """Disable the request log."""

    authority = CertificateFiles(tmp_path)
    with serve_https(Handler, authority.issue("server")) as url:
        state.kubeconfig = kubeconfig(tmp_path / "kubeconfig", url, authority.certificate, token=TOKEN)
        yield state


def test_table_has_each_method_of_the_client() -> None:
    methods = {name for name, value in vars(KubeClient).items() if callable(value) and not name.startswith("_")}
    assert methods == CALLS.keys() | WEBSOCKETS


@pytest.mark.parametrize("name", CALLS)
def test_library_sends_each_request(server: Server, monkeypatch: pytest.MonkeyPatch, name: str) -> None:
    sent = []
    call_api = ApiClient.call_api

    def record(self: ApiClient, method: str, url: str, **options: Any) -> Any:
        sent.append((method, url.removeprefix(self.configuration.host)))
        return call_api(self, method, url, **options)

    monkeypatch.setattr(ApiClient, "call_api", record)
    getattr(server.connect(), name)(*CALLS[name])
    assert sent
    assert sent == server.requests


def test_selector_arrives_unchanged(server: Server) -> None:
    selector = "a/b in (c, d),e!=f+g&h=%41#ü"
    server.connect().list("Pod", selector=selector)
    ((_, path),) = server.requests
    assert parse_qs(urlsplit(path).query)["labelSelector"] == [selector]


@pytest.mark.parametrize("name", ["get", "create"])
@pytest.mark.parametrize(
    ("status", "headers", "text"),
    [
        pytest.param(307, {"Location": "/login"}, "redirected", id="a redirect"),
        pytest.param(302, {"Location": "//["}, "redirected", id="an invalid redirect"),
        pytest.param(413, {"Retry-After": "0"}, "refused", id="a status that urllib3 would retry"),
        pytest.param(503, {}, "refused", id="an unavailable server"),
    ],
)
def test_library_neither_retries_nor_redirects(server, name, status, headers, text) -> None:
    server.status = status
    server.headers = headers
    with pytest.raises(MeshkitError, match=text):
        getattr(server.connect(), name)(*CALLS[name])
    assert len(server.requests) == 1


def test_logs_and_errors_contain_no_secrets(server: Server, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.DEBUG)
    kube = server.connect()
    assert kube.create(SECRET)["stringData"] == {"key": CONTENT}
    server.status = 422
    server.headers = {"Set-Cookie": TOKEN}
    with pytest.raises(MeshkitError) as caught:
        kube.create(SECRET)
    assert "POST /api/v1/secrets" in caplog.text
    assert "canary" not in caplog.text + "".join(traceback.format_exception(caught.value))


def test_object_that_hides_a_secret_is_not_sent(server: Server) -> None:
    with pytest.raises(TypeError):
        server.connect().patch(REF, {"stringData": {"key": GossipKey.create()}})
    assert server.requests == []


def test_client_has_no_thread_pool_or_exit_handler(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    started = []
    start = threading.Thread.start

    def record(thread: threading.Thread) -> None:
        started.append(threading.current_thread())
        start(thread)

    server.connect().version()  # the first pool of a process registers the exit handler of weakref
    handlers = []
    monkeypatch.setattr(atexit, "register", handlers.append)
    monkeypatch.setattr(threading.Thread, "start", record)
    server.connect().version()
    assert handlers == []
    assert threading.current_thread() not in started
