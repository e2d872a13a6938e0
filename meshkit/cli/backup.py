"""``meshkit backup``: save the data of a federation in an encrypted file."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from meshkit.base.errors import MeshkitError, UnreachableError
from meshkit.base.files.inputs import read_passphrase
from meshkit.cli import console
from meshkit.cli.command_classes import App, DefaultGroup
from meshkit.cli.shared_options import BackupPassphraseFile, ExistingFederation, Output
from meshkit.cli.terminal import ask_backup_passphrase, ask_passphrase
from meshkit.report.formatting import NOTHING, format_time

if TYPE_CHECKING:
    from meshkit.mesh.federation.backup_archive import Backup, Verification

KEY_STATES = {
    "verified": "included",
    "locked": "not verified, because it has another passphrase or is damaged",
    "damaged": "damaged",
    "missing": "not included",
}

app = App(cls=DefaultGroup)


@app.callback()
def backup() -> None:
    """Save the data of all datacenters in a file, encrypted with a passphrase.

    The file contains Consul's data with all tokens and intentions, the desired state, certificates and keys. The CA key
    is included if this machine has it. meshkit verifies the keys and the snapshots, and leaves out damaged ones.

    Commands that replace data or secrets first save a backup in the state directory. meshkit keeps the last 5, and
    older ones with a CA key that the newer ones lack.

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
    """Save a backup. The exit code is 3 if the file lacks a datacenter, and 1 if it lacks a damaged key."""
    from meshkit.api.operation_results import IncompleteError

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
        lacks_data = any(error.code != "state_unavailable" for error in errors)
        raise typer.Exit(UnreachableError.exit_code if lacks_data else MeshkitError.exit_code)


@app.command()
def inspect(
    file: Annotated[Path, typer.Argument(metavar="FILE", help="File created with meshkit backup.")],
    *,
    output: Output = "table",
    ca_passphrase_file: BackupPassphraseFile = None,
) -> None:
    """Verify a backup, and show what it contains without secrets. The exit code is 1 if a part is damaged."""
    from meshkit.mesh.federation.backup_archive import read_backup, verify

    passphrases = [read_passphrase(ca_passphrase_file, os.environ)]

    def ask() -> bytes:
        passphrases.append(answer := ask_backup_passphrase())
        return answer

    found = read_backup(file, passphrases[0], ask)
    verified = verify(found, passphrases)
    if output == "json":
        console.print_json(_as_json(found, verified))
    else:
        _print_table(found, verified)
    if not verified.is_intact:
        raise typer.Exit(MeshkitError.exit_code)


def _as_json(found: Backup, verified: Verification) -> dict[str, Any]:
    federation = found.identity.federation
    return {
        "federation": federation.name,
        "created_at": format_time(found.created_at.timestamp()),
        "ca_key": verified.ca_key in ("verified", "locked"),
        "ca_key_state": verified.ca_key,
        "damaged_files": list(verified.damaged_files),
        "datacenters": [
            {
                "name": dc.name,
                "primary": dc.primary,
                "consul": found.versions.get(dc.name, ""),
                "bytes": len(found.snapshots.get(dc.name, b"")),
                "damaged": dc.name in verified.damaged_snapshots,
            }
            for dc in federation.datacenters
        ],
    }


def _print_table(found: Backup, verified: Verification) -> None:
    federation = found.identity.federation
    rows = []
    for dc in federation.datacenters:
        role = "primary" if dc.primary else "secondary"
        size = len(found.snapshots.get(dc.name, b""))
        data = f"{size / 1e3:.0f} kB" if size else "missing"
        if dc.name in verified.damaged_snapshots:
            data = "damaged"
        rows.append((dc.name, role, found.versions.get(dc.name) or NOTHING, data))
    typer.echo(f"federation {federation.name}, saved on {found.created_at:%Y-%m-%d %H:%M} UTC")
    console.print_table(("datacenter", "role", "consul", "data"), rows)
    typer.echo(f"CA key: {KEY_STATES[verified.ca_key]}")
    if verified.damaged_files:
        typer.echo(f"damaged files: {', '.join(verified.damaged_files)}")
