"""Test the help, the errors and the exit codes of the root command."""

from __future__ import annotations

import signal
import subprocess
import sys
from collections.abc import Callable
from typing import Any

import pytest
import typer

from meshkit import __version__
from meshkit.base.errors import CombinedError, MeshkitError, UnreachableError
from meshkit.cli import app, console
from meshkit.mesh.federation import state_directory

Meshkit = Callable[..., Any]
HEAVY = ("kubernetes", "pydantic", "rich", "pyhelm3", "consul", "cryptography", "yaml")


@pytest.mark.parametrize("arguments", [["--help"], ["--version"]])
def test_help_imports_no_large_library(arguments: list[str]) -> None:
    script = (
        "import sys\nfrom meshkit.cli import app\n"
        "try:\n    app.main()\nexcept SystemExit as end:\n    assert not end.code\n"
        f"print('imported', sorted(set(sys.modules) & set({HEAVY!r})))"
    )
    found = subprocess.run([sys.executable, "-c", script, *arguments], capture_output=True, text=True, check=True)
    assert found.stdout.splitlines()[-1] == "imported []"


@pytest.mark.parametrize("command", list(app.COMMANDS))
def test_every_command_has_help_with_example(meshkit: Meshkit, command: str) -> None:
    result = meshkit(command, "--help")
    assert result.code == 0
    assert result.err == ""
    assert f"Usage: meshkit {command}" in result.out
    assert "Example" in result.out or "Commands" in result.out


def test_help_begins_its_commands_with_the_first_steps(meshkit: Meshkit) -> None:
    first_group = meshkit("--help").out.partition("\nOptions:")[2].split("\n\n")[1]
    assert first_group.startswith("Start here:\n  demo ")
    assert app.FIRST_STEPS.keys() <= app.COMMANDS.keys()


def test_help_lists_every_command(meshkit: Meshkit) -> None:
    out = meshkit("--help").out
    assert all(f"  {command} " in out for command in app.COMMANDS)


@pytest.mark.parametrize("arguments", [(), ("probe",), ("lab",)])
def test_group_without_command_prints_help(meshkit: Meshkit, arguments: tuple[str, ...]) -> None:
    result = meshkit(*arguments)
    assert (result.code, result.err) == (0, "")
    assert result.out == meshkit(*arguments, "--help").out


@pytest.mark.parametrize(
    ("option", "value", "words"),
    [
        ("--output", "yaml", "'--output' / '-o': 'yaml' is not one of 'table', 'json'"),
        ("--servers", "many", "'--servers': input should be a valid integer"),
    ],
)
def test_invalid_option_is_one_plain_sentence(meshkit: Meshkit, option: str, value: str, words: str) -> None:
    assert f"meshkit: error: invalid value for {words}" in meshkit("federate", option, value).err


@pytest.mark.parametrize("arguments", [("--version",), ("version",), ("version", "--quiet")])
def test_version(meshkit: Meshkit, arguments: tuple[str, ...]) -> None:
    assert meshkit(*arguments).out == f"meshkit {__version__}\n"


def test_help_shows_no_python_types(meshkit: Meshkit) -> None:
    out = meshkit("federate", "--help").out
    assert "Usage: meshkit federate [OPTIONS] [CLUSTER...]" in out
    assert "<" not in out
    assert "Output format (default: table)." in out


def test_option_before_subcommand_is_refused(meshkit: Meshkit) -> None:
    result = meshkit("intentions", "--federation", "shop", "delete", "web", "api")
    assert result.code == 2
    assert "options must follow the subcommand delete" in result.err


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (UnreachableError("a"), 3),
        (CombinedError("a", (UnreachableError("b"), UnreachableError("c"))), 3),
        (CombinedError("a", (UnreachableError("b"), MeshkitError("c"))), 1),
    ],
)
def test_unreachable_cluster_exits_with_3(
    meshkit: Meshkit, monkeypatch: pytest.MonkeyPatch, error: MeshkitError, code: int
) -> None:
    def fail() -> tuple[str, ...]:
        raise error

    monkeypatch.setattr(state_directory, "known", fail)
    assert meshkit("status").code == code


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        pytest.param(["federat"], ["federat", "did you mean", "federate"], id="a typing error"),
        pytest.param(["frobnicate"], ["frobnicate"], id="a command that does not exist"),
        pytest.param(["--wrong"], ["--wrong"], id="an option that does not exist"),
    ],
)
def test_unknown_word_is_usage_error(meshkit: Meshkit, arguments: list[str], words: list[str]) -> None:
    result = meshkit(*arguments)
    assert (result.code, result.out) == (2, "")
    assert result.err.startswith("meshkit: error: no such ")
    assert all(word in result.err.lower() for word in words)
    assert "meshkit: hint: see meshkit --help" in result.err


