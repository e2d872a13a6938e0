"""``meshkit recover``: re-create a lost datacenter in a new cluster."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from meshkit.base.files.inputs import read_passphrase
from meshkit.cli import completion, terminal
from meshkit.cli.command_classes import App
from meshkit.cli.restore import print_result
from meshkit.cli.shared_options import BackupPassphraseFile, ExecutionOptions

app = App()


@app.command()
def recover(
    datacenter: Annotated[
        str, typer.Argument(metavar="NAME", help="Lost datacenter.", autocompletion=completion.datacenters)
    ],
    *,
    context: Annotated[
        str,
        typer.Option(
            metavar="CONTEXT", help="Kubeconfig context of the new cluster.", autocompletion=completion.contexts
        ),
    ],
    file: Annotated[Path, typer.Option("--backup", metavar="FILE", help="File created with meshkit backup.")],
    execution: ExecutionOptions,
    ca_passphrase_file: BackupPassphraseFile = None,
) -> None:
    """Re-create a lost datacenter in a new cluster, with Consul's data from a backup.

    The datacenter keeps its name. If it is the primary, meshkit restores the data before the other datacenters can
    replicate it, so that no token or intention is lost. Requests between the other datacenters continue.

    \b
    Example:
      meshkit recover aks --context new-aks --backup mesh.backup
    """
    fleet = terminal.TerminalFleet(yes=execution.yes, timeout=execution.timeout)
    passphrase = read_passphrase(ca_passphrase_file, {})
    result = fleet.restore(file, datacenter, context=context, passphrase=passphrase, dry_run=execution.dry_run)
    print_result(result, execution)
