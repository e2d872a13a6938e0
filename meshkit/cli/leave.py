"""``meshkit leave``: remove datacenters from the federation."""

from __future__ import annotations

from typing import Annotated

import typer

from meshkit.cli import completion, outcomes
from meshkit.cli.command_classes import App
from meshkit.cli.shared_options import (
    ChangeOptions,
    ExistingFederation,
    PassphraseFile,
    Skip,
    SkipUnreachable,
    Timeout,
    Yes,
)

app = App()


@app.command()
def leave(
    datacenters: Annotated[
        list[str], typer.Argument(metavar="NAME...", help="Datacenters.", autocompletion=completion.datacenters)
    ],
    *,
    skip: Skip = None,
    skip_unreachable: SkipUnreachable = False,
    keep_secrets: Annotated[
        bool, typer.Option("--keep-secrets", help="Don't replace the CAs, the gossip key and the ACL tokens.")
    ] = False,
    ca_passphrase_file: PassphraseFile = None,
    change: ChangeOptions,
    yes: Yes = False,
    federation: ExistingFederation,
    timeout: Timeout = "5m",
) -> None:
    """Remove datacenters from the federation, and Consul with its data from their clusters.

    Afterwards, the command replaces the CA, the gossip key, meshkit's ACL tokens and the mesh CA, because
    administrators of the removed clusters could copy their secrets. That takes some minutes, and ends the open
    connections of sidecars between the remaining datacenters. If the plan says that a CA can't be replaced now, the
    command exits with 1. Replace tokens that you created yourself.

    If several clusters are unreachable, remove their datacenters with one command.

    \b
    Examples:
      meshkit leave eks --dry-run
      meshkit leave eks
      meshkit leave gke doks --skip-unreachable
    """
    result = federation.mesh(yes=yes, timeout=timeout, passphrase_file=ca_passphrase_file).leave(
        *datacenters,
        skip=skip or (),
        skip_unreachable=skip_unreachable,
        keep_secrets=keep_secrets,
        dry_run=change.dry_run,
    )
    text = f"removed {', '.join(result.datacenters)} from federation {result.federation}"
    outcomes.print_changes(change, text, result)
