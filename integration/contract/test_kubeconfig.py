"""Give the same kubeconfig to meshkit and to kubectl, and compare the requests that a server on loopback gets."""

from __future__ import annotations

import base64
import json
import os
import ssl
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from string import Template
from typing import Any

import pytest
import yaml

from fakes.servers import CertificateFiles
from fakes.strict_tls import make_strict
from meshkit.base.errors import MeshkitError
from meshkit.clusters.backends.helm_client import HelmClient
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.lab import toolchain

CANARY = "canary-4711"
FILE = """\
apiVersion: v1
kind: Config
clusters:
- name: c
  cluster: {%s}
contexts:
- name: one
  context: {cluster: c, user: u}
users:
- name: u
  user: {%s}
"""
CLUSTER, USER = "server: '$https', certificate-authority: ca.crt", f"token: {CANARY}"
EXEC = "exec: {apiVersion: client.authentication.k8s.io/v1beta1, command: ./login, %s}"
PLUGIN = """\
#!/bin/sh
echo "$KUBERNETES_EXEC_INFO" > "$0.info"
printf '{"apiVersion": "client.authentication.k8s.io/v1beta1", "kind": "ExecCredential", "status": {"token": "%s"}}' \
    "login-$1-$V"
"""
IMPERSONATION = "as: jürgen, as-uid: '7', as-groups: [a, 'b,c'], as-user-extra: {'acme.com/a b%': [x, z]}"
ID_TOKEN = "e30." + base64.urlsafe_b64encode(b'{"exp": 99999999999}').decode().rstrip("=") + ".c2ln"


def create(user: str = USER, cluster: str = CLUSTER) -> str:
    return FILE % (cluster, user)


ACCEPTED: dict[str, str | list[str]] = {
    "token": create(),
    "null and empty fields": create(f"{USER}, exec: null, client-key-data: null, client-certificate: '', as: ~"),
    "unknown fields": create(f"{USER}, Token: other, color: [1]") + "preferences: {}\nextensions: null\nother: 5\n",
    "repeated key": create(f"token: first, {USER}"),
    "second document": "---\n" + create() + "---\n" + create("token: other"),
    "no kind": create().removeprefix("apiVersion: v1\nkind: Config\n"),
    "tab at the end of a line": create().replace("Config", "Config\t"),
    "merge key": f"base: &base {{{USER}}}\n" + create("<<: *base"),
    "token like a date": create("token: 2024-01-01"),
    "token file": create("tokenFile: ./token"),
    "token and token file": create(f"{USER}, tokenFile: token"),
    "token and missing token file": create(f"{USER}, tokenFile: missing"),
    "password": create("username: jürgen, password: 'a:b'"),
    "certificate files": create("client-certificate: jane.crt, client-key: ../files/jane.key"),
    "certificate data and token": create(f"{USER}, client-certificate-data: $jane_crt, client-key-data: $jane_key"),
    "key without certificate": create(f"{USER}, client-key: jane.key"),
    "plugin": create(EXEC % "args: [a], env: [{name: V, value: b}]"),
    "plugin with null values": create(EXEC % "args: [null], env: [{name: V}], installHint: null"),
    "plugin and token": create(f"{USER}, {EXEC % ''}"),
    "plugin and certificate": create(f"client-certificate: jane.crt, client-key: jane.key, {EXEC % ''}"),
    "oidc": create(
        f"auth-provider: {{name: oidc, config: {{id-token: {ID_TOKEN}, client-id: a, idp-issuer-url: '$https'}}}}"
    ),
    "impersonation": create(f"{USER}, {IMPERSONATION}"),
    "http": create(f"{USER}, {IMPERSONATION}", "server: '$http'"),
    "http and plugin": create(EXEC % "", "server: '$http'"),
    "http through a proxy": create(f"{USER}, {IMPERSONATION}", "server: 'http://127.0.0.1:1', proxy-url: '$http'"),
    "no scheme": create(cluster="server: '$address', certificate-authority: ca.crt"),
    "path": create(cluster=CLUSTER.replace("$https", "$https/k8s/clusters/c-1/?a=b")),
    "password in the URL": create(cluster=CLUSTER.replace("$https", "HTTPS://me:p%40w@$tls_address")),
    "insecure": create(cluster="server: '$https', insecure-skip-tls-verify: yes"),
    "server name": create(cluster=CLUSTER.replace("$https", "$other_name") + ", tls-server-name: 127.0.0.9"),
    "CA data": create(cluster="server: '$https', certificate-authority-data: $ca_crt"),
    "CA bundle with comments": create(cluster=CLUSTER.replace("ca.crt", "bundle.crt")),
    "server's certificate as CA": create(cluster=CLUSTER.replace("ca.crt", "server.crt")),
    "first file wins": [create(), create("token: other, as: other", "server: 'https://127.0.0.1:1'")],
    "entries in several files": ["", create().partition("users:")[0], create(cluster="server: other")],
}
REFUSED: dict[str, str | list[str]] = {
    "syntax": create(f"{USER}, ["),
    "other kind": create().replace("Config", "Pod"),
    "repeated name": create() + "- {name: u, user: {token: other}}\n",
    "number as token": create("token: 0123"),
    "text as Boolean": create(cluster="server: '$https', insecure-skip-tls-verify: 'false'"),
    "line break in token": create(f'token: "{CANARY}\\n"'),
    "missing token file": create(f"tokenFile: {CANARY}"),
    "token and password": create(f"{USER}, username: me, password: {CANARY}"),
    "groups without user": create(f"{USER}, as-groups: [a]"),
    "certificate without key": create("client-certificate: jane.crt"),
    "key of another certificate": create("client-certificate: jane.crt, client-key: server.key"),
    "key is not base64": create(f"client-certificate: jane.crt, client-key-data: {CANARY}x"),
    "plugin without command": create("exec: {apiVersion: client.authentication.k8s.io/v1beta1}"),
    "plugin without version": create("exec: {command: ./login}"),
    "plugin with text as variable": create(EXEC % f"env: [V={CANARY}]"),
    "unknown provider": create("auth-provider: {name: other}"),
    "CA twice": create(cluster=f"{CLUSTER}, certificate-authority-data: $ca_crt"),
    "CA and insecure": create(cluster=f"{CLUSTER}, insecure-skip-tls-verify: true"),
    "CA placeholder": create(cluster="server: '$https', certificate-authority-data: DATA+OMITTED"),
    "other CA": create(cluster=CLUSTER.replace("ca.crt", "other.crt")),
    "system's CAs": create(cluster="server: '$https'"),
    "other server name": create(cluster=f"{CLUSTER}, tls-server-name: server"),
    "invalid port": create(cluster=f"server: 'https://me:{CANARY}'"),
    "damaged second file": [create(), f"{USER}: ["],
}
ENCODINGS: dict[str, Callable[[str], bytes]] = {
    "UTF-8 with BOM": lambda text: text.encode("utf-8-sig"),
    "PowerShell": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "UTF-16 big-endian": lambda text: f"\ufeff{text}".encode("utf-16-be"),
    "JSON with tabs": lambda text: json.dumps(yaml.safe_load(text), indent="\t").encode(),
}

