"""Test credential plugins with real programs. Errors must never contain a plugin's stdout, or secrets from stderr."""

from __future__ import annotations

import datetime as dt
import json
import os
import shlex
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
import yaml

from fakes.servers import CertificateFiles, api_server, kubeconfig
from meshkit.base.errors import ForbiddenError, MeshkitError, UnreachableError, UsageError
from meshkit.clusters.backends import credential_plugin, kubeconfig_login
from meshkit.clusters.backends.credential_plugin import redact_stderr
from meshkit.clusters.backends.kube_client import KubeClient

V1 = "client.authentication.k8s.io/v1"
SECRET = "canary-of-a-token"
VERSION = {"/version": (200, '{"gitVersion": "v1.34.4"}')}
NOWHERE = "https://127.0.0.1:1"


@pytest.fixture
def authority(tmp_path: Path) -> CertificateFiles:
    return CertificateFiles(tmp_path)


class Program:
    """A credential plugin that counts its calls and returns a different response to each call."""

    def __init__(self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str = "aws") -> None:
        self.folder = tmp_path / "bin"
        self.folder.mkdir()
        self.name = name
        self._calls = tmp_path / "calls"
        monkeypatch.setenv("PATH", f"{self.folder}{os.pathsep}{os.environ['PATH']}")

    def runs(self, script: str) -> None:
        path = self.folder / self.name
        path.write_text(f"#!/bin/sh\necho call >> {shlex.quote(str(self._calls))}\n{script}\n")
        path.chmod(0o700)

    def answers(self, *statuses: dict[str, str], version: str = V1) -> None:
        for place, status in enumerate(statuses, 1):
            body = {"apiVersion": version, "kind": "ExecCredential", "status": status}
            (self.folder / f"answer-{place}").write_text(json.dumps(body))
        calls, answer = shlex.quote(str(self._calls)), shlex.quote(str(self.folder / "answer"))
        self.runs(f"n=$(wc -l < {calls}); [ $n -gt {len(statuses)} ] && n={len(statuses)}; cat {answer}-$((n))")

    @property
    def calls(self) -> int:
        return len(self._calls.read_text().splitlines()) if self._calls.exists() else 0

    def user(self, **more: Any) -> dict[str, Any]:
        return {"exec": {"apiVersion": V1, "command": self.name, **more}}


