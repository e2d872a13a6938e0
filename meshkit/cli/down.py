"""``meshkit down``: delete the clusters that ``meshkit up`` created."""

from __future__ import annotations

from typing import Annotated

import typer

from meshkit.cli import terminal
from meshkit.cli.command_classes import App
from meshkit.cli.shared_options import ExecutionOptions
from meshkit.cli.up import File, Force, print_result

app = App()


@app.command()
def down(
    *,
    file: File = "mesh.yaml",
    allow_delete: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME", help="Datacenter to delete although the file doesn't describe it. Repeatable."),
    ] = None,
    force: Force = False,
    execution: ExecutionOptions,
) -> None:
    """Delete the clusters that meshkit up created, with their load balancers and volumes.

    The plan names each cluster, volume and claim. If another one appears before its deletion, the command stops.

    Each cluster must match the file, including its region and account. Otherwise, the command deletes nothing unless
    you name the datacenter with --allow-delete.

    The command also deletes half-created clusters. Clusters with the key context stay. They lose the federation only if
    meshkit up created it. If something stays in a cloud, the command lists it and exits with 1.

    \b
    Examples:
      meshkit down -f mesh.yaml --dry-run
      meshkit down -f mesh.yaml
      meshkit down -f mesh.yaml --allow-delete eks   # after you have removed it from the file
    """
    fleet = terminal.TerminalFleet(yes=execution.yes, timeout=execution.timeout)
    result = fleet.deprovision(file, allow_delete=allow_delete or (), force=force, dry_run=execution.dry_run)
    lines = [f"deleted the cluster {each.datacenter}" for each in result.clusters]
    lines += [f"deleted {it.title} of {it.cluster}" for it in result.deletions if it.kind == "PersistentVolume"]
    lines += [f"removed {each.what} from {each.datacenter}" for each in result.changes]
    print_result(result, execution, "\n".join(lines) or "nothing to delete")
