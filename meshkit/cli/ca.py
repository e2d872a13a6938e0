"""``meshkit ca``: copy the CA key to another machine."""

from __future__ import annotations

import os
from functools import cache, partial
from pathlib import Path
from typing import Annotated

import typer

from meshkit.base.files.inputs import read_passphrase
from meshkit.cli.command_classes import App
from meshkit.cli.shared_options import ExistingFederation
from meshkit.cli.terminal import ask_passphrase

app = App()
PassphraseFile = Annotated[
    Path | None,
    typer.Option(metavar="FILE", help="File with the CA key's passphrase (default: $MESHKIT_CA_PASSPHRASE, or ask)."),
]


@app.callback()
def ca() -> None:
    """Copy the CA key to another machine.

    Only adding a cluster and renewing certificates need the CA key. Everything else works without it.

    \b
    Examples:
      meshkit ca export ca-key.pem      # on a machine that has the key
      meshkit ca import ca-key.pem      # on the other machine
    """


@app.command("export")
def export_ca(
    file: Annotated[Path, typer.Argument(metavar="FILE", help="File to create.")],
    *,
    federation: ExistingFederation,
    ca_passphrase_file: PassphraseFile = None,
) -> None:
    """Write the CA key to a file, encrypted with a passphrase.

    If the key on this machine is already encrypted, enter its passphrase.
    """
    from meshkit.mesh.federation.backup_archive import create_file

    _, state = federation.find()
    state.require_ca_key()
    content = state.export_ca(ask_passphrase(ca_passphrase_file, new=True))
    create_file(file, content)
    typer.echo(f"exported the CA key to {file}")


@app.command("import")
def import_ca(
    file: Annotated[Path, typer.Argument(metavar="FILE", help="File created with meshkit ca export, or a backup.")],
    *,
    federation: ExistingFederation,
    ca_passphrase_file: PassphraseFile = None,
) -> None:
    """Save the CA key on this machine. An encrypted key stays encrypted, so signing needs its passphrase."""
    from meshkit.api import backups
    from meshkit.mesh.federation.backup_archive import is_backup, read_backup, read_file
    from meshkit.mesh.federation.state_files import ENCRYPTED

    ask = cache(partial(ask_passphrase, ca_passphrase_file))
    if from_backup := is_backup(file):
        content = backups.get_ca_key(read_backup(file, read_passphrase(ca_passphrase_file, os.environ), ask))
    else:
        content = read_file(file, "meshkit ca export FILE")
    found, state = federation.find()
    backups.import_ca_key(state, content, b"" if from_backup and ENCRYPTED not in content else ask())
    typer.echo(f"imported the CA key of federation {found.name}")