Request = tuple[str, str, list[tuple[str, str]]]
"""A request's path, the name in its client certificate, and the headers that say who the user is."""


@contextmanager
def serve(requests: list[Request], certificate: tuple[Path, Path] | None) -> Iterator[str]:
    """Run a server that records requests, and yield its address."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            peer = (self.connection.getpeercert() if certificate else None) or {}
            headers = [(name.lower(), value) for name, value in self.headers.items()]
            identity = sorted(each for each in headers if each[0].startswith(("authorization", "impersonate")))
            requests.append((self.path.partition("?")[0], str(peer.get("subject", "")), identity))
            body = b'{"major": "1", "minor": "34", "gitVersion": "v1.34.4"}'
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_: Any) -> None:
            """Disable the request log."""

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        if certificate:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(*certificate)
            context.load_verify_locations(certificate[0].with_name("ca.crt"))
            context.verify_mode = ssl.CERT_OPTIONAL
            server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield f"127.0.0.1:{server.server_port}"
        server.shutdown()


class Bench:
    """Servers, and the files that kubeconfigs name. The CA has no key identifiers, like those of older EKS clusters."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder, self._requests = folder, list[Request]()
        ca = CertificateFiles(folder, key_identifiers=False)
        ca.issue("jane")
        other = CertificateFiles(folder, "other").certificate.read_text()
        damaged = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"
        (folder / "bundle.crt").write_text(f"# Tanúsítvány\n{other}{damaged}{ca.certificate.read_text()}", "utf-8")
        (folder / "token").write_bytes(b"from-file\r\n")
        (folder / "login").write_text(PLUGIN)
        (folder / "login").chmod(0o700)
        plain, tls, named = (
            stack.enter_context(serve(self._requests, certificate))
            for certificate in (None, ca.issue("server"), ca.issue("named", address="127.0.0.9"))
        )
        self._values = {"address": plain, "http": f"http://{plain}", "tls_address": tls, "https": f"https://{tls}"}
        self._values["other_name"] = f"https://{named}"
        for name in ("ca.crt", "jane.crt", "jane.key"):
            self._values[name.replace(".", "_")] = base64.b64encode((folder / name).read_bytes()).decode()

    def write(self, texts: str | list[str], encode: Callable[[str], bytes] = str.encode) -> str:
        """Write kubeconfigs, and return a value for KUBECONFIG that also has a missing file."""
        paths = [str(self.folder / "missing")]
        for place, text in enumerate([texts] if isinstance(texts, str) else texts):
            paths.append(str(self.folder / f"config-{place}"))
            Path(paths[-1]).write_bytes(encode(Template(text).substitute(self._values)))
        return os.pathsep.join(paths)

    def ask_kubectl(self, files: str) -> list[Request]:
        self._requests.clear()
        command = [toolchain.tool("kubectl"), "--context", "one", "version"]
        environment = {"KUBECONFIG": files, "HOME": str(self.folder), "PATH": os.environ["PATH"]}
        subprocess.run(command, env=environment, stdin=subprocess.DEVNULL, capture_output=True, check=False)
        return list(self._requests)

    def ask_meshkit(self, files: str, call: Callable[[KubeClient], object] = KubeClient.version) -> list[Request]:
        self._requests.clear()
        call(KubeClient("one", files, person=False))
        return list(self._requests)


