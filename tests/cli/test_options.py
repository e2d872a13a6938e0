"""Test reading the passphrase and asking for confirmation."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest
import typer

from meshkit.base.errors import UsageError
from meshkit.base.files import inputs
from meshkit.cli import terminal
from meshkit.cli.terminal import ask_passphrase


@pytest.mark.parametrize(
    ("content", "expected"),
    [
        pytest.param(b"open sesame\n", b"open sesame", id="the newline that an editor adds is not part of it"),
        pytest.param(b"open sesame\r\n", b"open sesame", id="nor is Windows'"),
        pytest.param(b" open \n", b" open ", id="blanks are"),
        pytest.param(b"open", b"open", id="no newline"),
    ],
)
def test_passphrase_is_file_without_last_newline(tmp_path: Path, content: bytes, expected: bytes) -> None:
    file = tmp_path / "passphrase"
    file.write_bytes(content)
    assert inputs.read_passphrase(file, {"MESHKIT_CA_PASSPHRASE": "other"}) == expected


@pytest.mark.parametrize(
    ("environment", "expected"),
    [
        pytest.param({"MESHKIT_CA_PASSPHRASE": "open"}, b"open", id="from the environment"),
        pytest.param({"MESHKIT_CA_PASSPHRASE": "open\n"}, b"open", id="from a Secret that was created from a file"),
        pytest.param({"MESHKIT_CA_PASSPHRASE": ""}, None, id="an empty one is none"),
        pytest.param({}, None, id="none"),
    ],
)
def test_passphrase_from_environment(environment: dict[str, str], expected: bytes | None) -> None:
    assert inputs.read_passphrase(None, environment) == expected


@pytest.mark.parametrize("content", [b"", b"\n"])
def test_empty_passphrase_file_is_refused(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "p").write_bytes(content)
    with pytest.raises(UsageError, match="is empty"):
        inputs.read_passphrase(tmp_path / "p", {})


def test_missing_passphrase_file_is_refused(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="can't read the passphrase file"):
        inputs.read_passphrase(tmp_path / "nowhere", {})


@pytest.mark.parametrize("answer", [True, False])
def test_confirm_aborts_on_no(monkeypatch: pytest.MonkeyPatch, *, answer: bool) -> None:
    def confirm(question: str, *, err: bool) -> bool:
        assert (question, err) == ("really?", True)
        return answer

    monkeypatch.setattr(typer, "confirm", confirm)
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True, raising=False)
    if answer:
        terminal.confirm("really?", yes=False)
    else:
        with pytest.raises(typer.Abort):
            terminal.confirm("really?", yes=False)


def test_typed_passphrase_in_wrong_encoding_is_refused_and_not_shown(monkeypatch):
    monkeypatch.setattr(typer, "prompt", lambda *_, **__: b"canary\xff".decode())
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True, raising=False)
    monkeypatch.delenv("MESHKIT_CA_PASSPHRASE", raising=False)
    with pytest.raises(UsageError, match="not valid text") as caught:
        ask_passphrase(None)
    assert caught.value.__suppress_context__


def test_yes_skips_confirmation() -> None:
    terminal.confirm("really?", yes=True)