@pytest.fixture
def program(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Program:
    return Program(tmp_path, monkeypatch)


def client(tmp_path: Path, server: str, authority: CertificateFiles, user: dict[str, Any]) -> KubeClient:
    return KubeClient("aks", kubeconfig(tmp_path / "kubeconfig", server, authority.certificate, **user))


def failure(tmp_path: Path, authority: CertificateFiles, user: dict[str, Any]) -> MeshkitError:
    """Log in with a plugin that fails, and return the error.

    The error must contain the context and a hint, but not the plugin's token.
    """
    with pytest.raises(MeshkitError) as caught:
        client(tmp_path, NOWHERE, authority, user)
    error = caught.value
    assert error.message.startswith("aks: ")
    assert error.hint
    assert SECRET not in f"{error.message}{error.hint}{error.detail}{error.__cause__!r}{error.__context__!r}"
    return error


def moment(**offset: float) -> str:
    return (dt.datetime.now(dt.UTC) + dt.timedelta(**offset)).isoformat(timespec="microseconds")


def test_token_is_cached_until_expiry(tmp_path: Path, authority: CertificateFiles, program: Program) -> None:
    program.answers({"token": SECRET, "expirationTimestamp": moment(minutes=14)})
    with api_server(authority.issue("server"), VERSION, knows=lambda who: who == f"Bearer {SECRET}") as url:
        kube = client(tmp_path, url, authority, program.user())
        assert {kube.version() for _ in range(5)} == {"v1.34.4"}
    assert program.calls == 1


def test_expired_token_is_renewed(tmp_path: Path, authority: CertificateFiles, program: Program) -> None:
    program.answers({"token": "one", "expirationTimestamp": moment(seconds=-1)}, {"token": "two"})
    asked: list[str] = []
    with api_server(authority.issue("server"), VERSION, knows=lambda who: not asked.append(who)) as url:
        kube = client(tmp_path, url, authority, program.user())
        assert kube.version() == kube.version() == "v1.34.4"
    assert asked == ["Bearer two", "Bearer two"]
    assert program.calls == 2


def test_rejected_token_is_renewed_once(tmp_path: Path, authority: CertificateFiles, program: Program) -> None:
    program.answers({"token": "one"}, {"token": "two"})
    with api_server(authority.issue("server"), VERSION, knows=lambda who: who == "Bearer two") as url:
        assert client(tmp_path, url, authority, program.user()).version() == "v1.34.4"
    assert program.calls == 2


def test_token_that_another_request_discarded_is_renewed(
    tmp_path: Path, authority: CertificateFiles, program: Program
) -> None:
    program.answers({"token": "one"}, {"token": "two"})

    def knows(who: str) -> bool:
        kube._api.discard(first)
        return who == "Bearer two"

    with api_server(authority.issue("server"), VERSION, knows=knows) as url:
        kube = client(tmp_path, url, authority, program.user())
        first = kube._api.get_session()
        assert kube.version() == "v1.34.4"
    assert program.calls == 2


def test_repeatedly_rejected_token_is_error(tmp_path: Path, authority: CertificateFiles, program: Program) -> None:
    program.answers({"token": SECRET})
    with api_server(authority.issue("server"), VERSION, knows=lambda _: False) as url:
        kube = client(tmp_path, url, authority, program.user())
        with pytest.raises(ForbiddenError, match="rejected the credentials"):
            kube.version()
    assert program.calls == 2


def test_rejected_client_certificate_is_renewed(tmp_path: Path, authority: CertificateFiles, program: Program) -> None:

    def status(name: str, **offset: float) -> dict[str, str]:
        certificate, key = authority.issue(name)
        held = {"clientCertificateData": certificate.read_text(), "clientKeyData": key.read_text()}
        return held | {"expirationTimestamp": moment(**offset)}

    program.answers(status("one", minutes=10), status("two", minutes=10))
    seen: list[str] = []

    def knows(who: str) -> bool:
        seen.append(who)
        return who == "two" or len(seen) == 1

    with api_server(authority.issue("server"), VERSION, client_ca=authority.certificate, knows=knows) as url:
        kube = client(tmp_path, url, authority, program.user())
        assert kube.version() == kube.version() == "v1.34.4"
    assert seen == ["one", "one", "two"]
    assert program.calls == 2


@pytest.mark.parametrize(
    ("name", "hint"),
    [
        pytest.param("kubelogin", "az aks install-cli", id="AKS"),
        pytest.param("aws", "docs.aws.amazon.com/cli", id="EKS"),
        pytest.param("aws-iam-authenticator", "aws eks update-kubeconfig", id="EKS, the older way"),
        pytest.param("gke-gcloud-auth-plugin", "gcloud components install gke-gcloud-auth-plugin", id="GKE"),
        pytest.param("/opt/cloud/gke-gcloud-auth-plugin", "gcloud components install", id="by its path"),
        pytest.param("vault-login", "install vault-login and put it on PATH", id="any other"),
    ],
)
def test_missing_plugin_has_install_hint(
    tmp_path: Path, authority: CertificateFiles, monkeypatch: pytest.MonkeyPatch, name: str, hint: str
) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    error = failure(tmp_path, authority, {"exec": {"apiVersion": V1, "command": name}})
    assert isinstance(error, UsageError)
    assert error.message == (
        f"aks: can't log in: credential plugin {name} from the kubeconfig is not installed or not executable"
    )
    assert hint in error.hint


def test_missing_plugin_uses_hint_from_kubeconfig(tmp_path: Path, authority: CertificateFiles) -> None:
    spec = {"apiVersion": V1, "command": "vault-login", "installHint": "see the wiki"}
    assert failure(tmp_path, authority, {"exec": spec}).hint == "see the wiki"


@pytest.mark.parametrize(
    ("script", "says"),
    [
        pytest.param(
            "echo 'session has expired' >&2; echo 'more' >&2; exit 255",
            "failed with exit code 255: session has expired",
            id="one that fails says why in its first line",
        ),
        pytest.param("exit 1", "failed with exit code 1", id="one that fails without a word"),
        pytest.param(
            "printf '\\n\\033[31mtoken eyJhbGciOi.eyJzdWIi.c2lnbmF0dXJl is old\\n' >&2; exit 1",
            "failed with exit code 1: token ... is old",
            id="a token and an escape on stderr are not passed on",
        ),
        pytest.param(f"echo {SECRET}", "returned invalid output", id="garbage"),
        pytest.param("yes", "printed more than the limit of 1 MiB", id="endless output"),
        pytest.param(f"echo {SECRET} >&2; exit 1", "failed with exit code 1: ...", id="an unknown token on stderr"),
        pytest.param(
            "echo 'POST https://me:pw@idp.example.com?client_secret=s3 failed: ExpiredTokenException' >&2; exit 1",
            "failed with exit code 1: POST https://...@idp.example.com?... failed: ExpiredTokenException",
            id="short secrets in a URL",
        ),
        pytest.param("true", "returned invalid output", id="nothing"),
        pytest.param("echo '[]'", "returned invalid output", id="JSON of another form"),
        pytest.param("echo '{\"status\": null}'", "returned invalid output", id="no status"),
        pytest.param("head -c 300000 /dev/urandom", "returned invalid output", id="bytes"),
    ],
)
def test_failed_plugin_is_reported_with_first_line(
    tmp_path: Path, authority: CertificateFiles, program: Program, script: str, says: str
) -> None:
    program.runs(script)
    error = failure(tmp_path, authority, program.user())
    assert isinstance(error, ForbiddenError)
    assert error.message == f"aks: credential plugin aws {says}"
    assert "aws sso login" in error.hint


def test_failed_plugin_prints_nothing(
    tmp_path: Path, authority: CertificateFiles, program: Program, capfd: pytest.CaptureFixture[str]
) -> None:
    program.runs("echo out; echo err >&2; exit 1")
    failure(tmp_path, authority, program.user())
    assert capfd.readouterr() == ("", "")


@pytest.mark.parametrize(
    ("answer", "says"),
    [
        pytest.param((V1, {}), "neither a token nor", id="neither token nor certificate"),
        pytest.param(
            (V1, {"clientCertificateData": SECRET}), "neither a token nor", id="a certificate without its key"
        ),
        pytest.param(
            (f"{V1}beta1", {"token": SECRET}),
            "instead of client.authentication.k8s.io/v1",
            id="another version of the protocol",
        ),
        pytest.param(
            (V1, {"token": SECRET, "expirationTimestamp": "soon"}),
            "returned invalid output",
            id="an end that is no time",
        ),
        pytest.param(
            (V1, {"token": SECRET, "expirationTimestamp": "2026-01-01"}), "returned invalid output", id="a day alone"
        ),
    ],
)
def test_invalid_credential_is_reported(
    tmp_path: Path, authority: CertificateFiles, program: Program, answer: tuple[str, dict[str, str]], says: str
) -> None:
    version, status = answer
    program.answers(status, version=version)
    assert says in failure(tmp_path, authority, program.user()).message


@pytest.mark.usefixtures("zombie_groups")
def test_timeout_is_reported_if_plugin_has_just_ended(
    tmp_path: Path, authority: CertificateFiles, program: Program, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(credential_plugin, "DEADLINE_S", 0.3)
    program.runs("sleep 600")
    assert "did not finish" in failure(tmp_path, authority, program.user()).message


def test_timeout_ends_plugin_and_its_children(
    tmp_path: Path, authority: CertificateFiles, program: Program, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(credential_plugin, "DEADLINE_S", 0.3)
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    program.runs(f"exec 3> {pipe}; sleep 600 & sleep 600")
    error = failure(tmp_path, authority, program.user())
    assert isinstance(error, UnreachableError)
    assert "did not finish within 0.3 s" in error.message
    # The pipe is closed because the plugin and its child have ended.
    os.set_blocking(reader, True)
    assert os.read(reader, 1) == b""
    os.close(reader)


def test_interactive_plugin_is_not_started_without_terminal(
    tmp_path: Path, authority: CertificateFiles, program: Program
) -> None:
    program.answers({"token": "t"})
    error = failure(tmp_path, authority, program.user(interactiveMode="Always"))
    assert "needs a terminal" in error.message
    assert program.calls == 0


def test_plugin_gets_arguments_environment_and_cluster(
    tmp_path: Path, authority: CertificateFiles, program: Program
) -> None:
    told = tmp_path / "told"
    program.runs(f'cat > {told}-stdin; printf "%s %s\\n%s" "$1" "$REGION" "$KUBERNETES_EXEC_INFO" > {told}; exit 1')
    env = [{"name": "REGION", "value": "eu-west-1"}]
    failure(tmp_path, authority, program.user(args=["get-token"], env=env, provideClusterInfo=True))
    first, _, info = told.read_text().partition("\n")
    assert first == "get-token eu-west-1"
    spec = json.loads(info)["spec"]
    assert (spec["interactive"], spec["cluster"]["server"]) == (False, NOWHERE)
    assert Path(f"{told}-stdin").read_text() == ""


def test_relative_command_starts_at_kubeconfig_directory(
    tmp_path: Path, authority: CertificateFiles, program: Program, monkeypatch: pytest.MonkeyPatch
) -> None:
    program.answers({"token": "t"})
    (tmp_path / "elsewhere").mkdir()
    monkeypatch.chdir(tmp_path / "elsewhere")
    client(tmp_path, NOWHERE, authority, {"exec": {"apiVersion": V1, "command": "./bin/aws"}})
    assert program.calls == 1


@pytest.mark.parametrize(
    ("provider", "successor"),
    [("gcp", "gcloud container clusters get-credentials"), ("azure", "az aks get-credentials")],
)
def test_removed_auth_provider_has_replacement_hint(
    tmp_path: Path, authority: CertificateFiles, provider: str, successor: str
) -> None:
    user = {"auth-provider": {"name": provider, "config": {"access-token": SECRET, "cmd-path": "/bin/false"}}}
    error = failure(tmp_path, authority, user)
    assert f"auth-provider {provider}" in error.message
    assert successor in error.hint


def test_login_does_not_change_kubeconfig(tmp_path: Path, authority: CertificateFiles, program: Program) -> None:
    program.answers({"token": SECRET})
    path = Path(kubeconfig(tmp_path / "kubeconfig", NOWHERE, authority.certificate, **program.user()))
    before = path.read_text()
    KubeClient("aks", str(path))
    assert path.read_text() == before
    assert yaml.safe_load(before)["users"][0]["user"] == program.user()


class Terminal:
    """A fake terminal."""

    def isatty(self) -> bool:
        return True

    def fileno(self) -> int:
        raise OSError


@pytest.mark.parametrize("person", [True, False])
def test_plugin_prompts_only_if_allowed(
    tmp_path: Path, authority: CertificateFiles, program: Program, monkeypatch: pytest.MonkeyPatch, *, person: bool
) -> None:
    told = tmp_path / "told"
    program.runs(f'printf "%s" "$KUBERNETES_EXEC_INFO" > {told}; exit 1')
    monkeypatch.setattr("sys.stdin", Terminal())
    monkeypatch.setattr("sys.stderr", Terminal())
    path = kubeconfig(tmp_path / "kubeconfig", NOWHERE, authority.certificate, **program.user())
    with pytest.raises(ForbiddenError):
        KubeClient("aks", path, person=person)
    assert json.loads(told.read_text())["spec"]["interactive"] is person


CREDENTIAL = '{"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": {"token": "t"}}'


def context(path: Path, script: str) -> str:
    """Create a kubeconfig for a context that runs a shell script to log in."""
    login = path.with_suffix(".sh")
    login.write_text(f"#!/bin/sh\n{script}\n")
    login.chmod(0o700)
    user = {"exec": {"apiVersion": "client.authentication.k8s.io/v1", "command": str(login)}}
    entry = {"cluster": "c", "user": "u"}
    path.write_text(
        yaml.safe_dump(
            {
                "contexts": [{"name": path.name, "context": entry}],
                "clusters": [{"name": "c", "cluster": {"server": "https://127.0.0.1:1"}}],
                "users": [{"name": "u", "user": user}],
            }
        )
    )
    return str(path)


def test_login_error_is_reported_for_its_context_only(tmp_path: Path) -> None:
    started, answer = tmp_path / "started", tmp_path / "answer"
    os.mkfifo(started)
    os.mkfifo(answer)
    slow = context(tmp_path / "aks", f"echo > '{started}'; cat '{answer}'")
    failing = context(tmp_path / "eks", "echo 'session has expired' >&2; exit 1")
    with ThreadPoolExecutor(1) as pool:
        client = pool.submit(kubeconfig_login.load, "aks", slow)
        started.read_text()
        try:
            with pytest.raises(ForbiddenError, match=r"eks: .*session has expired"):
                kubeconfig_login.load("eks", failing)
        finally:
            answer.write_text(CREDENTIAL)
        assert client.result().get_session().headers == (("Authorization", "Bearer t"),)


@pytest.mark.parametrize("secret", ["hunter2", "xKqPzt", "493817", "pa$$word", "ab-3f9c"])
def test_short_word_that_is_not_language_is_hidden(secret: str) -> None:
    assert redact_stderr(f"refused {secret} for you".encode()) == ["refused ... for you"]


@pytest.mark.parametrize("form", ["password: %s is wrong", "password '%s' is wrong", "pin=%s"])
def test_plain_word_after_a_label_is_hidden(form: str) -> None:
    assert "fish" not in redact_stderr((form % "fish").encode())[0]


def test_plain_word_that_the_plugin_received_or_printed_is_hidden() -> None:
    assert redact_stderr(b"cat and dog in catalog", b'{"status": {"token": "dog', ["cat", ""]) == [
        "... and ... in catalog"
    ]


@pytest.mark.parametrize(
    "line",
    [
        "Error when retrieving token from sso: Token has expired and refresh failed",
        "An error occurred (AccessDenied) when calling the AssumeRole operation in eu-west-1",
        "AADSTS700082: The refresh token has expired. Run 'az login'",
        "oauth2: 401 invalid_grant, x509: unknown authority, apiVersion v1beta1",
        "Sitzung ungültig",
    ],
)
def test_explanation_is_kept(line: str) -> None:
    assert redact_stderr(line.encode()) == [line]
