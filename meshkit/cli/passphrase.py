"""Read the passphrases of CA keys and backups."""

from __future__ import annotations

import os
import shlex
import sys
from collections.abc import Mapping
from pathlib import Path

import typer

from meshkit.errors import UsageError
from meshkit.input_files import MIB, read_limited

CA_KEY = "the CA key"
MAX_BYTES = MIB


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
    prompted: str = typer.prompt(f"passphrase for {what}", hide_input=True, confirmation_prompt=new, err=True)
    return prompted.encode()


def read_passphrase(file: Path | None, environment: Mapping[str, str]) -> bytes | None:
    """Return the passphrase from a file or the environment, or None."""
    if file is None:
        # Kubernetes Secrets from files often end with a newline.
        return environment.get("MESHKIT_CA_PASSPHRASE", "").rstrip("\r\n").encode() or None
    try:
        content = read_limited(file, MAX_BYTES)
    except OSError as error:
        raise UsageError(
            f"can't read the passphrase file {file}: {error.strerror}",
            hint=f"check the path and the file's permissions: ls -l {shlex.quote(str(file))}",
        ) from error
    passphrase = content.rstrip(b"\r\n")
    if not passphrase:
        raise UsageError(f"the passphrase file {file} is empty", hint="write the passphrase to the file")
    return passphrase
