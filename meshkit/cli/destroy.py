"""``meshkit destroy``: remove the federation from all clusters."""

from __future__ import annotations

from typing import Annotated

import typer

from meshkit.base.config.duration import parse_timeout
from meshkit.cli import completion
from meshkit.cli.command import App
from meshkit.cli.options import ExistingFederation, Timeout, Yes
from meshkit.cli.terminal import confirm

app = App()


@app.command()
def destroy(
    *,
    skip: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME",
            help="Datacenter whose cluster is not touched, for example because it no longer exists. Repeatable.",
            autocompletion=completion.datacenters,
        ),
    ] = None,
    yes: Yes = False,
    timeout: Timeout = "5m",
    federation: ExistingFederation,
) -> None:
    """Remove Consul, its volumes and its Secrets from all clusters, and the CA from this machine.

    With the official chart, this also deletes all of Consul's custom resources, including your own. The command lists
    them before you confirm. meshkit removes only Consul installations that it created or adopted.

    \b
    Examples:
      meshkit destroy
      meshkit destroy --skip gke
      meshkit destroy --context aks --context eks     # without the federation's state directory
    """
    from meshkit.api import removals

    # Without a state directory, a skipped cluster has no context, so that only a part of the federation is found.
    partial = bool(federation.contexts and skip)
    with federation.open(timeout_s=parse_timeout(timeout), partial=partial) as opened:
        removals.destroy(opened, skip or (), lambda question: confirm(question, yes=yes))
    typer.echo(f"removed federation {opened.federation.name}")
