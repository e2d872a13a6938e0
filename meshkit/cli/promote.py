"""``meshkit promote``: make another datacenter the primary."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from meshkit.base.process import invocation
from meshkit.cli import completion, console, outcomes
from meshkit.cli.command_classes import App
from meshkit.cli.shared_options import ChangeOptions, ExistingFederation, PassphraseFile, Skip, Timeout, Yes

app = App()


@app.command()
def promote(
    datacenter: Annotated[
        str, typer.Argument(metavar="NAME", help="New primary.", autocompletion=completion.datacenters)
    ],
    *,
    unreachable: Annotated[
        bool, typer.Option("--unreachable", help="Replace a primary whose cluster is lost, and remove its datacenter.")
    ] = False,
    skip: Skip = None,
    backup: Annotated[
        Path | None,
        typer.Option(metavar="FILE", help="Backup with the federation's secrets, if this machine lacks them."),
    ] = None,
    ca_passphrase_file: PassphraseFile = None,
    change: ChangeOptions,
    yes: Yes = False,
    federation: ExistingFederation,
    timeout: Timeout = "10m",
) -> None:
    """Make another datacenter the primary, while the mesh is in use.

    The Consul servers restart in their new roles, and the mesh gets a new root CA and a new management token. The old
    primary stays as a secondary, and can leave afterwards. This needs the light chart. HashiCorp doesn't support it.

    If the command is interrupted, run it again. Until it has finished, meshkit refuses other changes. To cancel it,
    promote the old primary.

    With --unreachable, the lost primary leaves the federation, and so do the datacenters that you name with --skip.
    If a teammate has already promoted the datacenter, the command only updates this machine's state.

    \b
    Examples:
      meshkit promote eks --dry-run
      meshkit promote eks
      meshkit promote eks --unreachable
      meshkit promote eks --unreachable --skip aks-2 --backup mesh.backup
    """
    mesh = federation.mesh(yes=yes, timeout=timeout, passphrase_file=ca_passphrase_file)
    try:
        result = mesh.promote(
            datacenter, unreachable=unreachable, skip=skip or (), backup=backup or "", dry_run=change.dry_run
        )
    except KeyboardInterrupt as interrupt:
        console.print_notes(interrupt)
        raise
    text = f"{datacenter} is already the primary of federation {result.federation}"
    if result.changes:
        advice = f"next: set primary: {datacenter} in your mesh.yaml, and save a new backup: meshkit backup FILE"
        text = f"{datacenter} is the primary of federation {result.federation}\n{invocation.complete_hint(advice)}"
    outcomes.print_changes(change, text, result)
