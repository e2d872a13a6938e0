"""Run every command with real backends on damaged inputs that contain a secret, and look for it in the output."""

from __future__ import annotations

import json
import re
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import typer

from fakes.federation import FakeFederation
from fakes.servers import CertificateFiles, api_server
from meshkit.base.errors import MeshkitError
from meshkit.cli.app import app
from meshkit.lab import lab, lab_preflight, packages, toolchain
from meshkit.mesh.federation import runner

Meshkit = Callable[..., Any]

CANARY = "canary7c1f09d2b4e6a8350fed"
"""A token without a known form, which no pattern finds."""

LEAK = re.compile(f"{CANARY[6:18]}|[\x07\x1b\x9b]")

ARGUMENTS = {
    "federate": "aks eks --chart light --dry-run",
    "render": "aks eks --chart light",
    "trace": "aks/web eks/api",
    "deploy apply": "--heal --context aks",
    "deploy rollback": "api --yes",
    "deploy delete": "api --yes",
    "expose create": "eks/shop/api --to aks",
    "expose delete": "api --yes",
    "site add": "warehouse --via eks",
    "site run": "input",
    "site remove": "warehouse --yes",
    "drain": "eks",
    "undrain": "eks",
    "shift": "api eks=1",
    "allow": "web api",
    "deny": "web api",
    "intentions delete": "web api",
    "failover set": "api --to eks",
    "failover delete": "api",
    "probe run": "aks eks",
    "probe bandwidth": "aks eks --yes",
    "probe watch": "aks eks",
    "probe import": "input",
    "promote": "eks --yes",
    "consul": "members",
    "upgrade": "--dry-run",
    "rotate": "gossip-key",
    "backup create": "new.backup",
    "backup inspect": "input",
    "restore": "input --yes",
    "recover": "eks --context eks --backup input --yes",
    "leave": "eks --yes",
    "destroy": "--yes",
    "ca export": "new.key",
    "ca import": "input",
    "demo": "--app-only",
    "lab load": "input",
    **dict.fromkeys(("lab stop", "lab start"), "one-1"),
    **dict.fromkeys(("lab up", "lab link", "lab cut", "lab heal"), "one two"),
}
SEPARATE = ("lab", "ui")
"""Commands that have their own tests, because they start clusters or don't end."""

USERS = {
    "null field": f"{{token: {CANARY}, exec: null, auth-provider: null}}",
    "invalid YAML": f'{{token: "{CANARY}\\q',
    "YAML tag": f"{{token: !{CANARY} x}}",
    "line break in token": f'{{token: "{CANARY}\\nx"}}',
    "binary token file": "{tokenFile: input}",
}
LOGINS = {
    "cut output": f"""printf '{{"status": {{"token": "{CANARY}'""",
    "token on stderr": f"echo {CANARY}; echo 'refused {CANARY} \033]0;title\007' >&2; exit 1",
}


def list_commands(command: Any, path: tuple[str, ...] = ()) -> Iterator[list[str]]:
    """Yield each command with its arguments, and with JSON output if it has that."""
    is_group = hasattr(command, "list_commands")
    if path and (not is_group or command.invoke_without_command):
        has_output = any("-o" in param.opts for param in command.params)
        yield [*path, *(("-o", "json") if has_output else ()), *ARGUMENTS.get(" ".join(path), "").split()]
    for name in command.list_commands(None) if is_group else ():
        if name not in SEPARATE and not (found := command.get_command(None, name)).hidden:
            yield from list_commands(found, (*path, name))


