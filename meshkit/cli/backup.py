"""``meshkit backup``: save the data of a federation in an encrypted file."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from meshkit.base.config.passphrases import read_passphrase
from meshkit.base.errors import UnreachableError
from meshkit.cli import console
from meshkit.cli.command import App, DefaultGroup
from meshkit.cli.options import BackupPassphraseFile, ExistingFederation, Output
from meshkit.cli.passphrase import ask_backup_passphrase, ask_passphrase
from meshkit.report.formatting import NOTHING, format_time

if TYPE_CHECKING:
    from meshkit.mesh.federation.backup.archive import Backup

app = App(cls=DefaultGroup)


@app.callback()
def backup() -> None:
    """Save the data of all datacenters in a file, encrypted with a passphrase.

    The file contains Consul's data with all tokens and intentions, the desired state, certificates and keys. The CA key
    is included if this machine has it.

    meshkit upgrade and meshkit rotate save a backup in the state directory before they start, unless you add --force or
    --if-due. They keep the last 5.

    \b
    Examples:
      meshkit backup mesh.backup               # the same as meshkit backup create mesh.backup
      meshkit backup inspect mesh.backup
      meshkit restore mesh.backup
    """


@app.command()
def create(
    file: Annotated[Path, typer.Argument(metavar="FILE", help="File to create.")],
    *,
    federation: ExistingFederation,
    ca_passphrase_file: BackupPassphraseFile = None,
) -> None:
    """Save a backup. The exit code is 3 if a datacenter can't be read and is missing from the file."""
    from meshkit.api.results import IncompleteError

    passphrase = ask_passphrase(ca_passphrase_file, new=True, what="the backup")
    try:
        result = federation.mesh().backup(file, passphrase=passphrase)
        errors = []
    except IncompleteError as incomplete:
        result = incomplete.result
        errors = list(incomplete.errors)
    typer.echo(f"saved {', '.join(result.datacenters)} of federation {result.federation} in {file}")
    for error in errors:
        console.print_error(error)
    if errors:
        raise typer.Exit(UnreachableError.exit_code)


@app.command()
def inspect(
    file: Annotated[Path, typer.Argument(metavar="FILE", help="File created with meshkit backup.")],
    *,
    output: Output = "table",
    ca_passphrase_file: BackupPassphraseFile = None,
) -> None:
    """Show what a backup contains, without secrets."""
    from meshkit.mesh.federation.backup.secret_files import read_backup

    found = read_backup(file, read_passphrase(ca_passphrase_file, os.environ), ask_backup_passphrase)
    if output == "json":
        console.print_json(_as_json(found))
    else:
        _print_table(found)


def _as_json(found: Backup) -> dict[str, Any]:
    federation = found.identity.federation
    return {
        "federation": federation.name,
        "created_at": format_time(found.created_at.timestamp()),
        "ca_key": found.has_ca_key,
        "datacenters": [
            {
                "name": dc.name,
                "primary": dc.primary,
                "consul": found.versions.get(dc.name, ""),
                "bytes": len(found.snapshots.get(dc.name, b"")),
            }
            for dc in federation.datacenters
        ],
    }


def _print_table(found: Backup) -> None:
    federation = found.identity.federation
    rows = []
    for dc in federation.datacenters:
        role = "primary" if dc.primary else "secondary"
        size = len(found.snapshots.get(dc.name, b""))
        data = f"{size / 1e3:.0f} kB" if size else "missing"
        rows.append((dc.name, role, found.versions.get(dc.name) or NOTHING, data))
    typer.echo(f"federation {federation.name}, saved on {found.created_at:%Y-%m-%d %H:%M} UTC")
    console.print_table(("datacenter", "role", "consul", "data"), rows)
    typer.echo(f"CA key: {'included' if found.has_ca_key else 'not included'}")
