"""Test the limits and errors of kubeconfigs, and credentials that change."""

from __future__ import annotations

import base64
import json
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from random import Random
from typing import Any
from urllib.parse import parse_qs

import pytest
import yaml

from fakes.servers import CertificateFiles, api_server, kubeconfig, serve_https, status
from fuzz.mutation import mutate
from fuzz.targets import kubeconfigs
from meshkit.base.errors import ForbiddenError, UnreachableError, UsageError
from meshkit.base.yaml import kubeconfig_yaml
from meshkit.clusters.backends.kube_client import KubeClient
from meshkit.clusters.backends.kubeconfig_files import read_contexts

CANARY = "canary-of-a-token"
VERSION = {"/version": (200, '{"gitVersion": "v1.34.4"}')}
NOWHERE = "https://127.0.0.1:1"


@pytest.fixture
def authority(tmp_path: Path) -> CertificateFiles:
    return CertificateFiles(tmp_path)


def test_mutated_kubeconfig_is_read_or_refused_without_quoting_it() -> None:
    chance = Random(1)
    for _ in range(300):
        kubeconfigs.read(mutate(chance, kubeconfigs.SEEDS, kubeconfigs.WORDS))


@pytest.mark.parametrize(
    ("content", "says"),
    [
        pytest.param(f"# Jürgen\ntoken: {CANARY}".encode("cp1252"), "not in UTF-8 or UTF-16", id="encoding"),
        pytest.param(b"[" * 101, "more than 100 levels", id="nesting"),
        pytest.param(b"a: &a %s\nb: [%s]" % (b"x" * 99_999, b"*a," * 400), "more than 32 MiB", id="long aliases"),
        pytest.param(b"a: &a [%s]\nb: [%s]" % (b"x," * 500, b"*a," * 500), "more than 200000 keys", id="many aliases"),
    ],
)
def test_unreadable_kubeconfig_is_named_with_reason(tmp_path: Path, content: bytes, says: str) -> None:
    (tmp_path / "config").write_bytes(content)
    with pytest.raises(UsageError, match=f"{tmp_path}/config.*{says}") as caught:
        read_contexts(str(tmp_path / "config"), strict=True)
    assert CANARY not in f"{caught.value}{caught.value.detail}"


def test_endless_files_are_refused(tmp_path: Path, authority: CertificateFiles) -> None:
    with pytest.raises(UsageError, match="larger than 16 MiB"):
        KubeClient("aks", "/dev/zero")
    with pytest.raises(UsageError, match="tokenFile: the file is larger than 4 MiB"):
        KubeClient("aks", kubeconfig(tmp_path / "config", NOWHERE, authority.certificate, tokenFile="/dev/zero"))


def test_listed_server_has_no_password(tmp_path: Path) -> None:
    path = kubeconfig(tmp_path / "config", f"https://me:{CANARY}@127.0.0.1:1/a?token={CANARY}", tmp_path)
    assert read_contexts(path)[0].server == "https://127.0.0.1:1/a"


@pytest.mark.parametrize(
    "content", [b"", f"{CANARY}\nmore".encode(), CANARY.encode("utf-16"), b"\xff" + CANARY.encode()]
)
def test_damaged_token_file_is_not_quoted(tmp_path: Path, authority: CertificateFiles, content: bytes) -> None:
    (tmp_path / "token").write_bytes(content)
    with pytest.raises(UsageError, match=r"tokenFile (is empty|must contain one line of UTF-8 text)$"):
        KubeClient("aks", kubeconfig(tmp_path / "config", NOWHERE, authority.certificate, tokenFile="token"))


def test_token_file_is_reread_and_may_be_missing_for_a_moment(tmp_path: Path, authority: CertificateFiles) -> None:
    token, seen = tmp_path / "token", list[str]()
    token.write_text("one")
    with api_server(authority.issue("server"), VERSION, knows=lambda who: not seen.append(who)) as url:
        kube = KubeClient("aks", kubeconfig(tmp_path / "config", url, authority.certificate, tokenFile="token"))
        for change in (token.touch, lambda: token.write_text("two"), token.unlink):
            change()
            kube.version()
    assert seen == ["Bearer one", "Bearer two", "Bearer two"]


