"""Test meshkit's settings for the official chart on a real Consul server, with a stand-in for the API server."""

from __future__ import annotations

import base64
import json
import shlex
import subprocess
import uuid
from collections.abc import Iterator
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest
from ports import reserve_port

from fakes.servers import CertificateFiles, api_server
from meshkit.base.model.federation import Datacenter
from meshkit.lab import toolchain
from meshkit.lab.lab_processes import wait_until
from meshkit.mesh.federation.charts.official import official_values

pytestmark = pytest.mark.lab  # for its Consul
TIMEOUT_S = 120
MANAGEMENT = str(uuid.uuid4())
USER_SETTINGS = {"http_config": {"block_endpoints": ["/v1/kv"]}}
JWT = ".".join(base64.urlsafe_b64encode(part).decode().rstrip("=") for part in (b'{"alg":"RS256"}', b"{}", b"-"))


@pytest.fixture(scope="module")
def port(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    """Run a server that reads meshkit's settings after those of a user, and yield its HTTP port."""
    folder = tmp_path_factory.mktemp("consul")
    ports = {name: reserve_port() for name in ("http", "server", "serf_lan")}
    acl = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": MANAGEMENT}}
    unused = dict.fromkeys(("dns", "grpc", "grpc_tls", "serf_wan"), -1)
    chart = {"acl": acl, "disable_update_check": True, "ports": ports | unused}
    (folder / "chart.json").write_text(json.dumps(chart | USER_SETTINGS))
    for name, text in official_values.create_server_settings(Datacenter("a", "a"), None)["data"].items():
        (folder / name).write_text(text)
    command = ["setpriv", "--pdeathsig=KILL", str(toolchain.tool("consul")), "agent", "-dev", f"-config-dir={folder}"]
    log = folder / "log"
    with log.open("w") as file, subprocess.Popen(command, stdout=file) as server:
        try:
            wait_until(lambda: "Consul agent running" in log.read_text(), TIMEOUT_S, "the server")
            wait_until(lambda: send(ports["http"], "GET", "/v1/acl/tokens")[0] == HTTPStatus.OK, TIMEOUT_S, "ACLs")
            yield ports["http"]
        finally:
            server.kill()


def send(port: int, method: str, path: str, body: Any = None, token: str = MANAGEMENT) -> tuple[int, str]:
    with closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_S)) as connection:
        connection.request(method, path, json.dumps(body), {"X-Consul-Token": token})
        response = connection.getresponse()
        return response.status, response.read().decode()


@pytest.mark.parametrize("path", [official_values.ACL_BOOTSTRAP, "/v1/kv/key"])
def test_server_blocks_endpoints_of_meshkit_and_of_user(port: int, path: str) -> None:
    status, text = send(port, "PUT", path)
    assert (status, "blocked" in text) == (HTTPStatus.FORBIDDEN, True)


def describe_account(name: str) -> dict[str, tuple[int, str]]:
    """Return the responses of an API server that takes each token for that of this ServiceAccount."""
    status = {"authenticated": True, "user": {"username": f"system:serviceaccount:shop:{name}", "uid": "1"}}
    review = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "status": status}
    account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name, "namespace": "shop"}}
    return {
        "/apis/authentication.k8s.io/v1/tokenreviews": (HTTPStatus.CREATED, json.dumps(review)),
        f"/api/v1/namespaces/shop/serviceaccounts/{name}": (HTTPStatus.OK, json.dumps(account)),
    }


@pytest.mark.parametrize(
    ("injector", "admitted"),
    [
        pytest.param({}, ["web", "mesh-gateway-ui"], id="default"),
        pytest.param(
            {official_values.SELECTOR_KEY: "serviceaccount.namespace == shop or serviceaccount.name == x"},
            ["web", "mesh-gateway-ui", "default"],
            id="a user's selector that admits all",
        ),
    ],
)
def test_accounts_get_no_identity_of_meshkit(
    port: int, tmp_path: Path, injector: dict[str, str], admitted: list[str]
) -> None:
    authority = CertificateFiles(tmp_path)
    answers: dict[str, tuple[int, str]] = {}
    method = f"method-{len(injector)}"
    (selector,) = shlex.split(official_values.create_login_selector(injector))

    def log_in(name: str) -> int:
        answers.update(describe_account(name))
        return send(port, "POST", "/v1/acl/login", {"AuthMethod": method, "BearerToken": JWT}, token="")[0]

    with api_server(authority.issue("api"), answers) as url:
        config = {"Host": url, "CACert": authority.certificate.read_text(), "ServiceAccountJWT": JWT}
        rule = {"AuthMethod": method, "BindType": "service", "BindName": "${serviceaccount.name}", "Selector": selector}
        for path, body in (
            ("auth-method", {"Name": method, "Type": "kubernetes", "Config": config}),
            ("binding-rule", rule),
        ):
            status, text = send(port, "PUT", f"/v1/acl/{path}", body)
            assert status == HTTPStatus.OK, text
        names = (
            "web",
            "mesh-gateway-ui",
            "default",
            "meshkit-ns-aks-shop-0123456789",
            "mesh-probe-aks",
            "mesh-gateway",
        )
        found = {name: log_in(name) for name in names}
    assert found == {name: HTTPStatus.OK if name in admitted else HTTPStatus.FORBIDDEN for name in names}
