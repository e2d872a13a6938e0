"""``meshkit leave``: remove datacenters from the federation."""

from __future__ import annotations

from functools import partial
from typing import Annotated

import typer

from meshkit.base.config.duration import parse_timeout
from meshkit.cli import completion
from meshkit.cli.command import App
from meshkit.cli.options import ExistingFederation, Timeout, Yes
from meshkit.cli.terminal import confirm

app = App()


@app.command()
def leave(
    datacenters: Annotated[
        list[str], typer.Argument(metavar="NAME...", help="Datacenters.", autocompletion=completion.datacenters)
    ],
    *,
    unreachable: Annotated[
        bool,
        typer.Option(
            "--unreachable", help="Remove the datacenters from the federation without touching their clusters."
        ),
    ] = False,
    keep_secrets: Annotated[
        bool, typer.Option("--keep-secrets", help="Don't replace the gossip key and the ACL tokens.")
    ] = False,
    yes: Yes = False,
    federation: ExistingFederation,
    timeout: Timeout = "5m",
) -> None:
    """Remove datacenters from the federation, and Consul with its data from their clusters.

    Afterwards, the command replaces the gossip key and meshkit's ACL tokens, because administrators of the removed
    clusters could read the old ones. Replace tokens that you created yourself.

    If several clusters are unreachable, remove their datacenters with one command.

    \b
    Examples:
      meshkit leave eks
      meshkit leave gke doks --unreachable
    """
    from meshkit.api import removals

    with federation.open(timeout_s=parse_timeout(timeout)) as context:
        ask = partial(confirm, yes=yes)
        names = removals.leave(context, datacenters, ask, unreachable=unreachable, keep_secrets=keep_secrets)
    typer.echo(f"removed {', '.join(names)} from federation {context.federation.name}")