def test_token_that_server_repeats_is_hidden(tmp_path: Path, authority: CertificateFiles) -> None:
    (tmp_path / "token").write_text(CANARY)
    with api_server(authority.issue("server"), {"/version": status(403, f"{CANARY} is not allowed")}) as url:
        kube = KubeClient("aks", kubeconfig(tmp_path / "config", url, authority.certificate, tokenFile="token"))
        with pytest.raises(ForbiddenError, match=r"^aks: <redacted: credential> is not allowed"):
            kube.version()


def test_written_texts_stay_texts(tmp_path: Path) -> None:
    document = {"texts": ["y", "N", "1e3", "0o17", "-.5e1", "0443", "2030-01-01", "<<"], "other": [1, 1.5, True, None]}
    (tmp_path / "config").write_text(kubeconfig_yaml.dump(document))
    assert kubeconfig_yaml.read(tmp_path / "config") == document


def create_id_token(expires: int) -> str:
    return f"e30.{base64.urlsafe_b64encode(json.dumps({'exp': expires}).encode()).decode().rstrip('=')}.c2ln"


FRESH = create_id_token(99_999_999_999)


@pytest.fixture
def issuer(authority: CertificateFiles) -> Iterator[str]:
    """Run an identity provider that accepts the refresh token CANARY once, with the client's secret in the form."""
    unused = {CANARY}

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self._reply(200, {"token_endpoint": f"https://{self.headers['Host']}/token"})

        def do_POST(self) -> None:
            form = parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())
            if form.get("client_secret") == ["s"] and form["refresh_token"][0] in unused:
                unused.clear()
                self._reply(200, {"id_token": FRESH, "refresh_token": "next"})
            else:
                self._reply(400, form)

        def _reply(self, code: int, body: Any) -> None:
            self.send_response(code)
            self.send_header("Content-Length", str(len(json.dumps(body))))
            self.end_headers()
            self.wfile.write(json.dumps(body).encode())

        def log_message(self, *_: Any) -> None:
            """Disable the request log."""

    with serve_https(Handler, authority.issue("issuer")) as url:
        yield url


def write_oidc(folder: Path, server: str, issuer: str, changes: dict[str, str]) -> str:
    config = {"idp-issuer-url": issuer, "idp-certificate-authority": "ca.crt", "client-id": "i", "client-secret": "s"}
    config |= {"id-token": create_id_token(1), "refresh-token": CANARY} | changes
    return kubeconfig(
        folder / "config", server, folder / "ca.crt", **{"auth-provider": {"name": "oidc", "config": config}}
    )


def test_expired_id_token_is_refreshed_and_saved(tmp_path: Path, authority: CertificateFiles, issuer: str) -> None:
    with api_server(authority.issue("server"), VERSION, knows=lambda who: who == f"Bearer {FRESH}") as url:
        path = write_oidc(tmp_path, url, issuer, {})
        assert KubeClient("aks", path).version() == KubeClient("aks", path).version() == "v1.34.4"
    saved = yaml.safe_load(Path(path).read_text())["users"][0]["user"]["auth-provider"]["config"]
    assert (saved["id-token"], saved["refresh-token"], saved["client-id"]) == (FRESH, "next", "i")


def test_rejected_refresh_token_is_reported(tmp_path: Path, issuer: str) -> None:
    with pytest.raises(ForbiddenError, match=r"rejected the refresh token$"):
        KubeClient("aks", write_oidc(tmp_path, NOWHERE, issuer, {"client-secret": "other"}))


def test_identity_provider_is_verified_without_ca_in_kubeconfig(tmp_path: Path, issuer: str) -> None:
    with pytest.raises(UnreachableError, match="identity provider"):
        KubeClient("aks", write_oidc(tmp_path, NOWHERE, issuer, {"idp-certificate-authority": ""}))


def test_error_names_base64(tmp_path: Path) -> None:
    (tmp_path / "config").write_bytes(
        base64.encodebytes(b"apiVersion: v1\nkind: Config\nclusters: []\ncontexts: []\nusers: []\n")
    )
    with pytest.raises(UsageError, match="looks like base64"):
        kubeconfig_yaml.read(tmp_path / "config")
