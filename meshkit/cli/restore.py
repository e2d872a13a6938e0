"""``meshkit restore``: restore Consul's data from a backup."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from meshkit.base.files.inputs import read_passphrase
from meshkit.cli import completion, outcomes, terminal
from meshkit.cli.command_classes import App
from meshkit.cli.shared_options import BackupPassphraseFile, ChangeOptions, ExecutionOptions

if TYPE_CHECKING:
    from meshkit.api.operation_results import Result

app = App()


@app.command()
def restore(
    file: Annotated[Path, typer.Argument(metavar="FILE", help="File created with meshkit backup.")],
    datacenter: Annotated[
        str,
        typer.Argument(
            metavar="[NAME]", help="Datacenter (default: the primary).", autocompletion=completion.datacenters
        ),
    ] = "",
    *,
    execution: ExecutionOptions,
    ca_passphrase_file: BackupPassphraseFile = None,
) -> None:
    """Replace Consul's data in a datacenter with the data from a backup, and verify the federation.

    The command first saves the current data in the state directory, if Consul still returns it.

    In the primary, this restores the federation's ACL tokens and intentions. Tokens that meshkit replaced after the
    backup stay invalid, but those that you deleted are valid again. All Consul servers of the datacenter restart. If
    the cluster no longer exists, use meshkit recover.

    With the official chart, injectors and gateways also restart, and requests can fail for several minutes. The command
    lists the pods of applications that you must restart.

    \b
    Examples:
      meshkit restore mesh.backup --dry-run
      meshkit restore mesh.backup
      meshkit restore mesh.backup eks
    """
    fleet = terminal.TerminalFleet(yes=execution.yes, timeout=execution.timeout)
    passphrase = read_passphrase(ca_passphrase_file, {})
    print_result(fleet.restore(file, datacenter, passphrase=passphrase, dry_run=execution.dry_run), execution)


def print_result(result: Result, options: ChangeOptions) -> None:
    """Print which datacenter was restored, or the plan of a dry run."""
    seconds = sum(step.seconds for step in result.steps)
    text = f"restored datacenter {result.datacenters[0]} of federation {result.federation} in {seconds:.1f} s"
    outcomes.print_changes(options, text, result)
