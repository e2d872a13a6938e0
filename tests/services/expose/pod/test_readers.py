"""Test reading the keys for JWTs from an issuer's HTTPS server."""

import json
import ssl
import threading
from functools import partial
from http.server import HTTPServer, SimpleHTTPRequestHandler
from urllib.request import HTTPSHandler, ProxyHandler, build_opener

import pytest

from meshkit.base.pod.client import trust_ca_text
from meshkit.base.pod.errors import ProgramError
from meshkit.services.expose.pod import readers
from meshkit.services.expose.pod.names import SHARED_VARIABLE
from meshkit.services.expose.pod.state import SharedState
from probes.pod import tls

KEYS = {"keys": [{"kty": "OKP", "x": "public"}]}


@pytest.fixture
def issuer(tmp_path, monkeypatch):
    pair, context = tls.issue("localhost"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    (tmp_path / "server.pem").write_text(pair.certificate + pair.key)
    context.load_cert_chain(tmp_path / "server.pem")
    (tmp_path / "server.pem").unlink()
    monkeypatch.setattr(
        readers, "urlopen", build_opener(ProxyHandler({}), HTTPSHandler(context=trust_ca_text(tls.ca()).context)).open
    )
    monkeypatch.setattr(readers, "KEYS_S", 0)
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
    read = readers.KeyReader(state)
    read()
    assert json.loads(state.get().view.jwks["api"]) == KEYS
    (tmp_path / "keys").write_text('{"keys": []}')
    with pytest.raises(ProgramError, match="can't read the keys"):
        read()
    assert json.loads(state.get().view.jwks["api"]) == KEYS


@pytest.mark.parametrize(("shared", "requests"), [("", 3), ("true", 1)])
def test_only_dedicated_proxies_look_for_services_without_label(monkeypatch, shared, requests):
    sent = []
    monkeypatch.setenv(SHARED_VARIABLE, shared)
    monkeypatch.setattr(readers, "list_services", lambda **selectors: sent.append(selectors) or {})
    state = SharedState()
    state.update_view(config={"imports": [{"name": name, "service": name} for name in ("a", "b")]})
    readers.ServiceReader(state)()
    assert (len(sent), state.get().view.services) == (requests, {"a": {}, "b": {}})
