"""Read the passphrases of CA keys and backups."""

from __future__ import annotations

import os
import sys
from functools import partial
from pathlib import Path

import typer

from meshkit.base.config.passphrases import read_passphrase
from meshkit.base.errors import UsageError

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
