"""Test reading the keys for JWTs from an issuer's HTTPS server."""

import json
import select
import socket
import ssl
import threading
from functools import partial
from http.server import HTTPServer, SimpleHTTPRequestHandler

import pytest

from meshkit.base.pod.log import ProgramError
from meshkit.base.pod.pod_http import trust_ca_text
from meshkit.services.expose.pod import view_readers
from meshkit.services.expose.pod.agent_state import SharedState
from meshkit.services.expose.pod.proxy_names import SHARED_VARIABLE
from probes import responders
from probes.pod import tls

KEYS = {"keys": [{"kty": "OKP", "x": "public"}]}


@pytest.fixture
def issuer(tmp_path, monkeypatch):
    pair, context = tls.issue("localhost"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    (tmp_path / "server.pem").write_text(pair.certificate + pair.key)
    context.load_cert_chain(tmp_path / "server.pem")
    (tmp_path / "server.pem").unlink()
    trust = trust_ca_text(tls.ca())
    monkeypatch.setattr(ssl, "create_default_context", lambda: trust.context)
    monkeypatch.setenv("no_proxy", "localhost")
    monkeypatch.setattr(view_readers, "KEYS_S", 0)
    with HTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=tmp_path)) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        url = f"https://localhost:{server.server_port}"
        (tmp_path / ".well-known").mkdir()
        (tmp_path / ".well-known/openid-configuration").write_text(json.dumps({"jwks_uri": f"{url}/keys"}))
        (tmp_path / "keys").write_text(json.dumps(KEYS))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield url
        server.shutdown()


@pytest.mark.parametrize("keys", ["", "{}/keys"], ids=["OpenID configuration", "URL"])
def test_keys_are_read_and_outlast_bad_response(issuer, tmp_path, keys):
    state = SharedState()
    state.update_view(config={"exports": [{"name": "api", "jwt": {"issuer": issuer, "keys": keys.format(issuer)}}]})
    read = view_readers.KeyReader(state)
    read()
    assert json.loads(state.get().view.jwks["api"]) == KEYS
    (tmp_path / "keys").write_text('{"keys": []}')
    with pytest.raises(ProgramError, match="can't read the keys"):
        read()
    assert json.loads(state.get().view.jwks["api"]) == KEYS


def read_keys(issuer, path):
    state = SharedState()
    state.update_view(config={"exports": [{"name": "api", "jwt": {"issuer": issuer, "keys": issuer + path}}]})
    view_readers.KeyReader(state)()
    return json.loads(state.get().view.jwks["api"])


def test_download_follows_redirect(issuer, tmp_path):
    (tmp_path / "moved").mkdir()  # the server redirects to the path with a slash
    (tmp_path / "moved/index.html").write_text(json.dumps(KEYS))
    assert read_keys(issuer, "/moved") == KEYS


def test_download_uses_proxy_of_environment(issuer, monkeypatch):
    requests = []

    def relay(caller):
        requests.append(caller.recv(4096))
        with socket.create_connection(("127.0.0.1", int(issuer.rpartition(":")[2]))) as server:
            caller.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
            other = {caller: server, server: caller}
            while data := (ready := select.select(other, [], [])[0][0]).recv(4096):
                other[ready].sendall(data)

    with responders.tcp(relay) as port:
        monkeypatch.setenv("no_proxy", "")
        monkeypatch.setenv("https_proxy", f"http://a:b@127.0.0.1:{port}")
        assert read_keys(issuer, "/keys") == KEYS
    assert requests[0].startswith(b"CONNECT localhost:")
    assert b"Proxy-Authorization: Basic YTpi" in requests[0]


@pytest.mark.parametrize(("shared", "requests"), [("", 3), ("true", 1)])
def test_only_dedicated_proxies_look_for_services_without_label(monkeypatch, shared, requests):
    sent = []
    monkeypatch.setenv(SHARED_VARIABLE, shared)
    monkeypatch.setattr(view_readers, "list_services", lambda **selectors: sent.append(selectors) or {})
    state = SharedState()
    state.update_view(config={"imports": [{"name": name, "service": name} for name in ("a", "b")]})
    view_readers.ServiceReader(state)()
    assert (len(sent), state.get().view.services) == (requests, {"a": {}, "b": {}})
