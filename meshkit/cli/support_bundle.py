"""``meshkit support-bundle``: collect diagnostic data in one archive, without secrets."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Annotated

import typer

from meshkit.base.config import units
from meshkit.base.errors import UsageError
from meshkit.cli.command_classes import App
from meshkit.cli.shared_options import ExistingFederation

app = App()

SUFFIX = ".tar.gz"
MIN_S = 60.0
MAX_S = 7 * 86_400.0


@app.command()
def support_bundle(
    *,
    file: Annotated[
        Path | None,
        typer.Option(
            "--write", "-w", metavar="FILE", help="Path of the archive (default: meshkit-support-NAME-TIME.tar.gz)."
        ),
    ] = None,
    since: Annotated[
        str, typer.Option(metavar="TIME", help="Maximum age of logs, events and requests, such as 30m or 24h.")
    ] = "1h",
    federation: ExistingFederation,
) -> None:
    """Collect status, checks, probe results, failed requests, objects, events, logs and versions in one archive.

    The command changes nothing. The archive contains no Secrets, and meshkit redacts their values everywhere else.
    index.html lists all files, redactions and missing data. Review the archive before you share it.

    \b
    Examples:
      meshkit support-bundle
      meshkit support-bundle --since 6h --write incident-4711.tar.gz
    """
    from meshkit.api import support_bundles

    since_s = units.parse_duration_option("--since", since, MIN_S, MAX_S)
    _check(file)
    with federation.read() as opened:
        written = support_bundles.write(opened, since_s, file)
    typer.echo(str(written))


def _check(file: Path | None) -> None:
    """Raise UsageError if the archive can't be written."""
    if file is None:
        file = Path(f"x{SUFFIX}")
    if not file.name.endswith(SUFFIX) or file.name == SUFFIX:
        raise UsageError(
            f"--write: expected a name that ends with {SUFFIX}, not {file}", hint=f"use --write NAME{SUFFIX}"
        )
    if file.exists():
        raise UsageError(f"--write: {file} already exists", hint="delete the file or choose another name")
    if not os.access(file.parent, os.W_OK | os.X_OK):
        raise UsageError(
            f"--write: can't write to directory {file.parent}", hint="choose a directory that exists and is writable"
        )
