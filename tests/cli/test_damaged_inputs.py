"""Run every command with real backends on damaged inputs that contain a secret, and look for it in the output."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import typer

from fakes.federation import FakeFederation
from fakes.servers import CertificateFiles, api_server
from meshkit.cli.app import app
from meshkit.federation import runner

Meshkit = Callable[..., Any]

CANARY = "canary7c1f09d2b4e6a8350fed"
"""A token without a known form, which no pattern finds."""

ARGUMENTS = {
    "federate": "aks eks --chart light --dry-run",
    "render": "aks eks --chart light",
    "trace": "aks/web eks/api",
    "allow": "web api",
    "deny": "web api",
    "intentions delete": "web api",
    "failover set": "api --to eks",
    "failover delete": "api",
    "probe run": "aks eks",
    "probe watch": "aks eks",
    "consul": "members",
    "upgrade": "--dry-run",
    "rotate": "gossip-key",
    "backup create": "new.backup",
    "backup inspect": "input",
    "restore": "input --yes",
    "recover": "eks --context eks --from input --yes",
    "leave": "eks --yes",
    "destroy": "--yes",
    "ca export": "new.key",
    "ca import": "input",
}
SKIPPED = ("lab", "demo", "ui")
"""Commands that start clusters or don't end."""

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
        if name not in SKIPPED and not (found := command.get_command(None, name)).hidden:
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
        assert [line for line in lines if re.search(f"{CANARY[6:18]}|[\x07\x1b\x9b]", line)] == []
        assert len(commands) > 35
        assert any(result.code for result in results.values())

    return run


@pytest.mark.parametrize("damage", USERS)
def test_kubeconfig(run_all: Callable[[], None], configure: Callable[..., None], damage: str) -> None:
    configure(USERS[damage])
    run_all()


@pytest.mark.parametrize("encoding", ["cp1252", "utf-16"])
def test_encoding_and_repeated_token(
    run_all: Callable[[], None], configure: Callable[..., None], encoding: str
) -> None:
    configure(f"{{token: {CANARY}}}", encoding, answer=f"unknown user {CANARY}")
    run_all()


@pytest.mark.parametrize("damage", LOGINS)
def test_login_program(run_all: Callable[[], None], configure: Callable[..., None], damage: str) -> None:
    Path("login").write_text(f"#!/bin/sh\n{LOGINS[damage]}\n", encoding="utf-8")
    Path("login").chmod(0o700)
    configure("{exec: {apiVersion: client.authentication.k8s.io/v1, command: ./login, interactiveMode: Never}}")
    run_all()


@pytest.mark.parametrize("name", ["federation.json", "secrets.json", "authority.pem"])
def test_state_file(run_all: Callable[[], None], configure: Callable[..., None], state: Path, name: str) -> None:
    configure("{token: another-token}")
    (state / name).write_bytes(b'{"gossip": "' + CANARY.encode() + b'\xff"}')
    run_all()
