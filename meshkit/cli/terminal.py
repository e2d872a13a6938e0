"""Run operations with progress on stderr, and with confirmations and passphrases from the terminal.

An operation of ``api`` talks to its user only through a ``Caller``. ``attend`` creates the one for commands, and
``TerminalFleet`` passes it to the methods of the Python API, so that commands and programs run the same code.
The passphrase of a CA key or a backup comes from a file, the environment or a prompt, and never from an argument.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import typer

from meshkit.api.fleet import Fleet
from meshkit.base.config import units
from meshkit.base.errors import UsageError
from meshkit.base.files.inputs import read_passphrase
from meshkit.cli import console

if TYPE_CHECKING:
    from meshkit.mesh.federation.caller import Caller

CA_KEY = "the CA key"


def ask_passphrase(file: Path | None, *, new: bool = False, what: str = CA_KEY) -> bytes:
    """Return a passphrase from a file, the environment or the terminal. Ask twice for a ``new`` passphrase."""
    found = read_passphrase(file, os.environ)
    if found:
        return found
    if not sys.stdin.isatty():
        raise UsageError(
            f"{what} needs a passphrase",
            hint="set MESHKIT_CA_PASSPHRASE or use --ca-passphrase-file",
            code="ca_key_locked" if what == CA_KEY else "",
        )
    try:
        prompted: str = typer.prompt(f"passphrase for {what}", hide_input=True, confirmation_prompt=new, err=True)
        return prompted.encode()
    except UnicodeError:
        # The exception contains the passphrase.
        raise UsageError("the passphrase is not valid text", hint="set your terminal's encoding to UTF-8") from None


ask_backup_passphrase = partial(ask_passphrase, None, what="the backup")


def confirm(question: str, *, yes: bool) -> None:
    """Ask for confirmation. Abort on "no", and raise UsageError if stdin is not a terminal."""
    if yes:
        return
    if not sys.stdin.isatty():
        raise UsageError("confirmation required, but stdin is not a terminal", hint="skip the confirmation with --yes")
    if not ask(question):
        raise typer.Abort


def ask(question: str) -> bool:
    """Return whether the user answers "yes". The default is "no". Abort on Ctrl-C and Ctrl-D."""
    while True:
        try:
            return typer.confirm(question, err=True)
        except UnicodeDecodeError:
            typer.echo("answer y or n", err=True)
        except typer.Abort:
            typer.echo(err=True)  # the cursor is still behind the question
            raise


@contextmanager
def attend(*, yes: bool = False, timeout: str | float = "1m", passphrase_file: Path | None = None) -> Iterator[Caller]:
    """Yield the caller of an operation, and print its progress."""
    from meshkit.mesh.federation.caller import Caller

    timeout_s = units.parse_timeout(timeout)
    passphrase = read_passphrase(passphrase_file, os.environ)
    with console.narrator() as observe:
        yield Caller(
            observe=observe,
            confirm=partial(confirm, yes=yes),
            ask_passphrase=ask_backup_passphrase,
            passphrase=passphrase,
            timeout_s=timeout_s,
        )


class TerminalFleet(Fleet):
    """The fleet of a command. It takes the arguments of ``attend``."""

    def __init__(self, **options: Any) -> None:
        self._attend = partial(attend, **options)