@pytest.fixture(scope="module")
def bench(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Bench]:
    with ExitStack() as stack:
        yield Bench(tmp_path_factory.mktemp("files", numbered=False), stack)


@pytest.fixture(autouse=True)
def strict(monkeypatch: pytest.MonkeyPatch) -> None:
    make_strict(monkeypatch)


@pytest.mark.parametrize("name", ACCEPTED)
def test_request_is_same_as_kubectls(bench: Bench, name: str) -> None:
    files = bench.write(ACCEPTED[name])
    assert bench.ask_meshkit(files) == bench.ask_kubectl(files) != []


@pytest.mark.parametrize("name", ENCODINGS)
def test_encoding_is_read_as_by_kubectl(bench: Bench, name: str) -> None:
    files = bench.write(ACCEPTED["impersonation"], ENCODINGS[name])
    assert bench.ask_meshkit(files) == bench.ask_kubectl(files) != []


@pytest.mark.parametrize("name", REFUSED)
def test_file_that_kubectl_refuses_is_refused_without_quoting_it(bench: Bench, name: str) -> None:
    files = bench.write(REFUSED[name])
    assert bench.ask_kubectl(files) == []
    with pytest.raises(MeshkitError) as caught:
        bench.ask_meshkit(files)
    assert caught.value.hint
    assert CANARY not in f"{caught.value}{caught.value.hint}{caught.value.detail}{caught.value.__cause__!r}"


@pytest.mark.parametrize("name", ["impersonation", "certificate data and token", "http", "path", "server name"])
def test_websocket_has_identity_of_kubectls_request(bench: Bench, name: str) -> None:
    def run_command(kube: KubeClient) -> None:
        with suppress(MeshkitError), kube.exec("p", "n", "main", ["true"]):  # the server refuses WebSockets
            pass

    files = bench.write(ACCEPTED[name])
    ((path, *identity),) = bench.ask_kubectl(files)
    expected = (path.replace("/version", "/api/v1/namespaces/n/pods/p/exec"), *identity)
    assert bench.ask_meshkit(files, run_command) == [expected]


def test_plugin_gets_same_cluster_as_from_kubectl(bench: Bench) -> None:
    extension = "extensions: [{name: client.authentication.k8s.io/exec, extension: {audience: a}}]"
    files = bench.write(create(EXEC % "provideClusterInfo: true", f"{CLUSTER}, {extension}"))
    infos = []
    for ask in (bench.ask_meshkit, bench.ask_kubectl):
        (bench.folder / "login.info").unlink(missing_ok=True)
        ask(files)
        infos.append(json.loads((bench.folder / "login.info").read_text()))
    assert infos[0] == infos[1]


def test_helm_has_same_identity_despite_its_variables(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    def run_helm(_: KubeClient) -> None:
        with suppress(MeshkitError):  # the server has no releases
            HelmClient("one", executable=str(toolchain.tool("helm")), kubeconfig=files).release("consul", "consul")

    files = bench.write(ACCEPTED["impersonation"])
    for name in ("TOKEN", "ASUSER", "ASGROUPS"):
        monkeypatch.setenv(f"HELM_KUBE{name}", "other")
    monkeypatch.setenv("HELM_KUBEAPISERVER", f"{KubeClient('one', files).server}/other")
    assert bench.ask_meshkit(files, run_helm)[:1] == bench.ask_kubectl(files) != []
