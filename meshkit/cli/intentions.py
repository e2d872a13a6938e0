"""``meshkit intentions``: list and delete intentions."""

from __future__ import annotations

import typer

from meshkit.cli import console, outcomes
from meshkit.cli.command_classes import App
from meshkit.cli.shared_options import ChangeOptions, Destination, ExistingFederation, Output, Source

app = App(invoke_without_command=True)


@app.callback()
def intentions(
    call: typer.Context,
    *,
    federation: ExistingFederation,
    output: Output = "table",
) -> None:
    """List intentions in the order in which Consul applies them.

    \b
    Examples:
      meshkit intentions
      meshkit intentions delete web api
    """
    if not call.invoked_subcommand:
        list_all(federation=federation, output=output)


@app.command(name="list")
def list_all(*, federation: ExistingFederation, output: Output = "table") -> None:
    """List intentions in the order in which Consul applies them. You can leave out the word list.

    Example: meshkit intentions list --output json
    """
    found = federation.mesh().intentions()
    if output == "json":
        console.print_json([{"source": i.source, "destination": i.destination, "action": i.action} for i in found])
    else:
        console.print_table(("source", "destination", "action"), [(i.source, i.destination, i.action) for i in found])


@app.command()
def delete(
    source: Source,
    destination: Destination,
    *,
    change: ChangeOptions,
    federation: ExistingFederation,
) -> None:
    """Delete an intention.

    \b
    Example:
      meshkit intentions delete web api
    """
    existed = federation.mesh().delete_intention(source, destination, dry_run=change.dry_run)
    what = f"intention from {source} to {destination}"
    outcomes.print_deletion(
        change, f"the {what}", f"found no {what}", existed=existed, source=source, destination=destination
    )