@pytest.fixture
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the state directory of a federation, and create a damaged file ``input`` in the working directory."""
    monkeypatch.chdir(tmp_path)
    Path("input").write_bytes(b"\xff" + CANARY.encode() + b"\xfe\n\0")
    world = FakeFederation()
    runner.run(world.context())
    return world.state.path


@pytest.fixture
def configure(tmp_path: Path) -> Iterator[Callable[..., None]]:
    """Return a function that writes the kubeconfig, for an API server that refuses each request."""

    class Answers(dict[str, tuple[int, str]]):
        message = ""

        def get(self, *_: Any) -> Any:
            return 403, json.dumps({"kind": "Status", "message": f"{self.message} \x1b]0;title\x07 \x9b2J"})

    ca, answers = CertificateFiles(tmp_path), Answers()
    with api_server(ca.issue("server"), answers) as url:

        def write(user: str, encoding: str = "utf-8", answer: str = "denied") -> None:
            answers.message = answer
            contexts = "".join(f"- {{name: {name}, context: {{cluster: c, user: u}}}}\n" for name in ("aks", "eks"))
            cluster = f"- {{name: c, cluster: {{server: '{url}', certificate-authority: {ca.certificate}}}}}\n"
            text = f"# Jürgen\nclusters:\n{cluster}contexts:\n{contexts}users:\n- name: u\n  user: {user}\n"
            (tmp_path / "kubeconfig").write_text(text, encoding=encoding)

        yield write


@pytest.fixture
def run_all(meshkit: Meshkit, state: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[], None]:
    """Return a function that runs all commands with --verbose, and checks their output."""
    del state
    monkeypatch.setenv("MESHKIT_CA_PASSPHRASE", "correct horse")

    def run() -> None:
        commands = list(list_commands(typer.main.get_command(app)))
        results = {" ".join(words): meshkit("--verbose", *words) for words in commands}
        texts = {command: result.out + result.err for command, result in results.items()}
        assert [command for command, text in texts.items() if re.search(r"hint: see .* --help", text)] == []
        lines = [f"{command}: {line}" for command, text in texts.items() for line in text.split("\n")]
        assert [line for line in lines if LEAK.search(line)] == []
        assert len(commands) > 35
        assert any(result.code for result in results.values())

    return run


@pytest.mark.long
@pytest.mark.parametrize("damage", USERS)
def test_kubeconfig(run_all: Callable[[], None], configure: Callable[..., None], damage: str) -> None:
    configure(USERS[damage])
    run_all()


@pytest.mark.long
@pytest.mark.parametrize("encoding", ["cp1252", "utf-16"])
def test_encoding_and_repeated_token(
    run_all: Callable[[], None], configure: Callable[..., None], encoding: str
) -> None:
    configure(f"{{token: {CANARY}}}", encoding, answer=f"unknown user {CANARY}")
    run_all()


@pytest.mark.long
@pytest.mark.parametrize("damage", LOGINS)
def test_login_program(run_all: Callable[[], None], configure: Callable[..., None], damage: str) -> None:
    Path("login").write_text(f"#!/bin/sh\n{LOGINS[damage]}\n", encoding="utf-8")
    Path("login").chmod(0o700)
    configure("{exec: {apiVersion: client.authentication.k8s.io/v1, command: ./login, interactiveMode: Never}}")
    run_all()


@pytest.mark.long
@pytest.mark.parametrize("name", ["federation.json", "secrets.json", "authority.pem"])
def test_state_file(run_all: Callable[[], None], configure: Callable[..., None], state: Path, name: str) -> None:
    configure("{token: another-token}")
    (state / name).write_bytes(b'{"gossip": "' + CANARY.encode() + b'\xff"}')
    run_all()


@pytest.fixture
def run_lab(meshkit: Meshkit, state: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[..., None]:
    """Return a function that checks the output of a command, which stops before it changes this machine."""

    def stop(*_: object, **__: object) -> None:
        raise MeshkitError("stopped by the test")

    del state
    monkeypatch.setenv("MESHKIT_LAB_DIR", str(Path.cwd()))
    for owner, name in (
        (lab_preflight, "require_root"),
        (lab_preflight, "check"),
        (packages, "missing"),
        (toolchain, "missing"),
    ):
        monkeypatch.setattr(owner, name, lambda **_: ())
    for owner, name in ((toolchain, "install_all"), (lab, "locked"), (subprocess, "Popen")):
        monkeypatch.setattr(owner, name, stop)

    def run(*words: str) -> None:
        result = meshkit("--verbose", *words)
        assert "Traceback" in result.err
        assert "internal error" not in result.err
        assert not LEAK.search(result.out + result.err)

    return run


@pytest.mark.parametrize("damage", USERS)
def test_kubeconfig_of_lab(run_lab: Callable[..., None], configure: Callable[..., None], damage: str) -> None:
    configure(USERS[damage])
    run_lab("lab", "up", "one", "two")
    run_lab("demo", "one", "two")


def test_files_of_lab(run_lab: Callable[..., None]) -> None:
    Path("clusters.json").write_bytes(Path("input").read_bytes())
    root: Any = typer.main.get_command(app)
    for words in (*list_commands(root.get_command(None, "lab"), ("lab",)), ["demo"], ["demo", "--down"]):
        run_lab(*words)


@pytest.mark.usefixtures("state")
@pytest.mark.parametrize(
    ("user", "reason"),
    [
        (USERS["invalid YAML"], "invalid YAML"),
        (USERS["binary token file"], "tokenFile"),
        (f"{{token: {CANARY}}}", "unknown user"),
    ],
    ids=["kubeconfig", "token file", "repeated token"],
)
def test_ui(configure: Callable[..., None], monkeypatch: pytest.MonkeyPatch, user: str, reason: str) -> None:
    configure(user, answer=f"unknown user {CANARY}")
    monkeypatch.setenv("KUBECONFIG", "kubeconfig")
    command = [Path(sys.executable).with_name("meshkit"), "--verbose", "ui", "--no-open"]
    with Path("log").open("wb") as log, subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, text=True) as ui:
        assert ui.stdout
        try:
            address, _, code = ui.stdout.readline().strip().partition("#")
            shown = read_problems(address, code) if code else ""
        finally:
            ui.kill()
    shown += Path("log").read_text(encoding="utf-8")
    assert reason in shown
    assert not LEAK.search(shown)


def read_problems(address: str, code: str) -> str:
    """Return the overview of ``meshkit ui`` as soon as it has problems."""
    request = urllib.request.Request(f"{address}api/overview", headers={"Authorization": f"Bearer {code}"})  # noqa: S310
    while True:
        with urllib.request.urlopen(request) as response:  # noqa: S310, loopback
            text = response.read().decode()
        if json.loads(text)["problems"]:
            return text
        time.sleep(0.05)