@pytest.mark.parametrize(
    ("raised", "code", "lines"),
    [
        pytest.param(
            MeshkitError("it broke", hint="mend it", detail="helm said no\n"),
            1,
            ["meshkit: error: it broke", "  helm said no", "meshkit: hint: mend it"],
            id="an error with evidence and hint",
        ),
        pytest.param(MeshkitError("it broke"), 1, ["meshkit: error: it broke"], id="an error without either"),
        pytest.param(
            CombinedError("2 of 2 failed", (MeshkitError("aks: a", "x", "log"), MeshkitError("eks: b"))),
            1,
            ["meshkit: error: 2 of 2 failed", "  - aks: a", "      log", "    hint: x", "  - eks: b"],
            id="several errors",
        ),
        pytest.param(
            ValueError("seCret"),
            1,
            [
                "meshkit: error: internal error: ValueError",
                "meshkit: hint: run the command again with --verbose, and report this bug with the output",
            ],
            id="a bug shows its kind, and not its text, which may quote anything",
        ),
        pytest.param(
            KeyboardInterrupt(),
            130,
            [
                "meshkit: error: interrupted",
                "meshkit: hint: run the command again to continue",
            ],
            id="Ctrl-C",
        ),
        pytest.param(typer.Abort(), 130, ["meshkit: error: canceled"], id="a declined question"),
    ],
)
def test_error_output_and_exit_code(
    meshkit: Meshkit, monkeypatch: pytest.MonkeyPatch, raised: BaseException, code: int, lines: list[str]
) -> None:
    def fail() -> tuple[str, ...]:
        raise raised

    monkeypatch.setattr(state_directory, "known", fail)
    result = meshkit("status")
    assert result.code == code
    assert result.err.splitlines() == lines
    assert result.out == ""


@pytest.mark.parametrize(
    ("number", "before", "code"),
    [
        pytest.param(signal.SIGTERM, signal.SIG_DFL, 130, id="SIGTERM"),
        pytest.param(signal.SIGHUP, signal.SIG_DFL, 130, id="closed terminal"),
        pytest.param(signal.SIGHUP, signal.SIG_IGN, 1, id="closed terminal with nohup"),
    ],
)
def test_signal_interrupts_command(
    meshkit: Meshkit, monkeypatch: pytest.MonkeyPatch, number: int, before: signal.Handlers, code: int
) -> None:
    def receive() -> tuple[str, ...]:
        signal.raise_signal(number)
        raise MeshkitError("not interrupted")

    signal.signal(number, before)
    monkeypatch.setattr(state_directory, "known", receive)
    assert meshkit("status").code == code


def test_closed_terminal_interrupts_command_only_once(meshkit: Meshkit, monkeypatch: pytest.MonkeyPatch) -> None:
    """Bash and the kernel each send a SIGHUP, and the second one must not stop the cleanup."""
    cleaned = []

    def receive() -> tuple[str, ...]:
        try:
            signal.raise_signal(signal.SIGHUP)
        finally:
            signal.raise_signal(signal.SIGHUP)
            cleaned.append("lease")
        return ()

    signal.signal(signal.SIGHUP, signal.SIG_DFL)
    monkeypatch.setattr(state_directory, "known", receive)
    assert meshkit("status").code == 130
    assert cleaned == ["lease"]


def test_verbose_shows_stack_trace(meshkit: Meshkit, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail() -> tuple[str, ...]:
        raise MeshkitError("it broke")

    monkeypatch.setattr(state_directory, "known", fail)
    result = meshkit("status", "--verbose")
    assert result.err.startswith("meshkit: error: it broke\nTraceback")


@pytest.mark.parametrize(
    ("variable", "flag", "coloured"),
    [
        pytest.param("", True, True, id="a terminal gets colours"),
        pytest.param("1", True, False, id="NO_COLOR switches them off"),
        pytest.param("", False, False, id="--no-color does too"),
    ],
)
def test_colors_are_only_for_terminals(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], variable: str, *, flag: bool, coloured: bool
) -> None:
    monkeypatch.setenv("NO_COLOR", variable)
    monkeypatch.setenv("TERM", "xterm")
    styled: list[str] = []
    plain = typer.style

    def style(*args: Any, **options: Any) -> str:
        styled.append(args[0])
        return plain(*args, **options)

    monkeypatch.setattr(typer, "style", style)
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True, raising=False)
    console.settings.reset()
    console.settings.no_color |= not flag
    console.print_error(MeshkitError("it broke"))
    console.settings.reset()
    assert bool(styled) is coloured
    assert "it broke" in capsys.readouterr().err


def test_file_gets_plain_text(capsys: pytest.CaptureFixture[str]) -> None:
    console.print_error(MeshkitError("it broke", hint="mend it"))
    assert capsys.readouterr().err == "meshkit: error: it broke\nmeshkit: hint: mend it\n"


def test_table_columns_are_aligned(capsys: pytest.CaptureFixture[str]) -> None:
    console.print_table(("name", "state"), [("aks", "ok"), ("a-longer-one", "")])
    assert capsys.readouterr().out == "NAME          STATE\naks           ok\na-longer-one\n"


def test_marks_are_colored_on_terminal(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    text = "  ✔ a\n✘ b ✘"
    console.print_text(text)
    assert capsys.readouterr().out == f"{text}\n"
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    monkeypatch.setattr(console.settings, "no_color", False)
    console.print_text(text)
    assert capsys.readouterr().out == "  \x1b[32m✔\x1b[0m a\n\x1b[31m✘\x1b[0m b ✘\n"


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("doctor", "no such command 'doctor'"),
        ("destroy --yes aks", "unexpected extra argument"),
        ("destroy --yes -n other", "no such option: -n"),
        ("leave eks --yes --unreachable", "no such option: --unreachable"),
        ("intentions --remove web api", "no such option: --remove"),
        ("federate aks eks --timeout 600", "use a duration such as"),
    ],
)
def test_removed_form_is_a_usage_error(meshkit: Meshkit, line: str, error: str) -> None:
    result = meshkit(*line.split())
    assert (result.code, result.out) == (2, "")
    assert error in result.err
